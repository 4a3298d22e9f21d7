//! `keelson backup --list`: the summary of a location, and a line for each backup.

use std::fmt::Write as _;
use std::time::Duration;

use serde_json::json;

use super::{Failure, bytes, output};
use crate::backup::{Backup, Catalogue, FollowerState, Gap, OfflineMode, timestamp};
use crate::util::clock;

/// Returns the report. Prints it and fails if the newest data is older than `max_age`.
pub(super) fn run(catalogue: &Catalogue, json: bool, max_age: Option<Duration>) -> Result<String, Failure> {
    let now_ms = clock::wall_time_ms();
    let (newest, follower) = (catalogue.newest(), catalogue.follower(now_ms)?);
    let summary = Summary { catalogue, now_ms, follower, bytes: catalogue.stored_bytes()? };
    let text = if json { format!("{:#}\n", summary.json()) } else { summary.text() };
    let Some(max_age) = max_age else { return Ok(text) };
    let reason = match newest.map(|newest| summary.age(newest.end_ms())) {
        Ok(age) if age <= max_age || follower.is_some_and(|it| it.is_current) => return Ok(text),
        Ok(age) => format!("the newest data is {} old, which exceeds --max-age", seconds(age)),
        Err(error) => error.to_string(),
    };
    // The exit code tells the failure in any case.
    _ = output::print(&text);
    Err(Failure::failed(&reason))
}

/// The state of a location at one time.
struct Summary<'a> {
    catalogue: &'a Catalogue,
    now_ms: u64,
    follower: Option<FollowerState>,
    bytes: u64,
}

impl Summary<'_> {
    fn age(&self, time_ms: u64) -> Duration {
        Duration::from_millis(self.now_ms.saturating_sub(time_ms))
    }

    fn ago(&self, time_ms: u64) -> String {
        format!("{}, {} ago", timestamp(time_ms), seconds(self.age(time_ms)))
    }

    fn text(&self) -> String {
        let catalogue = self.catalogue;
        let mut text = match catalogue.newest() {
            Ok(newest) => format!("newest:   {}, revision {}\n", self.ago(newest.end_ms()), newest.revision),
            Err(error) => format!("newest:   {error}\n"),
        };
        if let Some(oldest) = catalogue.oldest() {
            _ = writeln!(text, "oldest:   {}, from revision {}", self.ago(oldest.made_ms), oldest.oldest);
        }
        for gap in catalogue.gaps() {
            _ = writeln!(text, "gap:      {}", describe(&gap));
        }
        let follower = match self.follower {
            None => "none".to_owned(),
            Some(FollowerState { is_current: true, .. }) => "alive".to_owned(),
            Some(FollowerState { is_alive: true, .. }) => "alive, but not up to date; see its log".to_owned(),
            Some(FollowerState { seen_ms, is_locked: true, .. }) => {
                format!(
                    "silent, although the location is locked; last seen {}; see its log",
                    self.ago(seen_ms)
                )
            }
            Some(FollowerState { seen_ms, .. }) => format!("stopped; last seen {}", self.ago(seen_ms)),
        };
        format!("{text}size:     {}\nfollower: {follower}\n\n{}", bytes(self.bytes), lines(catalogue))
    }

    fn json(&self) -> serde_json::Value {
        let (catalogue, time) = (self.catalogue, |time_ms| timestamp(time_ms).to_string());
        let point = |time_ms, revision: i64| json!({"time": time(time_ms), "age_seconds": self.age(time_ms).as_secs(), "revision": revision});
        let gap = |gap: &Gap<'_>| {
            let ((first, last), (after, before)) =
                (gap.revisions(), (gap.before.end_ms(), gap.after.made_ms));
            json!({"first_revision": first, "last_revision": last, "after": time(after), "before": time(before)})
        };
        let backup = |(backup, remarks): (&Backup, Vec<&str>)| {
            json!({
                "time": backup.time(), "end_time": time(backup.end_ms()), "oldest_revision": backup.oldest,
                "revision": backup.revision, "bytes": backup.bytes(), "encrypted": backup.is_encrypted(),
                "remarks": remarks,
            })
        };
        let follower = |it: FollowerState| json!({"alive": it.is_alive, "current": it.is_current, "last_seen": time(it.seen_ms)});
        json!({
            "newest": catalogue.newest().ok().map(|it| point(it.end_ms(), it.revision)),
            "oldest": catalogue.oldest().map(|it| point(it.made_ms, it.oldest)),
            "gaps": Vec::from_iter(catalogue.gaps().iter().map(gap)),
            "bytes": self.bytes,
            "follower": self.follower.map(follower),
            "backups": Vec::from_iter(remarked(catalogue).into_iter().map(backup)),
        })
    }
}

/// Which revisions a gap has, and when they were written.
pub(super) fn describe(gap: &Gap<'_>) -> String {
    let ((first, last), after) = (gap.revisions(), timestamp(gap.before.end_ms()));
    format!("revisions {first} to {last}, written between {after} and {}, are in no backup", gap.after.time())
}

/// A line for each backup.
pub(super) fn lines(catalogue: &Catalogue) -> String {
    let each = remarked(catalogue).into_iter().map(|(backup, remarks)| {
        remarks.into_iter().fold(line(backup), |line, remark| line + ", " + remark) + "\n"
    });
    each.collect()
}

/// Each backup, with remarks on its standing.
fn remarked(catalogue: &Catalogue) -> Vec<(&Backup, Vec<&'static str>)> {
    let fresh_start = catalogue.backups().iter().rposition(|it| it.fresh_start).unwrap_or(0);
    let (standings, protected) = (catalogue.standings(), catalogue.protected());
    let newest = standings.iter().rfind(|(_, standing)| !standing.is_stale).map(|(backup, _)| *backup);
    let each = standings.into_iter().enumerate().map(|(at, (backup, standing))| {
        let abandoned = standing.is_abandoned.then(|| match newest {
            _ if at < fresh_start => "predates a fresh start",
            Some(newest) if newest.reinstated => "predates a reinstatement",
            Some(newest) if newest.replaces(backup) => "predates a recovery",
            _ => "predates a restore or a forced new cluster",
        });
        let kept = protected.contains(&backup).then_some("never pruned");
        (backup, [standing.is_stale.then_some("stale"), abandoned, kept].into_iter().flatten().collect())
    });
    each.collect()
}

fn seconds(duration: Duration) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(duration.as_secs()))
}

/// The line of one backup.
pub(super) fn line(backup: &Backup) -> String {
    let Backup { oldest, revision, .. } = backup;
    let sets: Vec<String> = backup.sets.iter().map(ToString::to_string).collect();
    let sets = if sets.is_empty() { String::new() } else { format!("replica sets {}, ", sets.join(" ")) };
    let kind = match backup.offline {
        Some(OfflineMode::NewestKeys) => "offline, newest keys, ",
        Some(_) => "offline, ",
        None if backup.is_clean() => "clean, ",
        None => "",
    };
    let quorum = if backup.lacked_quorum() && backup.offline.is_none() { "no quorum, " } else { "" };
    let increments = if backup.has_increments() { " and increments" } else { "" };
    let encrypted = if backup.is_encrypted() { "encrypted, " } else { "" };
    format!(
        "{}  revisions {oldest} to {revision}, {sets}{kind}{quorum}{encrypted}{}{increments}",
        backup.time(),
        bytes(backup.bytes())
    )
}
