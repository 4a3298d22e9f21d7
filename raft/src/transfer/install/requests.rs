//! Sends the requests of a copy, several at a time, and repeats those that a broken link has lost.
//!
//! A request names the data that it wants, and the source keeps no position for it. So any request can be sent
//! again, on any connection.
//!
//! Waiting for a source pays as long as starting over would cost more. So the copy waits for as long as it has
//! run, within [`PATIENCE`]. A source that refuses connections is down, so the copy leaves it at once if
//! another one is connected.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::sources::Sources;
use super::{Attempt, Failure, Piece, Want};
use crate::replica::COPY_HOLD;
use crate::transport::{Answer, kinds};
use crate::types::{Error, Result, codec};

/// Target size of a response with values or log entries, bytes. A broken link loses the part of one that has
/// arrived.
pub(super) const RESPONSE_BYTES: u64 = 512 << 10;
/// Maximum number of requests in flight. They fill a link of 160 MB/s with a round trip of 100 ms.
pub(super) const IN_FLIGHT_MAX: usize = 32;
/// The least and the most time to wait for a source. It retains its data no longer than the latter.
const PATIENCE: RangeInclusive<Duration> = Duration::from_secs(5)..=COPY_HOLD;
/// Pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The requests of one copy.
pub(super) struct Requests<'a> {
    pub(super) sources: &'a Sources<'a>,
    begun: Instant,
    /// Number of requests so far, which selects the connection of the next.
    count: AtomicUsize,
    /// The members that this copy no longer waits for.
    lost: Mutex<BTreeSet<u64>>,
}

/// A request whose response has not been taken yet.
pub(super) struct Sent {
    member: u64,
    want: Want,
    /// `None` if the request is for this member, or for a lost one.
    response: Option<Answer>,
}

impl<'a> Requests<'a> {
    pub(super) fn new(sources: &'a Sources<'a>) -> Self {
        Requests { sources, begun: Instant::now(), count: AtomicUsize::new(0), lost: Mutex::default() }
    }

    /// Sends a request. Its response arrives without being polled.
    pub(super) fn send(&self, member: u64, want: Want) -> Sent {
        let is_sent = member != self.sources.me() && !self.lost.lock().contains(&member);
        Sent { member, response: is_sent.then(|| self.transmit(member, &want)), want }
    }

    /// Waits for the source's response, which may be its error.
    ///
    /// # Errors
    /// [`Failure::Interrupted`] if the source stays unreachable.
    pub(super) async fn receive(&self, Sent { member, want, mut response }: Sent) -> Attempt<Result<Piece>> {
        if member == self.sources.me() {
            return Ok(self.sources.ask(member, want).await);
        }
        // When this request first failed, and when the present outage began.
        let mut failed: Option<(Instant, Instant)> = None;
        while let Some(pending) = response.take() {
            let sent_at = Instant::now();
            if let Ok(Ok(bytes)) = pending.await {
                return Ok(codec::decode(&bytes).unwrap_or(Err(Error::NoLeader)));
            }
            let (now, is_retry) = (Instant::now(), failed.is_some());
            let (first, since) = failed.get_or_insert((now, now));
            // A request that outlives the inactivity timeout has had keepalives, so the link was back.
            if now - sent_at > 2 * self.sources.links.silence {
                *since = now;
            }
            let patience = (*since - self.begun).clamp(*PATIENCE.start(), *PATIENCE.end());
            let link = self.sources.links.for_transfer(member);
            let is_replaced = link.is_refused_since(*since) && self.has_other_source(member);
            let is_overdue = now - *since >= patience || now - *first >= *PATIENCE.end();
            if !is_overdue && !is_replaced && !self.lost.lock().contains(&member) {
                // Once the link is back, the other lost requests are repeated without a pause.
                if is_retry || link.connected_since().is_none() {
                    sleep(RETRY_PAUSE).await;
                }
                response = Some(link.send(kinds::IMAGE, vec![codec::encode(&want)]));
            }
        }
        self.lost.lock().insert(member);
        self.sources.note_interruption();
        Err(Failure::Interrupted)
    }

    fn has_other_source(&self, member: u64) -> bool {
        let sources = self.sources;
        let mut others = sources.members.iter().filter(|other| ![member, sources.me()].contains(other));
        others.any(|other| sources.links.for_transfer(*other).connected_since().is_some())
    }

    fn transmit(&self, member: u64, want: &Want) -> Answer {
        let link = self.sources.links.for_copy(member, self.count.fetch_add(1, Ordering::Relaxed));
        link.send(kinds::IMAGE, vec![codec::encode(want)])
    }
}
