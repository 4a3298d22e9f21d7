//! Restores selected keys into a running cluster, from backups or from its own history, and prints the
//! changes. `keelson restore` does this if its flags select keys, prefixes or namespaces.

use std::collections::BTreeMap;

use server::backup::undo::{Plan, Point, Selection, Source};
use server::backup::{Catalogue, ExpiredKeys};
use server::client::Client;
use server::diff::{Change, Counts};

use super::table::table;
use super::{Failure, diff, output};

#[derive(Debug, clap::Args)]
pub(super) struct WriteFlags {
    /// Print the changes without applying them: + recreated, ~ reverted, - deleted; and their number by resource
    #[arg(long, requires = "selection")]
    dry_run: bool,
    /// Also delete keys that were created after the restore point
    #[arg(long, requires = "selection")]
    delete_new: bool,
    /// Also restore keys whose lease has expired or been revoked, without that lease. By default they are skipped and listed
    #[arg(long, requires = "selection")]
    include_expired: bool,
    /// Confirm that kube-controller-manager is stopped, which --namespace requires if objects are encrypted at rest
    #[arg(long, requires = "selection")]
    controllers_stopped: bool,
}

/// Restores from `backups`, or else from the cluster's history.
pub(super) async fn run(
    flags: &WriteFlags,
    client: &Client,
    backups: Option<&Catalogue>,
    (selection, point): (&Selection, &Point),
    has_namespace: bool,
) -> Result<String, Failure> {
    let source = backups.map_or_else(|| Source::cluster(client), Source::backups);
    let plan = Plan::read(client, &source, selection, point, flags.delete_new).await;
    let mut plan = plan.map_err(|error| Failure::failed(&error))?;
    plan.warnings().iter().for_each(|warning| output::warn(warning));
    if plan.opaque_objects() > 0 && !flags.controllers_stopped {
        let advice = format!(
            "cannot read the owners of objects that are encrypted at rest or in CBOR ({} selected), so the garbage collector may delete \
             restored objects: stop kube-controller-manager first, and pass --controllers-stopped",
            plan.opaque_objects()
        );
        if has_namespace && !flags.dry_run {
            return Err(Failure::failed(&advice));
        }
        output::warn(&advice);
    }

    let mut resources = BTreeMap::<_, Counts>::new();
    let mut each = |change: &Change| {
        resources.entry(selection.resource(change.key())).or_default().add(change);
        // The restore must not stop halfway. If stdout stays unwritable, printing the summary fails the command.
        let _ = output::print(&format!("{}\n", diff::for_people(change)));
    };
    let (expired_keys, action) = if flags.include_expired {
        (ExpiredKeys::Restore, "without its lease, which no longer exists")
    } else {
        (ExpiredKeys::Skip, "skipped, its lease no longer exists (see --include-expired)")
    };
    let revision = plan.revision();
    let outcome = if flags.dry_run {
        plan.dry_run(expired_keys, &mut each).await.map_err(|error| Failure::failed(&error))?
    } else {
        plan.apply(expired_keys, &mut each).await.map_err(|error| {
            Failure::failed(&format!("{error}; the restore is incomplete: repeat it with --at {revision}"))
        })?
    };

    let mut text = if flags.dry_run || has_namespace { summary(resources) } else { String::new() };
    let Counts { created, changed, deleted } = outcome.counts;
    let would = if flags.dry_run { "would be " } else { "" };
    text += &format!(
        "as of revision {revision}: {created} {would}recreated, {changed} {would}reverted, {deleted} {would}deleted\n"
    );
    for key in outcome.expired {
        text += &format!("{action}: {}\n", key.escape_ascii());
    }
    for key in outcome.conflicts {
        text += &format!("skipped, modified during the restore: {}\n", key.escape_ascii());
    }
    Ok(text)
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
