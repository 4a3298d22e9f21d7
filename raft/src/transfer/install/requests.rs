//! Sends the requests of a copy to its source, several at a time, and measures the bytes that the source
//! delivers for `choice`.
//!
//! A request names the data that it wants, and the source keeps no position for it. So a request that a broken
//! link has lost is just sent again. Only the time in which the copy waits counts against the source.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::choice::Choice;
use super::sources::Sources;
use super::{Attempt, Failure, PAUSE, Piece, Want};
use crate::replica::{HOLD, STALL};
use crate::transport::{Answer, kinds};
use crate::types::{Error, Result, codec};

/// Target size of a response with values or log entries, bytes. A broken link loses the part of one that has
/// arrived.
pub(super) const RESPONSE_BYTES: u64 = 512 << 10;
/// Maximum number of requests in flight. They fill a link of 160 MB/s with a round trip of 100 ms.
pub(super) const IN_FLIGHT_MAX: usize = 32;

/// The requests of one copy.
pub(super) struct Requests<'a> {
    pub(super) sources: &'a Sources<'a>,
    /// Number of requests so far, which selects the connection of the next.
    count: AtomicUsize,
    choice: Mutex<Choice>,
    /// The wait in the present period, and the bytes received from the source before that period.
    period: Mutex<(Duration, u64)>,
}

/// A request whose response has not been taken yet.
pub(super) struct Sent {
    member: u64,
    want: Want,
    /// `None` if it is yet to be sent, since it is for this member or for another than the source.
    response: Option<Answer>,
    /// The response of a former source.
    arrived: Option<Bytes>,
}

impl<'a> Requests<'a> {
    pub(super) fn new(sources: &'a Sources<'a>, candidates: &[u64]) -> Self {
        let period = Mutex::new((Duration::ZERO, sources.links.received_bytes(candidates[0])));
        Requests { sources, count: 0.into(), choice: Mutex::new(Choice::new(candidates)), period }
    }

    pub(super) fn source(&self) -> u64 {
        self.choice.lock().source()
    }

    /// Sends a request. The source's response arrives without being polled.
    pub(super) fn send(&self, member: u64, want: Want) -> Sent {
        let is_sent = member == self.source() && member != self.sources.me();
        Sent { member, response: is_sent.then(|| self.transmit(member, &want)), want, arrived: None }
    }

    /// Whether `sent` must be sent again, to the present source.
    pub(super) fn is_lost(&self, sent: &mut Sent) -> bool {
        let pending = sent.response.as_mut().filter(|_| sent.member != self.source());
        sent.arrived = sent.arrived.take().or_else(|| pending?.try_recv().ok()?.ok());
        sent.member != self.source() && sent.arrived.is_none()
    }

    /// Waits for the response, which may be the member's error.
    /// Fails with [`Failure::Moved`] if the copy has left that member, or [`Failure::Interrupted`] if it needs another base.
    pub(super) async fn receive(&self, mut sent: Sent) -> Attempt<Result<Piece>> {
        let decode = |bytes: Bytes| codec::decode(&bytes).unwrap_or(Err(Error::NoLeader));
        if sent.response.is_some() && (self.is_lost(&mut sent) || sent.arrived.is_some()) {
            return sent.arrived.map(decode).ok_or(Failure::Moved);
        }
        let Sent { member, want, response, .. } = sent;
        let Some(mut pending) = response else { return Ok(self.sources.ask(member, want).await) };
        let mut response = std::pin::pin!(async {
            let mut is_retry = false;
            loop {
                if let Ok(Ok(bytes)) = pending.await {
                    return decode(bytes);
                }
                // Once the link is back, the other lost requests are repeated without a pause.
                let is_down = self.sources.links.for_transfer(member).connected_since().is_none();
                if std::mem::replace(&mut is_retry, true) || is_down {
                    sleep(PAUSE).await;
                }
                pending = self.transmit(member, &want);
            }
        });
        while self.source() == member {
            let (length, began) = (self.choice.lock().period, Instant::now());
            let left = length.saturating_sub(self.period.lock().0);
            let response = timeout(left, &mut response).await;
            self.period.lock().0 += began.elapsed();
            match response {
                Ok(response) => {
                    if matches!(response, Err(Error::Compacted | Error::FutureRevision | Error::NoLeader)) {
                        self.choice.lock().drop_current();
                    }
                    if self.source() == member {
                        return Ok(response);
                    }
                }
                Err(_) => self.end_period(member).await?,
            }
            *self.period.lock() = (Duration::ZERO, self.sources.links.received_bytes(self.source()));
            if self.source() != member {
                tracing::info!(source = %format_args!("{:x}", self.source()), "continuing the copy from another source");
                // The responses on their way would load the link.
                self.sources.links.close_transfers();
            }
        }
        Err(Failure::Moved)
    }

    /// Measures the source `member`. Fails once its hold has expired, or if it stays silent, no other
    /// candidate is left, and a member responds that could be the base of another copy.
    async fn end_period(&self, member: u64) -> Attempt<()> {
        let (sources, (waited, before)) = (self.sources, *self.period.lock());
        let rate = sources.rate_since(member, before, waited);
        let is_connected = |id| sources.links.for_transfer(id).connected_since().is_some();
        self.choice.lock().note_rate(rate, is_connected);
        let silence = self.choice.lock().silence;
        let is_stuck = silence >= STALL / 2 && self.source() == member;
        let mut others = [&sources.members[..], &sources.silent].concat();
        others.retain(|id| is_stuck && *id != sources.me() && sources.rank(*id).0);
        others.retain(|id| self.choice.lock().candidates.iter().all(|it| it.member != *id));
        if silence < HOLD && sources.responding(&others).await == 0 {
            return Ok(());
        }
        sources.faults.lock().was_interrupted = true;
        Err(Failure::Interrupted)
    }

    fn transmit(&self, member: u64, want: &Want) -> Answer {
        let link = self.sources.links.for_copy(member, self.count.fetch_add(1, Ordering::Relaxed));
        link.send(kinds::IMAGE, vec![codec::encode(want)])
    }
}
