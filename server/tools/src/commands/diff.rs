//! `keelson diff`: lists the keys that differ between two revisions or times, in a running cluster or in its
//! backups.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{BufWriter, Write as _};
use std::path::PathBuf;

use clap::Parser;
use serde_json::json;

use super::Failure;
use super::flags::{StoreFlags, parse};
use super::identity::IdentityFlags;
use super::moment::Moment;
use super::selection::SelectionFlags;
use crate::backup::At;
use crate::backup::undo::{Point, Selection, Source};
use crate::client::Client;
use crate::diff::{Change, Counts};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::protocol::space::readable;

/// List the keys that differ between two points of a running cluster or its backups: + created, ~ changed, -
/// deleted
#[derive(Debug, Parser)]
#[command(name = "keelson diff", bin_name = "keelson diff")]
struct Flags {
    /// Revisions to compare; B defaults to the current revision
    #[arg(long, value_name = "A..B", value_parser = revisions, conflicts_with_all = ["at", "before_delete"])]
    rev: Option<(i64, i64)>,
    /// Compare this revision or time, as `keelson restore` takes it, with the newest data
    #[arg(long, value_name = "REVISION|TIME", value_parser = super::moment::parse)]
    at: Option<Moment>,
    /// Read the backups in this directory or s3://BUCKET/PREFIX instead of a cluster; B defaults to the
    /// newest backup
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    #[command(flatten)]
    keys: SelectionFlags,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    identity: IdentityFlags,
    #[command(flatten)]
    store: StoreFlags,
}

/// Parses `A..B`, or `A..` with 0 as its end.
fn revisions(text: &str) -> Result<(i64, i64), String> {
    let read = |text: &str| text.parse::<i64>().ok().filter(|revision| *revision > 0);
    let (from, to) = text.split_once("..").ok_or("expected A..B or A.., such as 100..200")?;
    let from = read(from).ok_or("A must be a revision greater than 0")?;
    let to = if to.is_empty() { 0 } else { read(to).ok_or("B must be a revision greater than 0")? };
    if to != 0 && to < from { Err("B must not be less than A".to_owned()) } else { Ok((from, to)) }
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let counts = super::block_on(compare(&flags))??;
    if flags.json {
        return Ok(String::new());
    }
    let Counts { created, changed, deleted } = counts;
    Ok(format!("{created} created, {changed} changed, {deleted} deleted\n"))
}

/// Compares the two points that `flags` select, and prints each changed key as it is found. Returns the
/// numbers of changes.
async fn compare(flags: &Flags) -> Result<Counts, Failure> {
    let selection = flags.keys.selection()?.unwrap_or_else(|| Selection::default().prefix(b""));
    let from = match flags.rev {
        Some((from, _)) => Some(Point::At(At::Revision(from))),
        None => flags.keys.point(flags.at, flags.from.is_some())?.filter(|point| *point != Point::Missing),
    };
    let from = from.ok_or_else(|| Failure::usage("choose a point with --rev, --at or --before-delete"))?;
    let to = flags.rev.filter(|(_, to)| *to > 0).map_or(At::Newest, |(_, to)| At::Revision(to));
    let mut out = BufWriter::new(std::io::stdout().lock());
    let mut written = Ok(());
    let mut each = |change: &Change| {
        let line = if flags.json { as_json(change) } else { for_people(change) };
        if written.is_ok() {
            written = writeln!(out, "{line}");
        }
    };
    let mut backups = flags.from.as_ref().map(|location| flags.identity.open(location)).transpose()?;
    if let Some(made_ms) = flags.at.and_then(|moment| moment.backup_ms) {
        backups = backups.map(|backups| backups.with_backup(made_ms));
    }
    let source = if let Some(backups) = &backups {
        Source::backups(backups)
    } else {
        flags.identity.reject("needs --from")?;
        Source::cluster(&Client::connect(&flags.store.store()).await?)
    };
    let compared = source.diff(&selection, (&from, to), &mut each).await;
    let (counts, warnings) = compared.map_err(|error| Failure::failed(&error))?;
    warnings.iter().for_each(|warning| super::output::warn(warning));
    written.and_then(|()| out.flush()).map_err(|error| Failure::failed(&error))?;
    Ok(counts)
}

/// Formats a change as one line.
pub(super) fn for_people(change: &Change) -> String {
    let (sign, key) = match change {
        Change::Created(after) => ('+', &after.key),
        Change::Changed(_, after) => ('~', &after.key),
        Change::Deleted(before) => ('-', &before.key),
    };
    let mut line = format!("{sign} {}", readable(key.escape_ascii()));
    if let Change::Created(after) | Change::Changed(_, after) = change {
        // Writing to a String cannot fail.
        let _ = write!(line, " @{} version {}", after.mod_revision, after.version);
    }
    line
}

fn as_json(change: &Change) -> String {
    let key = |pair: &KeyValue| pair.key.escape_ascii().to_string();
    let state = |pair: &KeyValue| json!({"mod_revision": pair.mod_revision, "create_revision": pair.create_revision, "version": pair.version, "lease": pair.lease});
    match change {
        Change::Created(after) => json!({"key": key(after), "after": state(after)}),
        Change::Changed(before, after) => {
            json!({"key": key(after), "before": state(before), "after": state(after)})
        }
        Change::Deleted(before) => json!({"key": key(before), "before": state(before)}),
    }
    .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_are_read_or_refused() {
        for (text, want) in [
            ("3..7", Ok((3, 7))),
            ("3..", Ok((3, 0))),
            ("7..3", Err("B must not be less than A")),
            ("..3", Err("A must be a revision greater than 0")),
            ("3..x", Err("B must be a revision greater than 0")),
            ("3", Err("expected A..B or A.., such as 100..200")),
        ] {
            assert_eq!(revisions(text), want.map_err(str::to_owned), "{text}");
        }
    }
}
