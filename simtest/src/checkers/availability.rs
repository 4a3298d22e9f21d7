//! Once faults have been unchanged for some election timeouts, every request succeeds and every watch
//! delivers within a bound. A healthy leader with a quorum stays.
//!
//! [`Bounds`] counts the protocol's round trips and syncs, and its methods derive each term. No term is
//! fitted to a measurement, and none grows with the number of requests, except through their bytes and disk
//! reads. Raise a bound only if the protocol needs the extra step in the failing trace. All times are
//! milliseconds of the world.

use super::{Judged, OF_AVAILABILITY, Violation};

const REQUESTS: &str = OF_AVAILABILITY[0];
const WATCHES: &str = OF_AVAILABILITY[1];

/// The default write window, and the least that it shrinks to. A simulated connection carries the latter in
/// half a round trip.
const WINDOW_BYTES_MAX: u64 = 2 << 20;
const WINDOW_BYTES_MIN: u64 = 256 << 10;
/// Disk reads that a member runs at once.
const DISK_READERS: u64 = 8;
/// Leases that expire in one batch.
const EXPIRIES_PER_BATCH: u64 = 1_000;

/// The pause in each round of lease expiry that lets renewals reach the evaluator.
const GRACE_MS: u64 = 100;

/// Classifies requests by the protocol steps that they need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    /// A grant or a renewal.
    Lease,
    Put,
    /// A write that locks keys, if there are several groups.
    CrossGroup,
    Revocation,
    Login,
}

/// The cluster's layout and latencies, from which the latency bounds are computed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) members: u64,
    pub(crate) has_groups: bool,
    pub(crate) has_sets: bool,
    pub(crate) round_trip_ms: u64,
    /// The maximum latency of a disk operation.
    pub(crate) sync_ms: u64,
    /// The time to open a connection, excluding round trips.
    pub(crate) connect_ms: u64,
}

impl Bounds {
    /// The time to open a peer connection: the TCP handshake, the upgrade and the hellos.
    pub(crate) fn dial_ms(self) -> u64 {
        self.connect_ms + 3 * self.round_trip_ms
    }

    /// The time from the last deadline of `leases` leases until all are revoked: one entry that records the
    /// lease time, the current grace period and the next, and one entry for each batch.
    pub(crate) fn expiry_ms(self, leases: u64) -> u64 {
        2 * GRACE_MS + (1 + leases.div_ceil(EXPIRIES_PER_BATCH)) * (self.peer_trip_ms() + self.entry_ms())
    }

    /// How long a lease with one key may outlast its TTL, excluding the duration of the `outages`. Each
    /// election counts as an outage.
    pub(crate) fn lease_delay_ms(self, election_ms: u64, outages: u64) -> u64 {
        // Counted in commits: the first slow one (1), waiting for room and committing the lease time (2) and
        // the revocation (2), the barriers (2), and the apply on the reader's member (1). Each locking phase
        // adds a wait and a commit for the lock and for its cut (4).
        let commits = 8 + 4 * (u64::from(self.has_groups) + u64::from(self.has_sets));
        // The failure is detected, unrecorded lease time is lost, and expiries are held. Two votes and a
        // fence are synced.
        let outage_ms = 3 * election_ms + 3 * self.commit_ms();
        commits * self.commit_ms() + election_ms + 2 * GRACE_MS + outages * outage_ms
    }

    fn peer_trip_ms(self) -> u64 {
        if self.members > 1 { self.round_trip_ms } else { 0 }
    }

    /// The time to commit: one append round trip, the sync in progress, and the entry's own sync. Each timer
    /// may fire a tick late.
    fn commit_ms(self) -> u64 {
        self.peer_trip_ms() + 2 * (self.sync_ms + 1)
    }

    /// The time to commit a new entry, which may wait for two batches in flight.
    fn entry_ms(self) -> u64 {
        3 * self.commit_ms()
    }

