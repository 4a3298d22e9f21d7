//! `keelson recover --data-dir DIR`: makes the survivor of a lost quorum a cluster of one, rehearses that, or
//! undoes it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Parser;

use super::bump::BumpFlags;
use super::flags::parse_own;
use super::output::warn;
use super::progress::{Progress, Unit};
use super::{Failure, block_on};
use crate::config;
use crate::recover::{Report, Undone};

const HOW: &str = "\
Stop all members first, and recover only one. Writes that only the lost members had are gone. Afterwards, start this member with
its usual flags.

  keelson recover --data-dir /var/lib/keelson

The new cluster rejects all old members. Its clients must list again, and their sessions end at the next renewal. The old
store is kept in a subdirectory, before-recovery-N. If the command is interrupted, run it again.

  keelson recover --data-dir /var/lib/keelson --rehearse-into /var/tmp/rehearsal
  keelson recover --data-dir /var/lib/keelson --undo

All other flags are server flags. Those for peer TLS let the command ask the other members whether they still have a quorum.";

/// Make the stopped survivor of a lost quorum a cluster of one
#[derive(Debug, Parser)]
#[command(
    name = "keelson recover",
    bin_name = "keelson recover",
    override_usage = "keelson recover --data-dir DIR [--data-dir DIR...] [--rehearse-into NEW_DIR] [server flags]\n       \
                      keelson recover --data-dir DIR --undo [--force]",
    after_help = HOW,
    mut_arg("bump_revision", |it| it.help("Add N to the revision, and compact to it. 0 keeps the history, but lets watches skip events. By default the revision follows the clock, to exceed those of the lost writes and of earlier recoveries")),
    mut_arg("mark_compacted", |it| it.hide(true))
)]
struct Flags {
    /// Data directory of the survivor; by default the server's. With several replica sets, repeat it with one
    /// directory of each other set; the first directory gets all keys, and the others are only read
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    #[command(flatten)]
    bump: BumpFlags,
    /// Change nothing, and write the recovered store to this new directory instead. It is an unrelated cluster,
    /// which affects neither the old members nor their backups
    #[arg(long, value_name = "NEW_DIR")]
    rehearse_into: Option<PathBuf>,
    /// Go back to the store from before the last recovery. The recovered store is kept in a subdirectory,
    /// undone-recovery-N
    #[arg(long, conflicts_with_all = ["rehearse_into", "bump_revision", "mark_compacted"])]
    undo: bool,
    /// With --undo, go back even if clients have written to the recovered cluster, or members were added
    #[arg(long, requires = "undo", conflicts_with_all = ["rehearse_into", "bump_revision"])]
    force: bool,
}

/// Runs the subcommand, and returns its report.
pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let (Flags { data_dir, bump, rehearse_into, undo, force }, mut others) = parse_own(words)?;
    let bump = bump.given()?;
    others.extend(data_dir.iter().take(1).flat_map(|path| [OsString::from("--data-dir"), path.into()]));
    // The server rejects a setting that is both a flag and a variable.
    let variables = std::env::vars_os()
        .filter(|(name, _)| data_dir.is_empty() || name != "ETCD_DATA_DIR" && name != "KEELSON_DATA_DIR");
    let (config, settings) = super::target::member(config::load(others.into_iter(), variables)?)?;
    let (survivor, other_sets) = data_dir.split_first().unwrap_or((&config.data_dir, &[]));
    if undo {
        let undone = block_on(crate::recover::undo(survivor, &settings, force))?;
        return Ok(undone_text(&undone.map_err(|error| Failure::failed(&error))?));
    }
    let mut progress = Progress::new();
    let mut written = |keys| progress.tell("writing keys", keys, Unit::Count(0));
    let done = match &rehearse_into {
        Some(target) => crate::recover::rehearse(survivor, other_sets, target, &settings, bump, &mut written),
        None => block_on(crate::recover::run(survivor, other_sets, &settings, bump, &mut written))?,
    };
    drop(progress);
    let report = done.map_err(|error| Failure::failed(&error))?;
    warn_of(&report);
    Ok(match &rehearse_into {
        Some(target) => rehearsed_text(&report, target),
        None => recovered_text(&report),
    })
}

fn warn_of(report: &Report) {
    if !report.listening.is_empty() {
        warn(&format!(
            "old members still accept connections at {}. If they are only stalled, they can have newer writes. To go back to \
             them, run this command with --undo",
            report.listening.join(", ")
        ));
    }
    if report.is_bump_unreliable {
        warn(
            "the default bump needs the time, but this host's clock is wrong or behind the last write, or the revision is too \
             high. Another recovery of this cluster may therefore have the same revisions. If there was one, restart all clients, \
             or run this command with --undo, and then with a correct clock or a --bump-revision that exceeds its revisions",
        );
    }
    if report.was_done {
        warn(
            "the revision is that of the earlier run. If clients have used another recovered member since, run this command with \
             --undo, and then recover again",
        );
    }
}

fn recovered_text(report: &Report) -> String {
    format!(
        "member {:?} is {}recovered as a cluster of one
{}

Next steps:
  1. Keep the old members stopped: disable their services and backup jobs. Recover no other member.
  2. Start this member with its usual flags. The sessions of the old clients end at their next renewal.
  3. Add new members, one at a time, with `etcdctl member add`. Give an old member --initial-cluster-state=existing before you
     empty its directory, or it can found an empty cluster. Then take a backup.
  4. Once you have checked the data, delete {}. It holds the old store, to which --undo goes back,
     and whose history `keelson backup --from-data-dir` can save for a restore.
",
        report.member,
        if report.was_done { "already " } else { "" },
        summary(report),
        report.old_store.display()
    )
}

fn rehearsed_text(report: &Report, target: &Path) -> String {
    format!(
        "rehearsed the recovery of member {:?}, whose directory is unchanged
{}

To try the result, start a member with --data-dir {} and listen URLs of its own. It is an unrelated cluster, which the
old members and their backup location reject. Keep the production clients away from it.
",
        report.member,
        summary(report),
        target.display()
    )
}

fn undone_text(Undone { recovered_store, .. }: &Undone) -> String {
    format!(
        "the recovery is undone: the member has its old store again

Next steps:
  1. Keep any other members of the recovered cluster stopped.
  2. Start this member and the old members with their usual flags.
  3. Restart every client that has used the recovered cluster, since the revision is lower again.
  4. If the recovered cluster was backed up, back up the old one once with `keelson backup --reinstate`.
  5. Once you have checked the data, delete {}. It holds the recovered store.
",
        recovered_store.display()
    )
}

/// The lines that say what the new store has.
fn summary(report: &Report) -> String {
    let Report { last_revision, last_write, highest_revision, revision, .. } = report;
    let mut lines =
        vec![format!("last write: revision {last_revision} {last_write}; any later write is lost")];
    if highest_revision > last_revision {
        let first = last_revision + 1;
        lines.push(format!(
            "left out: revisions {first} to {highest_revision}, which follow a write that no directory has"
        ));
    }
    lines.push(if revision > last_revision {
        format!("new revision: {revision} (compacted, so clients must list again)")
    } else {
        format!(
            "new revision: {revision} (not bumped: restart all clients, or their watches can skip events)"
        )
    });
    if report.sets > 1 {
        lines.push("replica sets: merged into one, so --quota-backend-bytes must cover all keys".to_owned());
    }
    lines.join("\n")
}
