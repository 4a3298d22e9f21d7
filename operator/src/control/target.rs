//! Records the target of a drain's termination request: the machine's boot ID, the time at which it was
//! locked, and an idempotency key.
//!
//! Between two attempts of a drain, its machine may be recreated under the same Node. A provider that got the
//! time or the idempotency key of the earlier attempt would take the running machine for the replacement, and
//! report the old one as gone. So the time and the key are tied to one boot ID. They are stored in an
//! annotation of the NodeDrain before the first request, because the drain lock is on the Node, which may be
//! deleted.

use jiff::Timestamp;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Controller, Trouble};
use crate::api::NodeDrain;
use crate::cluster::Node;
use crate::drain::Lock;
use crate::provider::derived_key;

const TARGET: &str = "ops.keelson.dev/target";

#[derive(Serialize, Deserialize)]
pub(super) struct Target {
    boot: String,
    /// When the drain locked the node during the boot that `boot` identifies.
    pub(super) since: Timestamp,
    /// The idempotency key: the drain's UID for its first target, and derived from the UID and the boot ID
    /// for later ones.
    pub(super) key: String,
}

impl Controller {
    /// Identifies the machine that a drain terminates: its boot ID, and the idempotency key. `None` if these
    /// had to be stored on the drain first; that write requeues the drain.
    pub(super) async fn target(
        &self,
        drain: &NodeDrain,
        node: Option<&Node>,
    ) -> Result<Option<Target>, Trouble> {
        let stored: Option<Target> =
            drain.annotations().get(TARGET).and_then(|text| serde_json::from_str(text).ok());
        let (uid, status) = (drain.uid().unwrap_or_default(), drain.status.clone().unwrap_or_default());
        let lock = node.and_then(|node| Lock::on(node).ok().flatten());
        let is_locked = lock.is_some();
        let (boot, since) = match lock {
            Some(lock) => (lock.boot, lock.since),
            None => (status.machine.unwrap_or_default().boot, status.progress.since.unwrap_or(self.now())),
        };
        let key = match stored {
            Some(target) if target.boot == boot || !is_locked => return Ok(Some(target)),
            Some(_) => derived_key(&uid, &boot),
            None => uid,
        };
        let target = Target { boot, since, key };
        let patch = json!({ "metadata": { "annotations": { TARGET: json!(target).to_string() } } });
        self.patch(drain, patch).await.map(|_| None)
    }
}
