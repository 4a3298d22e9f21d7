//! The checkers of a history, and those of what only the simulator observes: `availability` and `recovery`.

pub(crate) mod availability;
pub(crate) mod recovery;

pub use oracle::checkers::*;
