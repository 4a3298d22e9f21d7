//! grpc-go's probe of the bandwidth is answered once there was something to measure.
//!
//! grpc-go, and so kube-apiserver, sends a ping whenever it receives data and has none under way, and counts the bytes until the answer: if
//! they are two thirds of its window, it widens that (`internal/transport/bdp_estimator.go`). Answered at once, it pings for every small
//! answer and event, and each ping wakes both sides once more. So a probe is kept from HTTP/2 until half of the smallest window was sent since
//! the last one. Less would have changed nothing at the client; a long list is probed as ever.
//!
//! Nothing waits for that answer, and keepalives are other pings, which are never kept back.
//!
//! Does not know: where frames begin.

/// The frame: a PING with what grpc-go writes into its probes.
pub(super) const FRAME: &[u8] = &[0, 0, 8, 6, 0, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];

/// Bytes that are sent between two probes that are answered.
const WORTH_A_PROBE: usize = 32 * 1024;

/// The probes of one connection.
#[derive(Debug, Default)]
pub(super) struct Probe {
    /// Bytes sent since the last one passed.
    sent: usize,
    /// What has still to pass of the one that was kept back.
    kept: &'static [u8],
}

impl Probe {
    /// One has come; whether it is kept back.
    pub(super) fn keeps(&mut self) -> bool {
        // Whoever sends a second one is not grpc-go.
        if !self.kept.is_empty() {
            return false;
        }
        if self.sent < WORTH_A_PROBE {
            self.kept = FRAME;
        } else {
            self.sent = 0;
        }
        !self.kept.is_empty()
    }

    /// Counts what was sent.
    pub(super) fn went(&mut self, bytes: usize) {
        self.sent = self.sent.saturating_add(bytes);
    }

    /// Whether one was kept back and is to pass now.
    pub(super) fn is_due(&self) -> bool {
        !self.kept.is_empty() && self.sent >= WORTH_A_PROBE
    }

    /// The next bytes of the one that is due, `room` at most. It begins only `between_frames`.
    pub(super) fn pass(&mut self, room: usize, between_frames: bool) -> Option<&'static [u8]> {
        if !self.is_due() || self.kept == FRAME && !between_frames {
            return None;
        }
        let bytes = self.kept.split_off(..room.min(self.kept.len()));
        if self.kept.is_empty() {
            self.sent = 0;
        }
        bytes
    }
}
