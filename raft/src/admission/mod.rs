//! Admission control: decides, on the member that receives a request, whether it runs now, waits or is shed.
//! The rules are in [`crate::policy`].
//!
//! This is the only layer in which requests wait for long. It bounds the writes in flight, so the later
//! queues stay short: those for forwarding, for the log, and for the evaluator (the leader's task that turns
//! writes into log entries). Requests are therefore served in the order of the fair queue.
//!
//! * `profile` describes a request by its method, keys and cost.
//! * `gate` is the entry point: it assigns each request a class, and applies the limits below.
//! * `fair_queue` orders waiting requests fairly among classes, users or hosts, and connections.
//! * `window` limits the bytes of writes in flight, and `window_size` adapts that limit.
//! * `turns` limits the time that each shard spends on long reads.
//! * `rate` enforces rate limits with token buckets.
//! * `memory` limits the memory that requests occupy.
//! * `pressure` detects that writes or live watches are late for lack of CPU. `window` and `turns` react to
//!   it.
//! * `stats` counts admitted, delayed and shed requests by class.
//! * `count` measures the usage of the quotas on key prefixes, which the evaluators enforce.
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
pub(crate) use profile::{Profile, is_first_class};
pub use turns::Urgency;
pub(crate) use turns::{Lanes, Pacer, Turn};
pub(crate) use window::Permit;
