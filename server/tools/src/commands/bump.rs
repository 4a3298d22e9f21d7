//! Defines the flags that raise the revision of a new store: `--bump-revision` and `--mark-compacted`, as in
//! etcdutl, and `--bump-to-time`.

use clap::ArgAction;
use jiff::Timestamp;
use raft::{Bump, FormatVersion};

use super::Failure;
use crate::backup::At;
use crate::settings::Settings;

/// A `--bump-to-time` may be this far ahead of the clock, for the skew between hosts.
const AHEAD_MAX_MS: u64 = 5_000;
/// A `--bump-to-time` gets a warning if it is more than this behind the clock.
const BEHIND_MAX_MS: u64 = 600_000;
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
}

/// The bump of a store that a cluster's members each write for themselves.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct ClusterBumpFlags {
    #[command(flatten)]
    amount: BumpFlags,
    /// The current time, for a --max-cluster-version below 10, at which the first leader cannot choose the
    /// revision. Pass the same on every member; a single member needs none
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

impl ClusterBumpFlags {
    /// Whether any of the flags asks for a bump.
    pub(super) fn is_given(&self) -> bool {
        self.amount.bump_revision.is_some()
            || self.amount.mark_compacted == Some(true)
            || self.bump_to_time.is_some()
    }

    /// The bump for the member of `settings`.
    ///
    /// # Errors
    /// If the flags contradict each other, or would give the members different or too low revisions.
    pub(super) fn bump(&self, settings: &Settings) -> Result<Bump, Failure> {
        if let Some(amount) = self.amount.given()? {
            return Ok(Bump::By(amount));
        }
        let max_version = settings.dialer.build().max_version();
        if max_version >= FormatVersion::V10 {
            return Ok(Bump::AtStart(None));
        }
        let now_ms = (settings.wall_clock)();
        let time_ms = match self.bump_to_time {
            Some(BumpTime::At(time_ms)) => time_ms,
            _ if settings.bootstrap.as_ref().is_ok_and(|origin| origin.members.len() > 1) => {
                return Err(Failure::usage(&format!(
                    "with --max-cluster-version={max_version}, the members cannot agree on a new revision by themselves; remove that \
                     flag, or give all of them --bump-to-time {}",
                    text(now_ms)
                )));
            }
            _ => now_ms,
        };
        let (time, now) = (text(time_ms), text(now_ms));
        if !Bump::TIMES_MS.contains(&time_ms) {
            return Err(Failure::usage(&format!(
                "--bump-to-time needs the current time, between 2025 and mid-2053, and not {time}; correct it or this host's clock"
            )));
        }
        if time_ms > now_ms + AHEAD_MAX_MS {
            return Err(Failure::usage(&format!(
                "--bump-to-time is {time}, but this host's clock shows {now}. A later restore would get a lower revision; pass the \
                 current time, or correct the clock"
            )));
        }
        if time_ms + BEHIND_MAX_MS < now_ms {
            super::output::warn(&format!(
                "--bump-to-time is {time}, but this host's clock shows {now}. If the old cluster still ran at {time}, a resumed \
                 watch can skip events; then repeat this for every member with the current time"
            ));
        }
        Ok(Bump::ToTime(time_ms))
    }
}

/// The flag that gives another member the same bump, followed by a space; empty if it needs none.
pub(super) fn flag(bump: Bump) -> String {
    match bump {
        Bump::AtStart(_) => String::new(),
        Bump::By(amount) => format!("--bump-revision {amount} "),
        Bump::ToTime(time_ms) => format!("--bump-to-time {} ", text(time_ms)),
    }
}

/// A line that announces a bump at the first start; empty for any other.
pub(super) fn announcement(bump: Bump) -> &'static str {
    match bump {
        Bump::AtStart(_) => "the cluster raises its revision when it starts, so that clients list again\n",
        Bump::By(_) | Bump::ToTime(_) => "",
    }
}

fn text(time_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or(Timestamp::MAX)
}
