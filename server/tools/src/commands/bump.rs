//! Defines the flags that raise the revision of a new store: `--bump-revision` and `--mark-compacted`, as in
//! etcdutl.

use clap::ArgAction;
use raft::Bump;

use super::Failure;

/// Maximum value of `--bump-revision`: about 30 years at a million writes per second.
const BUMP_MAX: u64 = 1_000_000_000_000_000;

/// How far the revision of the new store is raised.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct BumpFlags {
    /// Add exactly N to the revision, instead of the default bump. Use the same N on every member. 0 keeps the
    /// revision, the history and the sessions, so clients that saw later revisions can miss events
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=BUMP_MAX))]
    bump_revision: Option<u64>,
    /// As in etcdutl. Every bump implies it
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    mark_compacted: Option<bool>,
}

impl BumpFlags {
    /// The number to add to the revision; `None` for the default.
    ///
    /// # Errors
    /// If the flags contradict each other.
    pub(super) fn given(&self) -> Result<Option<u64>, Failure> {
        if self.mark_compacted == Some(self.bump_revision == Some(0)) {
            return Err(Failure::usage(
                "a bump always compacts, and only --bump-revision 0 keeps the history; remove --mark-compacted",
            ));
        }
        Ok(self.bump_revision)
    }

    /// Whether any of the flags asks for a bump.
    pub(super) fn is_given(&self) -> bool {
        self.bump_revision.is_some() || self.mark_compacted == Some(true)
    }

    /// The bump of a store that a cluster's members each write for themselves.
    ///
    /// # Errors
    /// As [`BumpFlags::given`].
    pub(super) fn bump(&self) -> Result<Bump, Failure> {
        Ok(self.given()?.map_or(Bump::AtStart(None), Bump::By))
    }
}

/// The flag that gives another member the same bump, followed by a space; empty if it needs none.
pub(super) fn flag(bump: Bump) -> String {
    match bump {
        Bump::AtStart(_) => String::new(),
        Bump::By(amount) => format!("--bump-revision {amount} "),
    }
}

/// A line that announces a bump at the first start; empty for any other.
pub(super) fn announcement(bump: Bump) -> &'static str {
    match bump {
        Bump::AtStart(_) => "the cluster raises its revision when it starts, so that clients list again\n",
        Bump::By(_) => "",
    }
}
