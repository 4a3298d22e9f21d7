//! Defines the compressed values that accompany a write to its evaluator.

use std::collections::VecDeque;

use engine::compression::Prepared;

/// The zstd frames that were made ahead for some of a write's puts, in the order of those puts. They never
/// leave the member.
#[derive(Debug, Default)]
pub struct Frames(VecDeque<Prepared>);

impl Frames {
    /// Takes the next frame, if it was made from `value`.
    pub(crate) fn take_for(&mut self, value: &[u8]) -> Option<Prepared> {
        self.0.pop_front_if(|next| next.is_for(value))
    }

    /// The bytes by which the frames are smaller than their values.
    pub fn saved_bytes(&self) -> usize {
        self.0.iter().map(Prepared::saved_bytes).sum()
    }
}

impl FromIterator<Prepared> for Frames {
    fn from_iter<I: IntoIterator<Item = Prepared>>(frames: I) -> Self {
        Frames(frames.into_iter().collect())
    }
}
