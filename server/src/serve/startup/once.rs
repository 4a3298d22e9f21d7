//! Holds what an operator requests of one start of the process.
//!
//! A member restarts within its process to rebuild its store, with the same settings. So these requests are
//! moved out of the settings, into values that cannot be cloned, and the first start consumes them.

use super::auto_join::AutoJoin;
use super::switch::Switch;
use crate::settings::Settings;

/// The options that apply to one start only. A restart within the process runs without them.
#[derive(Default)]
pub(in crate::serve) struct OneTime {
    /// `--force-new-cluster`.
    pub(in crate::serve) force: Option<Force>,
    /// `--auto-join-recover`, if it names this member: recovers the cluster only if all other members are
    /// empty.
    pub(in crate::serve) recover: Option<Force>,
    /// The pending switch for `--import-etcd-data`, if the member has etcd's data and no store yet.
    pub(in crate::serve) switch: Option<Switch>,
}

/// Permission to leave the cluster, once.
#[derive(Debug)]
pub(in crate::serve) struct Force(());

impl OneTime {
    /// Moves the one-time options out of the settings, which restarts reuse.
    pub(in crate::serve) fn take(
        settings: &mut Settings,
        auto_join: Option<&mut AutoJoin>,
        switch: Option<Switch>,
    ) -> OneTime {
        let force = Force::requested_by(settings);
        settings.force_new_cluster = false;
        OneTime {
            force,
            recover: auto_join.is_some_and(AutoJoin::take_recovery).then_some(Force(())),
            switch,
        }
    }
}

impl Force {
    pub(in crate::serve) fn requested_by(settings: &Settings) -> Option<Force> {
        settings.force_new_cluster.then_some(Force(()))
    }
}
