//! The checkers of a history, and those of what only the simulator observes: `availability`, `recovery` and
//! `retention`.

pub(crate) mod availability;
pub(crate) mod recovery;
pub(crate) mod retention;

pub use oracle::checkers::*;
