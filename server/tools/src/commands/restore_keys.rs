//! Restores selected keys into a running cluster, from backups or from its own history, and prints the
//! changes. `keelson restore` does this if its flags select keys, prefixes or namespaces.

use std::collections::BTreeMap;
use std::time::Duration;

use super::table::table;
use super::waiting::interrupted;
use super::{Failure, diff, output};
use crate::backup::undo::{ApplyError, Controllers, Options, Phase, Plan, Point, Selection, Source};
use crate::backup::{Catalogue, ExpiredKeys};
use crate::client::Client;
use crate::diff::{Change, Counts};
use crate::protocol::space::readable;

#[derive(Debug, clap::Args)]
pub(super) struct WriteFlags {
    /// Print the changes without applying them: + recreated, ~ reverted, - deleted; and their number by
    /// resource
    #[arg(long, requires = "selection")]
    dry_run: bool,
    /// Also delete keys that were created after the point of --at
    #[arg(long, requires_all = ["selection", "at"], conflicts_with = "before_delete")]
    delete_new: bool,
    /// Also restore keys whose lease has expired or been revoked, without that lease. By default they are
    /// skipped and listed
    #[arg(long, requires = "selection")]
    include_expired: bool,
    /// Also make changes that Kubernetes never would, such as overwriting an object with another UID. This
    /// can delete volumes and crash controllers. By default such objects, and live ones that are encrypted at
    /// rest, are skipped and listed
    #[arg(long, requires = "selection")]
    overwrite_objects: bool,
    /// Also restore values whose encryption key no live object of their resource uses. kube-apiserver must
    /// still have that key
    #[arg(long, requires = "selection")]
    allow_unused_encryption_keys: bool,
    /// Confirm that every kube-controller-manager is stopped. By default, a restore that recreates Kubernetes
    /// objects restarts it, by taking its leader lease
    #[arg(long, requires = "selection")]
    controllers_stopped: bool,
    /// Leave kube-controller-manager running, although its garbage collector may delete restored objects at
    /// any later time
    #[arg(long, requires = "selection", conflicts_with = "controllers_stopped")]
    no_controller_restart: bool,
    /// How long to wait for kube-controller-manager to come back
    #[arg(long, value_name = "DURATION", default_value = "6m", value_parser = humantime::parse_duration, requires = "selection")]
    restart_timeout: Duration,
    /// How long controllers run before recreated Kubernetes objects are verified. The command fails if any
    /// has gone again
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = humantime::parse_duration, requires = "selection")]
    verify_after: Duration,
}

impl WriteFlags {
    fn options(&self) -> Options {
        Options {
            deletes_new: self.delete_new,
            overwrites_objects: self.overwrite_objects,
            allows_unused_keys: self.allow_unused_encryption_keys,
            verify_after: self.verify_after,
            controllers: match (self.controllers_stopped, self.no_controller_restart) {
                (true, _) => Controllers::Stopped,
                (_, true) => Controllers::Running,
                _ => Controllers::Restart(self.restart_timeout),
            },
        }
    }
}

