//! What every part of a run shares: its randomness, its planted bug, and the record of what happened.

use std::fmt::{Arguments, Write as _};

use crate::planted::Bug;
use crate::set::Set;
use crate::tally::Tally;

pub(crate) struct Probe<B = Bug, T = Tally> {
    pub(crate) rng: fastrand::Rng,
    pub(crate) bug: Option<B>,
    pub(crate) tally: T,
    /// The first promise that was broken. It ends the run.
    pub(crate) broken: Option<String>,
    pub(crate) trace: Option<String>,
}

impl<B: Copy + PartialEq, T> Probe<B, T> {
    pub(crate) fn has(&self, bug: B) -> bool {
        self.bug == Some(bug)
    }

    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        self.rng.u32(..100) < percent
    }

    pub(crate) fn pick(&mut self, among: Set) -> Option<usize> {
        among.iter().nth(self.rng.usize(..among.len().max(1)))
    }

    pub(crate) fn note(&mut self, line: Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            writeln!(trace, "{line}").expect("a string takes any text");
        }
    }

    /// Records `violation` unless the promise `holds`.
    pub(crate) fn require(&mut self, holds: bool, violation: Arguments<'_>) {
        if !holds && self.broken.is_none() {
            self.note(violation);
            self.broken = Some(violation.to_string());
        }
    }
}
