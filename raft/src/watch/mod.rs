//! From applied entries to watchers.
//!
//! * `sources`: what watches read from. The newest changes are in memory, in [`crate::replica::Tail`].
//! * `previous`: the previous pairs of recent changes.
//! * `history`: older changes, read from the log itself. `narrow`: those of a few keys, from the index. `piece`: what both return.
//! * `large`: a large deletion, which is read piece by piece.
//! * `hub`: one per shard: its streams and watchers; one wake-up per applied batch.
//! * `local`: delivers applied changes to a hub's live watchers. `delivery`: the steps that `merged` shares.
//! * `preload`: has other shards decompress a hub's next events, and load their previous values.
//! * `interest`: the index of live watchers by what they watch.
//! * `events`: the changes that an answer tells, encoded once for all that are told the same.
//! * `queue`: one gRPC stream's watchers, and what waits for its reader.
//! * `lagging`: the index of a stream's lagging watchers by cursor.
//! * `lag`: which watchers are furthest behind.
//! * `quota`: how many watches a stream and a connection may have.
//! * `stream`: its requests and answers: ids, answers in order, catching up, progress, permissions.
//! * `merged`: takes the place of `local` once the cluster has several replica sets.
//!
//! A watcher is a cursor: the next revision it must see. While it keeps up it is *live*, and the hub queues
//! what it wants. If its stream's queue is full, or it starts in the past, it *lags*: nothing is kept for it
//! but the cursor, and its stream reads the index or the log from there until it has caught up.
//!
//! A value is decompressed once for all watchers. For each it is then copied four times: into the response,
//! into the connection's write buffer, into a TLS record, and into the kernel. A list's values are
//! decompressed into the response, which saves the first copy.
//!
//! INVARIANTS
//! * A live watcher's cursor is above the hub's position, or in the future of the store.
//! * A progress answer with revision R is queued only when every watcher of its stream was given, or has
//!   queued before it, all changes up to R.
//! * All changes of one revision are in one answer, unless the watcher asked for fragments.

mod delivery;
mod events;
mod history;
mod hub;
mod interest;
mod lag;
mod lagging;
mod large;
mod local;
mod merged;
mod messages;
mod narrow;
mod piece;
mod preload;
mod previous;
mod queue;
mod quota;
mod sources;
mod stream;

pub use events::{Event, Events, SharedEvents};
pub(crate) use hub::Hub;
pub(crate) use lag::{Lag, Owner};
pub use large::EventPieces;
pub(crate) use merged::{Requester, SourceState};
#[cfg(test)]
pub(crate) use merged::{WatchRequest, WatchResponse};
pub use messages::{WatchAnswer, WatchCreate};
pub use quota::WatchQuota;
pub(crate) use sources::Sources;
pub use stream::WatchStream;

/// Watchers that a pass visits before it yields to the other tasks of its shard.
const STEP_WATCHERS: usize = 1024;
