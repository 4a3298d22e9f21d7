//! Small utilities that depend on nothing else in the crate.
//!
//! * `clock`: wall time. [`flag`]: signals shutdown to many tasks. [`redact`]: masks credentials in output.
//! * `mutate`: runs the modules named `fuzz` as seeded tests. Each has `seeds`, valid inputs, and `check`, which returns whether an input
//!   was accepted and panics if a property does not hold. The targets in `fuzz/` include them and their parsers by path.

pub(crate) mod clock;
pub mod flag;
#[cfg(test)]
#[path = "../../../fuzz/mutate.rs"]
pub(crate) mod mutate;
pub mod redact;
