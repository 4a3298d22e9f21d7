//! Delays the acknowledgement of grpc-go's bandwidth probes (BDP pings) until enough data has been sent to
//! measure.
//!
//! grpc-go, and so kube-apiserver, sends a ping whenever it receives data and has no ping in flight. If two
//! thirds of its flow control window arrive before the acknowledgement, it grows the window
//! (`internal/transport/bdp_estimator.go`). With immediate acknowledgements it pings for every small response
//! and event, which wakes both sides again. So a probe is withheld from hyper until half of the smallest
//! window has been sent since the last one. Less data would not change the window, and large responses are
//! probed as usual.
//!
//! HTTP/2 requires an acknowledgement for every PING, so a probe is held for one second at most. Keepalives
//! are other pings, which are never held.
//!
//! The caller, `pings`, finds the frame boundaries.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Sleep, sleep};

/// A PING frame with the payload of grpc-go's probes.
pub(super) const FRAME: &[u8] = &[0, 0, 8, 6, 0, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];

/// Number of bytes that must be sent since the last acknowledged BDP ping before the next is acknowledged
/// without delay.
const WORTH_A_PROBE: usize = 32 * 1024;
/// Maximum time that a BDP ping is withheld from hyper, however few bytes were sent.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// The state of one connection's bandwidth probes (BDP pings).
#[derive(Debug, Default)]
pub(super) struct Probe {
    /// Bytes sent since the last probe was passed to hyper.
    sent: usize,
    /// The part of the held probe that has not been passed to hyper yet.
    kept: &'static [u8],
    /// The timer that releases a withheld BDP ping after `HOLD_MAX`.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Probe {
    /// Records an incoming BDP ping. Returns whether it is withheld from hyper.
    pub(super) fn keeps(&mut self) -> bool {
        // grpc-go never sends a second probe while one is in flight.
        if !self.kept.is_empty() {
            return false;
        }
        if self.sent < WORTH_A_PROBE {
            self.kept = FRAME;
            self.timer = Some(Box::pin(sleep(HOLD_MAX)));
        } else {
            self.sent = 0;
        }
        !self.kept.is_empty()
    }

    /// Counts sent bytes.
    pub(super) fn went(&mut self, bytes: usize) {
        self.sent = self.sent.saturating_add(bytes);
    }

    /// Makes the held probe due if its timer has expired; otherwise the task is woken when it does.
    pub(super) fn poll_timer(&mut self, context: &mut Context<'_>) {
        self.timer.take_if(|timer| timer.as_mut().poll(context).is_ready());
    }

    /// Whether a withheld BDP ping should be passed to hyper now.
    pub(super) fn is_due(&self) -> bool {
        !self.kept.is_empty() && (self.sent >= WORTH_A_PROBE || self.timer.is_none())
    }

    /// Takes up to `room` bytes of the held probe, if it is due. The first byte is released only if
    /// `between_frames` is true.
    pub(super) fn pass(&mut self, room: usize, between_frames: bool) -> Option<&'static [u8]> {
        if !self.is_due() || self.kept == FRAME && !between_frames {
            return None;
        }
        let bytes = self.kept.split_off(..room.min(self.kept.len()));
        if self.kept.is_empty() {
            (self.sent, self.timer) = (0, None);
        }
        bytes
    }
}
