//! Defines the drain lock on a node. It records the drain that holds it, the machine's identity, and the
//! state to restore on unlock.
//!
//! The lock is one annotation, written atomically with the cordon and the taint. The patch carries the node's
//! resource version, so one of two concurrent attempts fails, and no taint that was added meanwhile is lost.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cluster::Node;

/// Node annotation that stores the drain's lock.
pub const LOCK: &str = "ops.keelson.dev/drain";

/// Taint of a node that is being drained. It is added and removed with the lock.
pub const TAINT: &str = "ops.keelson.dev/draining";

/// The record of the drain that holds a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lock {
    /// Name of the drain.
    pub by: String,
    /// UID of the node that was locked. A new machine may inherit an old one's Node object, including its
    /// annotations.
    pub uid: String,
    /// The node's boot ID when it was locked.
    pub boot: String,
    /// When the node was locked.
    pub since: Timestamp,
    /// Whether the node was already cordoned. It then stays cordoned after the unlock.
    pub was_cordoned: bool,
    /// The local PersistentVolumes whose pods allowed their loss. Recorded because the volumes outlive the pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expendable_volumes: Vec<String>,
}

impl Lock {
    /// Whether the lock belongs to a manual drain without a [`NodeDrain`](crate::api::NodeDrain). Only such
    /// drains have a space in their name.
    #[must_use]
    pub fn is_by_hand(&self) -> bool {
        self.by.contains(' ')
    }

    /// The lock on a node.
    ///
    /// # Errors
    /// The annotation's text, if it is not a valid lock.
    pub fn on(node: &Node) -> Result<Option<Self>, String> {
        let Some(annotation) = node.annotations.get(LOCK) else {
            return Ok(None);
        };
        serde_json::from_str(annotation).map(Some).map_err(|_| annotation.clone())
    }
}