/// Restores the selected keys from `backups`, or from the cluster's history if that is `None`.
pub(super) async fn run(
    flags: &WriteFlags,
    client: &Client,
    backups: Option<&Catalogue>,
    (selection, point): (&Selection, &Point),
    has_namespace: bool,
) -> Result<String, Failure> {
    let source = backups.map_or_else(|| Source::cluster(client), Source::backups);
    let plan = Plan::read(client, &source, selection, point, flags.options()).await;
    let mut plan = plan.map_err(|error| Failure::failed(&error))?;
    if !flags.dry_run && !plan.objections.is_empty() {
        return Err(Failure::failed(&format!("nothing was restored: {}", plan.objections.join("\n"))));
    }
    plan.warnings.iter().for_each(|warning| output::warn(warning));
    plan.objections.iter().for_each(|it| output::warn(&format!("the restore would be rejected: {it}")));

    let mut resources = BTreeMap::<_, Counts>::new();
    // A slow reader of stdout must not hold up the renewals of the leader lease.
    let printer = output::Printer::start().map_err(|error| Failure::failed(&error))?;
    let mut each = |change: &Change| {
        resources.entry(selection.resource(change.key())).or_default().add(change);
        printer.print(format!("{}\n", diff::for_people(change)));
    };
    let (expired_keys, action) = if flags.include_expired {
        (ExpiredKeys::Restore, "without its lease, which no longer exists")
    } else {
        (ExpiredKeys::Skip, "skipped, its lease no longer exists (see --include-expired)")
    };
    let revision = plan.revision;
    // `--at` pins a relative time or a namespace's deletion. Any other restore would revert keys with it.
    let is_pinned = matches!(point, Point::At(_)) || has_namespace;
    let with_point = revision.filter(|_| is_pinned).map(|it| format!(" with --at {it}")).unwrap_or_default();
    let outcome = if flags.dry_run {
        plan.dry_run(expired_keys, &mut each).await.map_err(|error| Failure::failed(&error))
    } else {
        let applied = plan.apply(expired_keys, &mut each, interrupted()).await;
        applied.map_err(|error| failure(&error, &with_point))
    };
    printer.finish();
    let outcome = outcome?;
    outcome.warnings.iter().for_each(|warning| output::warn(warning));

    let mut text = if flags.dry_run || has_namespace { summary(resources) } else { String::new() };
    let Counts { created, changed, deleted } = outcome.counts;
    let would = if flags.dry_run { "would be " } else { "" };
    text += &revision.map(|revision| format!("as of revision {revision}: ")).unwrap_or_default();
    text += &format!(
        "{created} {would}recreated, {changed} {would}reverted, {deleted} {would}deleted, {} {would}left deleted\n",
        outcome.left_deleted
    );
    for key in &outcome.kept {
        text += &format!("skipped, it exists, and only --at reverts it: {}\n", readable(key.escape_ascii()));
    }
    for key in outcome.expired {
        text += &format!("{action}: {}\n", readable(key.escape_ascii()));
    }
    for key in outcome.conflicts {
        text += &format!("skipped, modified during the restore: {}\n", readable(key.escape_ascii()));
    }
    for (key, reason) in &outcome.skipped {
        text += &format!("skipped, {reason}: {}\n", readable(key.escape_ascii()));
    }
    if !outcome.skipped.is_empty() {
        text += &format!(
            "{} Kubernetes objects {would}skipped (see --overwrite-objects)\n",
            outcome.skipped.len()
        );
    }
    for key in &outcome.gone {
        text += &format!("deleted again after the restore: {}\n", readable(key.escape_ascii()));
    }
    text.extend(outcome.uncovered.iter().map(|line| format!("{line}\n")));
    let has_missed = outcome.counts == Counts::default()
        && !matches!(point, Point::At(_))
        && (outcome.left_deleted > 0 || !outcome.kept.is_empty());
    let advice = format!("To see what is missing, add --dry-run and repeat the command{with_point}");
    let problem = match (outcome.restart_failure, outcome.gone.len()) {
        (None, 0) if has_missed && !flags.dry_run => "nothing was restored".to_owned(),
        (None, 0) => return Ok(text),
        (Some(failure), _) => format!("the objects are restored, but not verified: {failure}. {advice}"),
        (None, count) => {
            format!(
                "{count} restored objects were deleted again; their owners and Events may say why. {advice}"
            )
        }
    };
    // The command fails anyway, and with the more important message.
    let _ = output::print(&text);
    Err(Failure::failed(&problem))
}

/// Builds the error message of a failed restore: what it has written, and how to continue.
fn failure(error: &ApplyError, with_point: &str) -> Failure {
    let advice = match error.phase {
        Phase::Preparing => "nothing was restored: repeat the command",
        Phase::Writing => "the restore is incomplete: repeat it",
        Phase::Verifying => {
            "all changes were written, but not verified: to see what is missing, add --dry-run and repeat the command"
        }
    };
    Failure::failed(&format!("{error}; {advice}{with_point}"))
}

/// A table of the changes by resource; nothing if no key is a Kubernetes object.
fn summary(resources: BTreeMap<Option<String>, Counts>) -> String {
    if resources.keys().all(Option::is_none) {
        return String::new();
    }
    let rows = resources.into_iter().map(|(resource, Counts { created, changed, deleted })| {
        let name = resource.as_deref().unwrap_or("(other keys)").escape_default().to_string();
        [name, created.to_string(), changed.to_string(), deleted.to_string()]
    });
    table(["RESOURCE", "RECREATED", "REVERTED", "DELETED"], rows)
}
