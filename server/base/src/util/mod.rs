//! Small utilities that depend on nothing else in the crate.
//!
//! * `clock` reads the wall time, [`flag`] signals shutdown to many tasks, [`redact`] masks credentials
//!   in output, `task` starts background tasks, and [`units`] formats sizes and durations.

pub mod clock;
pub mod flag;
pub mod redact;
pub mod task;
pub mod units;
