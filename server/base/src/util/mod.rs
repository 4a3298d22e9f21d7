//! Small utilities that depend on nothing else in the crate.
//!
//! * `clock` reads the wall time, [`flag`] signals shutdown to many tasks, [`redact`] masks credentials
//!   in output, and `task` starts background tasks.

pub mod clock;
pub mod flag;
pub mod redact;
pub mod task;
