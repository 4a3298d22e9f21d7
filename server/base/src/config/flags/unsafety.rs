//! Section Unsafe: what etcd offers to people in distress.

use crate::values::Switch;

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Unsafe")]
pub(crate) struct UnsafeFlags {
    /// Force a single-member cluster from this member's data, for one start only. Resumed watches can skip events: prefer `keelson recover`.
    #[arg(long, default_value = "false")]
    pub(crate) force_new_cluster: Switch,
    /// Disable fsync in etcd.
    #[arg(long, default_value = "false")]
    pub(crate) unsafe_no_fsync: Switch,
}
