//! Holds what an operator requests of one start of the process.
//!
//! A member restarts within its process to rebuild its store, with the same settings. So these requests are
//! moved out of the settings, into a value that cannot be cloned, and the first start consumes it.

use super::auto_join::AutoJoin;
use super::switch::Switch;
use crate::settings::Settings;

/// The options that apply to one start only. A restart within the process runs without them.
#[derive(Default)]
pub(in crate::serve) struct OneTime {
    /// `--force-new-cluster`.
    pub(in crate::serve) force: bool,
    /// `--auto-join-recover`, if it names this member: recovers the cluster only if all other members are
    /// empty.
    pub(in crate::serve) recover: bool,
    /// The pending switch for `--import-etcd-data`, if the member has etcd's data and no store yet.
    pub(in crate::serve) switch: Option<Switch>,
}

impl OneTime {
    /// Moves the one-time options out of the settings, which restarts reuse.
    pub(in crate::serve) fn take(
        settings: &mut Settings,
        auto_join: Option<&mut AutoJoin>,
        switch: Option<Switch>,
    ) -> OneTime {
        OneTime {
            force: std::mem::take(&mut settings.force_new_cluster),
            recover: auto_join.is_some_and(AutoJoin::take_recovery),
            switch,
        }
    }
}
