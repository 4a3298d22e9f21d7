//! Detects when the machine behind a Node has been replaced.
//!
//! A Node can outlive its machine, and a new boot ID does not distinguish a new machine from a reboot. That
//! matters for preemptible machines, whose lifetime a reboot does not restart. So the machine's IDs are
//! recorded on the Node, and compared.

use jiff::Timestamp;

use super::Node;
use crate::api::SINCE;

/// Node annotation with the last recorded [`Node::machine_ids`].
pub(crate) const MACHINE: &str = "ops.keelson.dev/machine";

/// The key of `status.nodeInfo.systemUUID` in [`Node::annotations`]. Kubernetes rejects keys with a colon.
pub(super) const SYSTEM_UUID: &str = "hint:system-uuid";

/// Node annotation with the GKE instance ID. Compute Engine's provider ID has only the instance's name, which
/// a recreated instance keeps.
const GKE_INSTANCE_ID: &str = "container.googleapis.com/instance_id";

impl Node {
    /// The system UUID, GKE instance ID and provider ID, comma-separated. Each is empty until the node
    /// reports it.
    pub(crate) fn machine_ids(&self) -> String {
        let [uuid, instance] =
            [SYSTEM_UUID, GKE_INSTANCE_ID].map(|key| self.annotations.get(key).map_or("", String::as_str));
        [uuid, instance, self.provider_id.as_deref().unwrap_or_default()].join(",")
    }

    /// Whether the node's system UUID, instance ID or provider ID differs from the recorded one.
    pub(crate) fn has_new_machine(&self) -> bool {
        self.annotations.get(MACHINE).is_some_and(|recorded| {
            let current = self.machine_ids();
            let mut pairs = recorded.split(',').zip(current.split(','));
            pairs.any(|(old, new)| !old.is_empty() && !new.is_empty() && !old.eq_ignore_ascii_case(new))
        })
    }

    /// The time from which the machine's age counts: [`SINCE`], or else the node's creation. `None` if the
    /// node has a new machine whose start is not recorded yet.
    pub(crate) fn started(&self) -> Option<Timestamp> {
        let recorded = self.annotations.get(SINCE).and_then(|since| since.split('/').next()?.parse().ok());
        recorded.max(self.created).filter(|_| !self.has_new_machine())
    }
}
