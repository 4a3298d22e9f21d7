//! The metadata keys and file names by which a member and a backup client agree on a checkpoint.

use raft::sets::SetId;
use sorted::VecMap;

/// The request metadata key that gives the number of the replica set to checkpoint.
pub const WANTED_SET: &str = "keelson-replica-set";
/// The metadata key under which a rejection lists the [`NeededSets`], as JSON.
pub const SETS: &str = "keelson-replica-sets";
/// The response metadata key that announces support for the pseudo-files [`IS_CONFIRMED`] and [`IS_INTACT`].
/// Each is one byte, 0 or 1.
pub const VERIFIES: &str = "keelson-checkpoint-verifies";
/// The name of the pseudo-file that reports whether a quorum confirmed that the checkpoint has every
/// acknowledged write.
pub const IS_CONFIRMED: &str = "/confirmed";
/// The suffix that a client appends to a file's name to query whether the file passes the store's own
/// checksums.
pub const IS_INTACT: &str = "/intact";
/// The suffix that a client appends to a file's name to get it with its compacted values zeroed. Its length and
/// checksum stay the same. A member supports that if its first response has `serials`.
pub const ZEROED: &str = "/zeroed";

/// The replica sets that a backup must cover, with their member IDs: the first set, and every other set that
/// has keys or key history.
pub type NeededSets = VecMap<SetId, Vec<u64>>;
