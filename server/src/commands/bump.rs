//! Defines the flags `--bump-revision` and `--mark-compacted`, which raise the revision of an imported or
//! restored store as in etcdutl.

use clap::ArgAction;
use server::backup::OFFLINE_BUMP;

use super::Failure;

/// Maximum value of `--bump-revision`: about 30 years at a million writes per second.
const BUMP_MAX: u64 = 1_000_000_000_000_000;

/// How far the revision of the new store is raised.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct BumpFlags {
    /// Add N to the revision, so that clients never see it decrease. Use the same N on every member. Requires
    /// --mark-compacted
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=BUMP_MAX))]
    bump_revision: Option<u64>,
    /// Mark the bumped revision as compacted, so that older watches are canceled and clients list again.
    /// Requires --bump-revision
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    mark_compacted: Option<bool>,
}

impl BumpFlags {
    /// The validated revision bump; `None` if neither flag is given.
    pub(super) fn given(&self) -> Result<Option<u64>, Failure> {
        (self.bump_revision.is_some() || self.mark_compacted.is_some()).then(|| self.amount()).transpose()
    }

    /// As [`BumpFlags::given`], for a command that has a default bump, and so implies `--mark-compacted`.
    pub(super) fn given_or_implied(&self) -> Result<Option<u64>, Failure> {
        let amount = self.bump_revision.unwrap_or(OFFLINE_BUMP);
        BumpFlags { bump_revision: Some(amount), mark_compacted: self.mark_compacted.or(Some(amount > 0)) }
            .amount()?;
        Ok(self.bump_revision)
    }

    /// The number to add to the revision; 0 if no bump is requested.
    ///
    /// # Errors
    /// If one flag is set without the other, which etcdutl rejects too.
    pub(super) fn amount(&self) -> Result<u64, Failure> {
        let amount = self.bump_revision.unwrap_or(0);
        if (amount > 0) == self.mark_compacted.unwrap_or(false) {
            return Ok(amount);
        }
        let reason = "--mark-compacted and a --bump-revision above 0 must be given together";
        Err(Failure { code: 2, ..Failure::failed(&reason) })
    }
}

/// Warns if a new store begins below the revision `seen`, which `source` records. Its data ends at `unbumped`,
/// and was bumped to `revision`. The bump itself cannot depend on `seen`, since all members need the same.
pub(super) fn warn_if_below(seen: i64, source: &str, (unbumped, revision): (i64, i64)) {
    if revision < seen {
        let bump = seen.abs_diff(unbumped).saturating_add(OFFLINE_BUMP);
        super::output::warn(&format!(
            "the new store is at revision {revision}, but {source} revision {seen}, so a watch that resumes can skip events. Restart \
             all clients, or repeat this for every member with --bump-revision {bump} --mark-compacted"
        ));
    }
}
