//! The whole engine against a plain model: batches, compactions, flushes, merges, restarts, power cuts.

mod check;
mod concurrent;
mod erase;
mod images;
mod levels;
mod mixtures;
pub(crate) mod model;
mod order;
mod reclaim;
mod refusals;
mod scrub;
mod story;
mod transfers;
pub(crate) mod world;
