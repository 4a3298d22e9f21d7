//! Defines the drain lock on a node. It records the drain that holds it, the machine's identity, and the
//! state to restore on unlock.
//!
//! The lock is one annotation, written atomically with the cordon and the taint. The patch carries the node's
//! resource version, so one of two concurrent attempts fails, and no taint that was added meanwhile is lost.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cluster::Node;

/// The annotation that is the lock.
pub const LOCK: &str = "ops.keelson.dev/drain";

/// Taint of a node that is drained. It goes with the lock.
pub const TAINT: &str = "ops.keelson.dev/draining";

/// Who drains a node, and since when.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lock {
    /// Name of the drain.
    pub by: String,
    /// UID of the node that was locked. A new machine may get the object of an old one, with all that is written on it.
    pub uid: String,
    /// Its boot ID then.
    pub boot: String,
    /// When it was locked.
    pub since: Timestamp,
    /// Somebody had cordoned it before, and it stays so.
    pub was_cordoned: bool,
}

impl Lock {
    /// Whether somebody drains by hand, without a [`NodeDrain`](crate::api::NodeDrain): their names have no spaces.
    #[must_use]
    pub fn is_by_hand(&self) -> bool {
        self.by.contains(' ')
    }

    /// The lock on a node.
    ///
    /// # Errors
    /// The text of an annotation that is none of ours.
    pub fn on(node: &Node) -> Result<Option<Self>, String> {
        let Some(annotation) = node.annotations.get(LOCK) else {
            return Ok(None);
        };
        serde_json::from_str(annotation).map(Some).map_err(|_| annotation.clone())
    }
}
