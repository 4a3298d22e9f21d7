//! Small utilities that depend on nothing else in the crate.
//!
//! * `clock` reads the wall time, [`flag`] signals shutdown to many tasks, [`redact`] masks credentials
//!   in output, and `task` starts background tasks.
//! * `mutate` runs this crate's `fuzz` modules as seeded tests. Each such module has two functions: `seeds`
//!   returns valid inputs, and `check` returns whether an input was accepted and panics if a property does
//!   not hold. The targets in `simtest/fuzz/` include the same modules, and the parsers that they test, by path.

pub(crate) mod clock;
pub mod flag;
#[cfg(test)]
#[path = "../../../simtest/fuzz/mutate.rs"]
pub(crate) mod mutate;
pub mod redact;
pub(crate) mod task;
