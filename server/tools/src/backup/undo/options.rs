//! The choices of a key restore that affect its plan.

use std::time::Duration;

/// How [`Plan::read`](super::Plan::read) plans a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Options {
    /// Delete the keys that were created after the restore point, if that is a [`Point::At`](super::Point::At).
    pub deletes_new: bool,
    /// Also make the changes to Kubernetes objects that Kubernetes itself would never make.
    pub overwrites_objects: bool,
    /// Also write values whose encryption key no live object of their resource uses.
    pub allows_unused_keys: bool,
    /// What happens to kube-controller-manager if Kubernetes objects are recreated.
    pub controllers: Controllers,
    /// How long controllers run before recreated objects are verified.
    pub verify_after: Duration,
}

/// How a restore deals with kube-controller-manager, whose garbage collector remembers deleted owners until
/// it exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Controllers {
    /// Leave it running. It may delete restored dependents at any later time.
    #[default]
    Running,
    /// The caller has stopped every instance.
    Stopped,
    /// Hold its leader lease during the restore, which makes it exit. Then wait this long for a new process
    /// to lead.
    Restart(Duration),
}
