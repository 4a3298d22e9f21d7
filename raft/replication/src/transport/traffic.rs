//! Per-peer traffic metrics: bytes, messages, failed requests and round-trip times.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use sorted::VecMap;

use super::Lane;
use super::failures::Failures;

/// Number of round-trip histogram buckets; see [`PeerTraffic::round_trips`].
const CLASSES: usize = 17;

/// The traffic between this member and one peer since the start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerTraffic {
    /// The peer's member ID.
    pub member: u64,
    /// Bytes sent to the peer.
    pub sent_bytes: u64,
    /// Bytes received from the peer.
    pub received_bytes: u64,
    /// Number of requests that could not be sent, or whose connection ended before the response.
    pub failures: u64,
    /// Histogram of the round-trip times of control requests: up to [`PeerTraffic::FASTEST`], up to twice
    /// that, and so on. The last bucket has all that took longer.
    pub round_trips: [u64; CLASSES],
    /// The sum of the times counted in `round_trips`.
    pub waited: Duration,
}

impl PeerTraffic {
    /// The upper bound of the first round-trip bucket, as in etcd.
    pub const FASTEST: Duration = Duration::from_micros(100);
}

/// The messages that this member has sent to all others since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeerMessages {
    /// Number of votes, heartbeats and leadership confirmations sent.
    pub control: u64,
    /// Number of messages sent with log entries or chunks of raft snapshots.
    pub data: u64,
    /// Number of client requests forwarded.
    pub requests: u64,
    /// Number of responses sent to peers, on any lane.
    pub responses: u64,
}

/// The traffic counters of each peer, by member ID.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<VecMap<u64, Arc<Counts>>>);

/// The counters for one peer.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) sent: AtomicU64,
    pub(super) received: AtomicU64,
    pub(super) failures: AtomicU64,
    /// Number of requests sent on each [`Lane`]. `Lane::Reads` shares the counter of `Lane::Requests`.
    requests: [AtomicU64; 3],
    pub(super) responses: AtomicU64,
    round_trips: [AtomicU64; CLASSES],
    waited_micros: AtomicU64,
    /// The failures that were logged since the last connection was made, for all lanes and groups.
    pub(super) logged: Mutex<Failures>,
}

impl Traffic {
    /// The counters for the traffic with `member`.
    pub(super) fn with(&self, member: u64) -> Arc<Counts> {
        Arc::clone(self.0.lock().entry(member).or_default())
    }

    pub(super) fn received_from(&self, member: u64) -> u64 {
        self.0.lock().get(&member).map_or(0, |counts| counts.received.load(Ordering::Relaxed))
    }

    /// Returns the current traffic counts of each peer.
    pub fn read(&self) -> Vec<PeerTraffic> {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let counts = self.0.lock();
        let one = |(member, counts): (&u64, &Arc<Counts>)| PeerTraffic {
            member: *member,
            sent_bytes: of(&counts.sent),
            received_bytes: of(&counts.received),
            failures: of(&counts.failures),
            round_trips: std::array::from_fn(|class| of(&counts.round_trips[class])),
            waited: Duration::from_micros(of(&counts.waited_micros)),
        };
        counts.iter().map(one).collect()
    }

    /// The numbers of messages sent, summed over all peers.
    pub fn messages(&self) -> PeerMessages {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let mut all = PeerMessages::default();
        for counts in self.0.lock().values() {
            all.control += of(counts.requests(Lane::Control));
            all.data += of(counts.requests(Lane::Data));
            all.requests += of(counts.requests(Lane::Requests));
            all.responses += of(&counts.responses);
        }
        all
    }
}

impl Counts {
    /// The count of requests sent on `lane`.
    pub(super) fn requests(&self, lane: Lane) -> &AtomicU64 {
        &self.requests[lane.min(Lane::Requests) as usize]
    }

    pub(super) fn round_trip(&self, took: Duration) {
        let times = took.as_micros().div_ceil(PeerTraffic::FASTEST.as_micros()).max(1);
        // The exponent of the power of two at or above.
        let class = (u128::BITS - (times - 1).leading_zeros()) as usize;
        self.round_trips[class.min(CLASSES - 1)].fetch_add(1, Ordering::Relaxed);
        self.waited_micros.fetch_add(took.as_micros() as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_fall_into_their_classes() {
        for (micros, class) in
            [(0, 0), (100, 0), (101, 1), (200, 1), (201, 2), (400, 2), (3_276_800, 15), (u32::MAX, 16)]
        {
            let traffic = Traffic::default();
            traffic.with(7).round_trip(Duration::from_micros(micros.into()));
            let read = traffic.read().remove(0);
            assert_eq!(read.round_trips.iter().position(|count| *count == 1), Some(class), "{micros} µs");
            assert_eq!((read.member, read.waited), (7, Duration::from_micros(micros.into())));
        }
    }
}
