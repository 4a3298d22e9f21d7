//! From a request to effects.
//!
//! * `view`: what a read sees: the engine, and on top of it what is in flight.
//! * `fetched`: a view of rows from other replica sets.
//! * `range`: etcd's Range on a view. `allowance`: the limit on a response's size.
//! * `check`: what is wrong with a request whatever the state.
//! * `permit`: whether who asks may do it.
//! * `write`: Put, DeleteRange and Txn on a view: the ops to log and the answer.
//! * `touched`: which keys a request is about. `attached`: which keys a lease holds.
//!
//! All are plain functions: no task, no clock, no lock. The evaluators in `leader` call them for writes, the store for reads.

mod allowance;
mod attached;
mod check;
mod fetched;
mod overlay;
mod permit;
mod range;
mod touched;
mod view;
mod write;

pub(crate) use allowance::Allowance;
pub(crate) use attached::{attached_keys, first_attached};
pub(crate) use check::{check_delete_range, check_put, check_range, check_range_stream, check_txn};
pub(crate) use fetched::{Fetched, Need, Needs};
pub(crate) use overlay::{Layered, Overlay};
pub(crate) use permit::Permit;
pub(crate) use range::{RowFilter, comes_in_pieces, key_range, range, read_revision, rows_to_read};
pub(crate) use touched::Touched;
pub(crate) use view::{EngineView, Row, RowValue, View, after};
pub(crate) use write::{
    Changed, Context, Outcome, deletes_many, evaluate, evaluate_read_only, is_refuted, lone_deletion,
};
