//! Checks the code against what each release wrote and documented.
//!
//! `file_format` checks the file format pages of the manual against what a release wrote, and `charts` the
//! values of the Helm charts. `embedded` opens a store of the released library. [`surface`] serves the tests
//! of the crates that have a binary. `property_seed` checks that property tests are repeatable.

pub mod archive;
pub mod surface;

#[cfg(test)]
mod charts;
#[cfg(test)]
mod embedded;
#[cfg(test)]
mod file_format;
#[cfg(test)]
mod property_seed;
