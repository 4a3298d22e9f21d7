//! The home evaluator's state machines. Each owns its state, takes events with their time, and returns the
//! actions to take.
//!
//! * `scheduler` chooses the next kind of work.
//! * `batcher` tracks the batches in flight, and decides when to propose the next one.
//! * `lessor` holds the leases, and schedules their expiry.
//! * `coordinator` runs cross-group transactions. `transaction` holds the state of one of them, `claims`
//!   finds their conflicts, and `kept_locks` tracks the locks that stay on contended keys.
//! * `mover` moves ranges between replica sets.
//! * `deletion` runs a deletion that takes several batches.
//! * `layout` holds the groups, replica sets and range owners, which the coordinator and the mover read.
//!
//! None of them reads a clock, waits, sends or proposes, so their tests need no runtime.

mod batcher;
mod claims;
mod coordinator;
mod deletion;
mod kept_locks;
mod layout;
mod lessor;
mod mover;
mod scheduler;
mod transaction;

pub(super) use batcher::{Batcher, Gathering, InFlight};
pub(super) use coordinator::{Coordinator, Ended, Release};
pub(super) use deletion::{DeletionStep, Keys, LargeDeletion, counted_deletion};
pub(super) use layout::{Layout, Retirements};
pub(super) use lessor::{LeaseWork, Lessor};
pub(super) use mover::{Misfit, MoveStep, Mover};
pub(super) use scheduler::{Agenda, Scheduler, Work};
pub(super) use transaction::{Rows, Supply, Transaction};