    /// The latency bound for a request that does not queue.
    fn request_ms(self, kind: Kind) -> u64 {
        // A read waits for the current read index round and its own, each through the leader to a quorum.
        // Then the member applies.
        let read = 4 * self.peer_trip_ms() + self.commit_ms();
        // Each log entry costs a message to its leader and its own commit. The member then has to apply the
        // result.
        let write = |entries: u64| entries * (self.peer_trip_ms() + self.entry_ms()) + self.commit_ms();
        let steps = match (kind, self.has_groups) {
            (Kind::Read, _) => read,
            (Kind::Login, _) => 2 * read + write(1),
            (Kind::Lease, _) | (Kind::Put | Kind::CrossGroup | Kind::Revocation, false) => write(1),
            // With several groups, a put takes two entries: its own, and the home group's cut, which gives it
            // a revision. The member may first have to connect to the group's leader, since it opens that
            // connection only when a request needs it.
            (Kind::Put, true) => write(2) + self.dial_ms(),
            // The three entries are the locks, their cut, and the decision.
            (Kind::CrossGroup | Kind::Revocation, true) => write(3) + self.dial_ms(),
        };
        let in_other_set = match kind {
            _ if !self.has_sets => 0,
            Kind::Lease | Kind::Login => 0,
            Kind::Read => self.fetch_ms(),
            // The put may first reach a follower in the other set, which redirects it to the group's leader.
            Kind::Put => self.peer_trip_ms(),
            Kind::CrossGroup => self.peer_trip_ms() + self.fetch_ms(),
            // The lease is locked and its keys are listed; then they are locked, listed again and fetched.
            Kind::Revocation => self.peer_trip_ms() + write(2) + 3 * self.fetch_ms(),
        };
        self.round_trip_ms + steps + in_other_set
    }

    /// The time to fetch from a member of another set, which must first append and sync the newest entry, and
    /// learn of its commit.
    fn fetch_ms(self) -> u64 {
        2 * self.peer_trip_ms() + self.commit_ms()
    }

    /// The time for `bytes` of writes: each smallest window is sent, forwarded and committed, and cut if
    /// there are groups.
    fn queue_ms(self, bytes: u64) -> u64 {
        let commits = if self.has_groups { 2 } else { 1 };
        bytes / WINDOW_BYTES_MIN * (self.round_trip_ms + commits * self.commit_ms())
    }

    /// The time to list the keys of so many leases. No filter answers such a scan of the index, so each may miss
    /// the caches, and take a turn on a reader thread.
    fn listing_ms(self, revocations: u64) -> u64 {
        revocations.div_ceil(DISK_READERS) * (self.sync_ms + 1)
    }

    /// From a write's response to its event: the watcher's member appends and syncs the entry, learns of its
    /// commit, and sends it.
    fn event_ms(self) -> u64 {
        // An event of another set waits for the round of polls under way, and its own.
        let polls = if self.has_sets { 2 * self.fetch_ms() } else { 0 };
        self.entry_ms() + self.peer_trip_ms() + self.round_trip_ms + polls
    }
}

/// A request with all its attempts.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) kind: Kind,
    /// The bytes that the request occupies in the write window.
    pub(crate) bytes: u64,
    /// Whether the burst's client sent the request. Other clients do not share that client's queue.
    pub(crate) is_of_burst: bool,
    /// The member of each attempt, counted from 0.
    pub(crate) members: Vec<usize>,
    pub(crate) sent_ms: u64,
    /// When and how the call ended, if it did.
    pub(crate) outcome: Option<(u64, Result<(), String>)>,
}

/// A watch, which its client resumes whenever a stream ends.
#[derive(Debug, Clone, Default)]
pub(crate) struct Watch {
    /// When each revision arrived.
    pub(crate) events: Vec<(u64, i64)>,
    /// When streams ended.
    pub(crate) ends_ms: Vec<u64>,
    /// The member that served the watch's last stream.
    pub(crate) member: usize,
}

/// What the clients saw.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    /// The requests sent after the faults stopped changing.
    pub(crate) calls: Vec<Call>,
    /// The acknowledgement time and revision of each write to a watched key.
    pub(crate) watched_writes: Vec<(u64, i64)>,
    pub(crate) watches: Vec<Watch>,
    /// Leases that were still there after [`Bounds::expiry_ms`].
    pub(crate) overdue_leases: usize,
    pub(crate) excused: Excused,
    /// The home leader and its term, at moments between which they must not change.
    pub(crate) leaders: Vec<Option<(usize, u64)>>,
}

/// Members that clients reach, but whose requests may fail or be late, as in etcd.
#[derive(Debug, Clone, Default)]
pub(crate) struct Excused {
    /// Members that cannot reach the home leader. Their watches must end.
    pub(crate) leaderless: Vec<usize>,
    /// Members that still hear from the home leader. Their watches may lag.
    pub(crate) lagging: Vec<usize>,
}

