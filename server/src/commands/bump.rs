//! Defines the flags that raise the revision of a new store: `--bump-revision` and `--mark-compacted`, as in
//! etcdutl, and `--bump-to-time`.

use clap::ArgAction;
use jiff::Timestamp;
use raft::Bump;
use server::backup::{At, OFFLINE_BUMP};
use server::serve::Settings;

use super::Failure;

/// A `--bump-to-time` is rejected if it is more than this ahead of the clock, and gets a warning if it is that far behind.
const TIME_SKEW_MS: u64 = 600_000;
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

/// The flag that takes the revision of a new store from the time.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct BumpTimeFlag {
    /// Raise the revision to the one that `keelson recover` would choose at TIME, and mark it as compacted. That
    /// exceeds the revisions of earlier recoveries and restores. Pass the current time, and the same on every member; a single
    /// member can pass `now`
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "bump_revision")]
    bump_to_time: Option<BumpTime>,
}

#[derive(Debug, Clone, Copy)]
enum BumpTime {
    Now,
    /// In Unix milliseconds.
    At(u64),
}

fn parse_time(text: &str) -> Result<BumpTime, String> {
    match super::moment::parse(text).map(|moment| moment.at) {
        Ok(At::Newest) => Ok(BumpTime::Now),
        Ok(At::Time(time_ms)) if !text.trim().ends_with(" ago") => Ok(BumpTime::At(time_ms)),
        _ => {
            Err("expected now, or the current time with its zone, as `date -u +%FT%TZ` prints it".to_owned())
        }
    }
}

impl BumpTimeFlag {
    /// Returns the validated time for the member of `settings`, in Unix milliseconds, and the flags that remain
    /// to be read: the time implies `--mark-compacted`.
    pub(super) fn given(
        &self,
        flags: &BumpFlags,
        settings: &Settings,
    ) -> Result<(Option<u64>, BumpFlags), Failure> {
        let Some(time) = self.bump_to_time else { return Ok((None, flags.clone())) };
        if flags.mark_compacted == Some(false) {
            return Err(Failure::usage("--bump-to-time always compacts; remove --mark-compacted=false"));
        }
        let now_ms = (settings.wall_clock)();
        let time_ms = match time {
            BumpTime::Now if settings.bootstrap.as_ref().is_ok_and(|origin| origin.members.len() > 1) => {
                return Err(Failure::usage(&format!(
                    "the members of a cluster need the same revision, so give all of them --bump-to-time {} instead of `now`",
                    text(now_ms)
                )));
            }
            BumpTime::Now => now_ms,
            BumpTime::At(time_ms) => time_ms,
        };
        if !Bump::TIMES_MS.contains(&time_ms) {
            return Err(Failure::usage(&format!(
                "--bump-to-time needs the current time, between 2025 and mid-2053, and not {}; correct it or this host's clock",
                text(time_ms)
            )));
        }
        let (time, now) = (text(time_ms), text(now_ms));
        if time_ms > now_ms + TIME_SKEW_MS {
            return Err(Failure::usage(&format!(
                "--bump-to-time is {time}, but this host's clock shows {now}. A later restore would get a lower revision; pass the \
                 current time, or correct the clock"
            )));
        }
        if time_ms + TIME_SKEW_MS < now_ms {
            super::output::warn(&format!(
                "--bump-to-time is {time}, but this host's clock shows {now}. If the old cluster still ran at {time}, a resumed \
                 watch can skip events; then repeat this for every member with the current time"
            ));
        }
        Ok((Some(time_ms), BumpFlags { bump_revision: None, mark_compacted: None }))
    }
}

/// The flag that gives another member the same bump, followed by a space; empty without a time.
pub(super) fn time_flag(time_ms: Option<u64>) -> String {
    time_ms.map(|ms| format!("--bump-to-time {} ", text(ms))).unwrap_or_default()
}

fn text(time_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or(Timestamp::MAX)
}

/// Warns if a new store begins below the revision `seen`, which `source` records. Its data ends at `unbumped`,
/// and was bumped to `revision`. The bump itself cannot depend on `seen`, since all members need the same.
pub(super) fn warn_if_below(seen: i64, source: &str, (unbumped, revision): (i64, i64)) {
    if revision < seen {
        let bump = seen.abs_diff(unbumped).saturating_add(OFFLINE_BUMP);
        super::output::warn(&format!(
            "the new store is at revision {revision}, but {source} revision {seen}, so a watch that resumes can skip events. Restart \
             all clients, or repeat this for every member with --bump-to-time and the current time. If that is too low as well, pass \
             --bump-revision {bump} --mark-compacted"
        ));
    }
}
