//! The operator's integration tests, in one binary so that its generic code is compiled and linked once.

mod cli;
mod control;
mod drain;
mod generated;
mod golden;
mod providers;
mod server;