impl Excused {
    pub(crate) fn contains(&self, member: usize) -> bool {
        self.leaderless.contains(&member) || self.lagging.contains(&member)
    }
}

impl Observed {
    /// The requests that must succeed.
    pub(crate) fn due(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(|call| !call.members.iter().any(|member| self.excused.contains(*member)))
    }

    fn due_watches(&self) -> impl Iterator<Item = &Watch> {
        self.watches.iter().filter(|watch| !self.excused.lagging.contains(&watch.member))
    }

    /// Whether nothing is outstanding that [`check`] expects.
    pub(crate) fn is_complete(&self) -> bool {
        let newest = self.watched_writes.iter().map(|(_, revision)| revision).max();
        self.due().all(|call| call.outcome.is_some())
            && self.due_watches().all(|watch| watch.events.last().map(|(_, revision)| revision) >= newest)
    }

    fn calls_during(&self, from_ms: u64, to_ms: u64) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(move |call| {
            call.sent_ms <= to_ms && call.outcome.as_ref().is_none_or(|(at_ms, _)| *at_ms >= from_ms)
        })
    }

    /// The bytes that may be queued ahead of a request or event in the given period. For a request of the
    /// burst, that is all outstanding writes. Otherwise it is at most two write windows per member, each
    /// exceeded by at most one write.
    fn bytes_ahead(&self, from_ms: u64, to_ms: u64, is_of_burst: bool, bounds: Bounds) -> u64 {
        let (sum, largest) = self
            .calls_during(from_ms, to_ms)
            .fold((0, 0), |(sum, largest), call| (sum + call.bytes, call.bytes.max(largest)));
        if is_of_burst { sum } else { sum.min(2 * bounds.members * (WINDOW_BYTES_MAX + largest)) }
    }

    /// Returns the latency bound if the given period exceeds it. `base_ms` is the bound without queueing.
    fn exceeded(
        &self,
        (from_ms, to_ms): (u64, u64),
        base_ms: u64,
        is_of_burst: bool,
        bounds: Bounds,
    ) -> Option<u64> {
        let bound = || base_ms + bounds.queue_ms(self.bytes_ahead(from_ms, to_ms, is_of_burst, bounds));
        (to_ms > from_ms + base_ms).then(bound).filter(|bound_ms| to_ms > from_ms + bound_ms)
    }
}

/// The requests that failed or were late, and the events that were late: one violation for each of the two.
pub(crate) fn check(observed: &Observed, bounds: Bounds, judged: &mut Judged) -> Vec<Violation> {
    let mut requests: Vec<_> = observed.due().map(|call| check_call(call, observed, bounds)).collect();
    if observed.overdue_leases > 0 {
        requests.push(Some(format!("{} leases did not expire in time", observed.overdue_leases)));
    }
    if observed.leaders.iter().any(|leader| leader.is_none() || *leader != observed.leaders[0]) {
        requests
            .push(Some(format!("the home leader did not stay; member and term were {:?}", observed.leaders)));
    }
    let events = observed.due_watches().flat_map(|watch| {
        observed.watched_writes.iter().map(move |write| check_event(watch, *write, observed, bounds))
    });
    let mut violations = Vec::new();
    for (guarantee, results) in [(REQUESTS, requests), (WATCHES, events.collect())] {
        let all = results.len();
        if all > 0 {
            *judged.entry(guarantee).or_default() += all as u64;
        }
        let mut window: Vec<String> = results.into_iter().flatten().collect();
        if let Some(first) = window.first() {
            let message = format!("{} of {all} failed or were late; first, {first}", window.len());
            window.truncate(6);
            violations.push(Violation { guarantee, message, revision: None, window });
        }
    }
    violations
}

fn check_call(call: &Call, observed: &Observed, bounds: Bounds) -> Option<String> {
    let Call { kind, members, sent_ms, .. } = call;
    let problem = match &call.outcome {
        None => "got no response".to_owned(),
        Some((at_ms, Err(error))) => format!("failed after {} ms: {error}", at_ms - sent_ms),
        Some((at_ms, Ok(()))) => {
            let mut base_ms = bounds.request_ms(*kind);
            if *kind == Kind::Revocation {
                let revocations = observed.calls_during(*sent_ms, *at_ms).filter(|other| other.kind == *kind);
                base_ms += bounds.listing_ms(revocations.count() as u64);
            }
            let bound_ms = observed.exceeded((*sent_ms, *at_ms), base_ms, call.is_of_burst, bounds)?;
            format!("took {} ms, above the bound of {bound_ms}", at_ms - sent_ms)
        }
    };
    Some(format!("{kind:?} at {sent_ms} ms to members {members:?} {problem}"))
}

