//! Admission control: decides, on the member that receives a request, whether it runs now, waits or is shed.
//! The rules are in [`crate::policy`].
//!
//! Requests wait here and nowhere else for long: with the writes in flight bounded, the queues behind this
//! layer (forwarding, evaluator, log) stay short, so the order of the fair queue is the order of service.
//!
//! * `profile`: the method, keys and cost of a request. `gate`: classifies it, and applies the following.
//! * `fair_queue`: weighted fairness among classes, sources and connections.
//! * `window`: bytes of writes in flight; `window_size`: its adaptive limit. `turns`: a shard's time for long
//!   reads. `rate`: token buckets.
//! * `memory`: the requests' part of the memory limit.
//! * `pressure`: whether writes and live watches are late for lack of CPU, which the window and the turns
//!   react to.
//! * `stats`: counters by class. `count`: counts the keys under a quota, which the evaluators enforce.
//!
//! INVARIANT: a request is shed only before it is sent to an evaluator, so a shed request has no effect.

mod count;
mod fair_queue;
mod gate;
mod memory;
mod pressure;
mod profile;
mod rate;
mod stats;
mod turns;
mod window;
mod window_size;

pub(crate) use count::{keep_counted, measure};
pub(crate) use gate::{Gate, Sender};
pub use memory::MemoryCharge;
pub(crate) use pressure::Pressure;
pub(crate) use profile::{Profile, is_first_class};
pub(crate) use turns::{Lanes, Pacer};
pub(crate) use window::Permit;
