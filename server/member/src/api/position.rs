//! Tracks where gRPC's length-prefixed messages end, as the chunks of an HTTP body pass.

/// Length of a gRPC message prefix: the compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// The read position within the current gRPC message.
#[derive(Debug, Default)]
pub(crate) struct Position {
    /// Number of bytes of the gRPC message prefix seen so far. `len` accumulates the message length from
    /// them.
    prefix: usize,
    len: u64,
    /// Number of bytes of the current message that have not been seen yet.
    rest: u64,
}

impl Position {
    /// Advances the position past `data`. Returns the number of messages that end within it.
    pub(crate) fn advance(&mut self, mut data: &[u8]) -> u64 {
        let mut ended = 0;
        while !data.is_empty() {
            if self.rest > 0 {
                let skipped = usize::try_from(self.rest).map_or(data.len(), |rest| rest.min(data.len()));
                self.rest -= skipped as u64;
                data = &data[skipped..];
            } else {
                if self.prefix > 0 {
                    self.len = self.len << 8 | u64::from(data[0]);
                }
                self.prefix += 1;
                data = &data[1..];
                if self.prefix < PREFIX_BYTES {
                    continue;
                }
                (self.rest, self.len, self.prefix) = (self.len, 0, 0);
            }
            ended += u64::from(self.rest == 0);
        }
        ended
    }

    pub(crate) fn is_within_message(&self) -> bool {
        self.prefix > 0 || self.rest > 0
    }
}