fn check_event(
    watch: &Watch,
    (written_ms, revision): (u64, i64),
    observed: &Observed,
    bounds: Bounds,
) -> Option<String> {
    let problem = match watch.events.iter().find(|(_, delivered)| *delivered == revision) {
        None => "never arrived".to_owned(),
        Some((at_ms, _)) => {
            // The stream may end once. Allow for creating the next one and for its catching up from the log.
            let has_ended = watch
                .ends_ms
                .iter()
                .any(|end_ms| end_ms <= at_ms && end_ms.abs_diff(written_ms) <= bounds.event_ms());
            let resume_ms = if has_ended { bounds.request_ms(Kind::Read) + bounds.event_ms() } else { 0 };
            let bound_ms =
                observed.exceeded((written_ms, *at_ms), bounds.event_ms() + resume_ms, false, bounds)?;
            format!("took {} ms, above the bound of {bound_ms}", at_ms - written_ms)
        }
    };
    Some(format!("revision {revision} of {written_ms} ms, watched on member {}, {problem}", watch.member))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A commit takes 20 ms.
    const BOUNDS: Bounds = Bounds {
        members: 3,
        has_groups: false,
        has_sets: false,
        round_trip_ms: 10,
        sync_ms: 4,
        connect_ms: 0,
    };

    fn put(member: usize, outcome: Option<(u64, Result<(), String>)>) -> Call {
        Call { kind: Kind::Put, bytes: 0, is_of_burst: false, members: vec![member], sent_ms: 0, outcome }
    }

    fn holds(observed: &Observed) -> bool {
        check(observed, BOUNDS, &mut Judged::new()).is_empty()
    }

    #[test]
    fn a_request_succeeds_within_its_bound() {
        let after = |ms| put(0, Some((ms, Ok(()))));
        let burst = |ms| vec![Call { bytes: 1 << 20, is_of_burst: true, ..after(ms) }; 100];
        let revocations = |ms| vec![Call { kind: Kind::Revocation, ..after(ms) }; 150];
        for (calls, want, why) in [
            (vec![after(100)], true, "two round trips and four commits"),
            (vec![after(101)], false, "late"),
            (vec![after(101); 150], false, "small requests share commits"),
            (revocations(195), true, "19 rounds of disk reads"),
            (revocations(196), false, "they share commits too"),
            (vec![put(0, None)], false, "no response"),
            (vec![put(0, Some((1, Err("too many requests".to_owned()))))], false, "rejected"),
            (vec![put(2, None)], true, "its member reaches no majority"),
            (burst(12_100), true, "400 windows"),
            (burst(12_101), false, "more than its queue needs"),
            ([burst(12_100), vec![after(2_260)]].concat(), true, "behind the windows"),
            ([burst(12_100), vec![after(2_261)]].concat(), false, "behind another client's queue"),
        ] {
            let excused = Excused { leaderless: vec![2], lagging: Vec::new() };
            assert_eq!(holds(&Observed { calls, excused, ..Observed::default() }), want, "{why}");
        }
    }

    #[test]
    fn the_leader_stays() {
        for (last, want) in [(Some((0, 4)), true), (Some((0, 6)), false), (None, false)] {
            assert_eq!(
                holds(&Observed { leaders: vec![Some((0, 4)), last], ..Observed::default() }),
                want,
                "{last:?}"
            );
        }
    }

    #[test]
    fn a_watch_delivers_or_is_resumed_within_its_bound() {
        for (events, ends_ms, want, why) in [
            (vec![(80, 7)], vec![], true, "in time"),
            (vec![(81, 7)], vec![], false, "late"),
            (vec![(1, 6)], vec![], false, "silent"),
            (vec![(230, 7)], vec![80], true, "resumed"),
            (vec![(230, 7)], vec![81], false, "ended late"),
            (vec![(231, 7)], vec![80, 160], false, "ended again and again"),
        ] {
            let watches = vec![Watch { events, ends_ms, member: 0 }];
            assert_eq!(
                holds(&Observed { watched_writes: vec![(0, 7)], watches, ..Observed::default() }),
                want,
                "{why}"
            );
        }
    }
}
