//! Holds the in-memory state that the tasks of a running member share, in one type for each purpose. A task
//! is given only those that it uses.
//!
//! The tasks of the raft groups write them, and all shards read them. No lock is held over an await or a disk
//! read.
//!
//! | module | holds | written by |
//! | --- | --- | --- |
//! | `applied`, `auth` | the replicated state, as applied | the state machine |
//! | `tail`, `lazy_batch`, `batch` | recent changes, for watches | the state machine |
//! | `usage` | live bytes and keys under each quota | the state machine, the initial scan |
//! | `compression` | the compressor, with the current dictionaries | the state machine, the evaluators |
//! | `load` | a sample of the keys written | the state machine |
//! | `groups`, `registry` | the progress of groups other than home | their state machines |
//! | `proposals` | batches in flight, with their responses | the home evaluator |
//! | `quota` | the size that counts against the quota | the engine |
//! | `leadership`, `lease_clock` | whether reads need a quorum; lease time | the home evaluator |
//! | `shards` | the channel to each shard | the store |
//! | `offload` | each shard's share of the work that any shard can do | the shards with such work |
//! | `disk_reads` | the queues of reads that missed the page cache | all readers |
//! | `flushes` | the progress of the engine's maintenance | the store |
//! | `sync_times` | how long the log's syncs take | the log thread |
//! | `holds` | log entries and raft snapshots retained for peers | their requests |
//! | `backlogs`, `rebuilds` | whether lagging peers catch up; how often they rebuild | the evaluators; the peers' requests |
//! | `corruption` | files to be repaired | readers, repair |
//! | `availability`, `lifecycle` | whether the member serves; whether it stops | several |
//!
//! This layer depends neither on raft nor on peer connections.

mod applied;
mod auth;
mod availability;
mod backlogs;
mod batch;
mod compression;
mod corruption;
mod disk_reads;
mod event_holders;
mod flushes;
mod groups;
mod holds;
mod lazy_batch;
mod leadership;
mod lease_clock;
mod lifecycle;
mod load;
mod offload;
mod placement;
mod proposals;
mod quota;
mod rebuilds;
mod registry;
mod reported;
mod reports;
mod shards;
mod sync_times;
mod tail;
mod usage;

pub use applied::{AppliedState, StateWriter};
pub use availability::{Availability, Participation};
pub use backlogs::STALL;
pub use batch::Batch;
pub use compression::ValueCompression;
pub use corruption::{CorruptFiles, Replacement};
pub use disk_reads::DiskReader;
pub use disk_reads::{DiskReads, Miss, ReadKind};
pub use event_holders::EventHolders;
pub use flushes::Flushes;
pub use groups::{GroupProgress, OtherGroups, Position, Unnumbered, position_of, unless_retired};
pub use holds::{HOLD, Holds, Indexes};
pub use lazy_batch::LazyBatch;
pub use leadership::Leadership;
pub use lease_clock::{LEASE_TIME_EVERY, LeaseClock};
pub use lifecycle::Lifecycle;
pub use load::{LoadSampler, Sample};
pub use offload::{OFFLOAD_BYTES_MIN, Offload, TAKE_BACK_AFTER};
pub use placement::LeaseView;
pub use proposals::{Pending, Proposals};
pub use quota::size_for_quota;
pub use rebuilds::PAUSE_MAX;
pub use registry::Registry;
pub use reports::Report;
pub use shards::{HOME_SHARD, HubPort, Shards};
pub use sync_times::{SyncTimes, is_much_slower};
pub use tail::{Recent, Tail};
pub use usage::{Share, Shares, Size, Unread, Usage, keys_under};
