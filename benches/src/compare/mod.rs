//! Keelson beside etcd: same machine, same disk, fsync on for both, same client, in turn.
//!
//! Cases come in groups. A group has a fresh server of either kind, and each of its cases runs on one and
//! then on the other; which one goes first changes by round and by case, so that a machine that gets slower
//! or busier favours neither. The other one is idle meanwhile, and no case begins before both are: what one
//! leaves to be done is not charged to the next. A ratio is that of the two servers' medians. Its range is
//! taken within rounds, where the two runs are neighbours. The spread of every figure, and the CPU time that
//! other processes took meanwhile, stand beside it.
//!
//! Loads run as processes of their own, by this same program: what one leaves behind does not touch the next.
//!
//! Reading order: [`figures`] (what is read from a report), [`cases`], [`machine`], [`conditions`],
//! [`members`], [`upkeep`], [`trial`] (one case on one server), [`storm`], [`distance`], [`resume`],
//! [`runner`], [`samples`] (medians and ratios), [`table`], [`plot`], and the comparisons of their own:
//! [`cold`], [`compression`], [`cores`], [`nodes`], [`transfers`].

pub(crate) mod cases;
pub(crate) mod cold;
pub(crate) mod compression;
pub(crate) mod conditions;
pub(crate) mod cores;
mod distance;
pub(crate) mod figures;
pub(crate) mod machine;
pub(crate) mod members;
pub(crate) mod nodes;
pub(crate) mod plot;
pub(crate) mod resume;
pub(crate) mod runner;
pub(crate) mod samples;
mod storm;
pub(crate) mod svg;
pub(crate) mod table;
pub(crate) mod transfers;
mod trial;
pub(crate) mod upkeep;
