//! Plans and applies a restore of keys into a running cluster, in two phases: it first reads all changes, and
//! then writes them.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use super::checks::{Losses, check_namespaces, reject_terminating};
use super::comparison::Comparison;
use super::controllers::{Election, lease_key};
use super::encryption::check_keys;
use super::history::newest;
use super::options::{Controllers, Options};
use super::order::arrange;
use super::selection::Selection;
use super::source::{Point, Source};
use super::verify::gone_again;
use super::view::View;
use super::write::{ExpiredKeys, Outcome, Writer};
use crate::backup::{BackupError, Result};
use crate::client::{Client, Failover};
use crate::diff::Change;
use crate::scan::{Snapshot as _, key_range};

/// The time that controllers get to see earlier writes; the store cannot observe their caches. `order` says
/// where it is needed.
const WATCH_DELAY: Duration = Duration::from_secs(1);
/// How long an interrupted restore tries to release the leader lease, which otherwise expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The phase that a restore has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No selected key has been written.
    Preparing,
    /// Some keys may have been written.
    Writing,
    /// All writes are complete.
    Verifying,
}

/// Why a restore failed, and when.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct ApplyError {
    /// The cause.
    pub(crate) error: BackupError,
    /// The phase in which it failed.
    pub(crate) phase: Phase,
}

/// The writes that return a selection to an earlier state.
#[derive(Debug)]
pub struct Plan {
    cluster: Arc<Failover>,
    /// The revision that the values come from; `None` if deleted keys or namespaces each have their own.
    pub(crate) revision: Option<i64>,
    /// Whether the values come from the cluster's own history.
    is_recent: bool,
    selection: Selection,
    options: Options,
    comparison: Comparison,
    /// One warning for each thing that the restore cannot bring back, and for its effect on
    /// kube-controller-manager.
    pub(crate) warnings: Vec<String>,
    /// The reasons why [`Plan::apply`] would fail without writing anything, each with its remedy.
    pub(crate) objections: Vec<String>,
}

impl Plan {
    /// Compares the selection at `point` with the cluster of `client`.
    ///
    /// # Errors
    /// [`BackupError::NotThere`] if the source lacks the point, a part of the selection matches nothing, or a
    /// namespace is terminating or has a new UID; others if a read fails.
    pub async fn read(
        client: &Client,
        source: &Source<'_>,
        selection: &Selection,
        point: &Point,
        options: Options,
    ) -> Result<Plan> {
        let (cluster, mut warnings) = (Arc::new(Failover::starting_with(client)), Vec::new());
        let now = View::live(&cluster, 0);
        reject_terminating(selection, &now).await?;
        let then = source.open(selection, point, &now, &mut warnings).await?;
        let (revision, reverts) = (then.revision(), matches!(point, Point::At(_)));
        check_namespaces(selection, &then, &now).await?;
        for name in selection.namespaces.iter().filter(|_| *point == Point::BeforeDelete(None)) {
            let key = selection.namespace_key(name);
            if let Some(revision) = then.view_of(&key).map(View::revision)
                && now.first(&key_range(&key)).await?.is_some()
            {
                return Err(BackupError::NotThere(format!(
                    "namespace {name} has been restored since its last deletion; to revert all changes since then too, pass --at {revision}"
                )));
            }
        }
        for (range, label) in selection.explicit.iter().zip(&selection.labels) {
            if let Some(revision) = revision
                && then.first(range).await?.is_none()
                && !(reverts && options.deletes_new && now.first(range).await?.is_some())
            {
                return Err(BackupError::NotThere(format!(
                    "there was no {label} at revision {revision}: check the selection, choose another --at, or undo its deletion with \
                     --before-delete"
                )));
            }
        }

        // A revert has only one view. Any other restore writes nothing that `then` does not cover.
        let selected = selection.ranges(&Vec::from_iter(then.views().take(1).chain([&now]))).await?;
        let mut comparison =
            Comparison::read((&then, &now), (selected, reverts), &selection.layout, options).await?;
        let selection = &selection.for_objects_of(comparison.layouts(), &mut warnings);
        let layout = &selection.layout;
        let (uids, steps) = (&comparison.uids(), &comparison.writes);
        let losses = Losses { selection, layout, then: Some(&then), now: &now, uids, steps };
        warnings.extend(losses.find(&mut comparison.values).await?);
        let is_recent = then.views().all(|view| matches!(view, View::Live(_)));
        comparison.left = then.left;
        let (unused_keys, objections) = check_keys(&mut comparison, layout, &now, options, is_recent).await?;
        warnings.extend(unused_keys);
        comparison.writes = arrange(std::mem::take(&mut comparison.writes), layout);
        let selection = selection.clone();
        let mut plan =
            Plan { cluster, revision, is_recent, selection, options, comparison, warnings, objections };
        plan.check_controllers().await?;
        Ok(plan)
    }

    /// Reports what [`Plan::apply`] would write.
    ///
    /// # Errors
    /// [`BackupError`] if a lease or a buffered value cannot be read.
    pub async fn dry_run(
        &mut self,
        expired_keys: ExpiredKeys,
        each: &mut dyn FnMut(&Change),
    ) -> Result<Outcome> {
        let mut writer = Writer::new(&self.cluster, expired_keys, each);
        writer.outcome = self.comparison.outcome();
        for step in &self.comparison.writes {
            let mut change = self.comparison.values.load(step)?;
            if writer.admit(&mut change).await? {
                writer.report(&change);
            }
        }
        Ok(writer.outcome)
    }

    /// Writes the changes, owners first, and calls `each` after a key is written. Skips keys that have
    /// changed since they were read. Then verifies the Kubernetes objects: see [`Outcome::gone`] and
    /// [`Outcome::restart_failure`]. Once `interrupted` completes, stops and releases kube-controller-manager's
    /// leader lease.
    ///
    /// # Errors
    /// [`ApplyError`] if there are objections, the cluster rejects a write or is unavailable for a minute, or
    /// it is interrupted. The reported changes stay.
    pub async fn apply(
        mut self,
        expired_keys: ExpiredKeys,
        each: &mut dyn FnMut(&Change),
        interrupted: impl Future<Output = ()>,
    ) -> std::result::Result<Outcome, ApplyError> {
        let (cluster, phase) = (Arc::clone(&self.cluster), Cell::new(Phase::Preparing));
        let election = Election::new(&cluster, &self.selection.layout);
        let applied = tokio::select! {
            biased;
            () = interrupted => {
                _ = tokio::time::timeout(RELEASE_TIMEOUT, election.release()).await;
                Err(BackupError::NotThere("interrupted".to_owned()))
            }
            applied = Box::pin(self.run(&election, &phase, expired_keys, each)) => applied,
        };
        applied.map_err(|error| ApplyError { error, phase: phase.get() })
    }

    async fn run(
        &mut self,
        election: &Election<'_>,
        phase: &Cell<Phase>,
        expired_keys: ExpiredKeys,
        each: &mut dyn FnMut(&Change),
    ) -> Result<Outcome> {
        if !self.objections.is_empty() {
            return Err(BackupError::NotThere(self.objections.join("; ")));
        }
        let (revives_uids, options) = (self.revives_uids(), self.options);
        let (mut outcome, revision) = match options.controllers {
            Controllers::Restart(timeout) if revives_uids => {
                let previous = election.take().await?;
                let work = async {
                    let warnings = self.refresh().await?;
                    let (outcome, revision) =
                        write(&self.cluster, &mut self.comparison, phase, expired_keys, each).await?;
                    // The new process lists from kube-apiserver's caches.
                    tokio::time::sleep(WATCH_DELAY).await;
                    Ok((Outcome { warnings, ..outcome }, revision))
                };
                let (mut outcome, revision) = election.hold(&previous, work).await?;
                outcome.restart_failure = election.await_successor(&previous, timeout).await?;
                (outcome, revision)
            }
            _ => write(&self.cluster, &mut self.comparison, phase, expired_keys, each).await?,
        };
        if revives_uids && options.controllers != Controllers::Stopped && outcome.restart_failure.is_none() {
            tokio::time::sleep(options.verify_after).await;
        }
        outcome.gone =
            gone_again(&self.comparison, &outcome, &View::live(&self.cluster, 0), revision).await?;
        Ok(outcome)
    }

    fn revives_uids(&self) -> bool {
        self.comparison.writes.iter().any(|step| step.revives_uid())
    }

    /// Adds a warning about what will happen to kube-controller-manager, or an objection if it cannot be
    /// restarted.
    async fn check_controllers(&mut self) -> Result<()> {
        const RISK: &str = "its garbage collector remembers deleted owners, and may delete restored objects at any later time";
        match self.options.controllers {
            _ if !self.revives_uids() => {}
            Controllers::Stopped => {}
            Controllers::Running => self.warnings.push(format!("kube-controller-manager is not restarted: {RISK}")),
            Controllers::Restart(_) => match Election::new(&self.cluster, &self.selection.layout).inspect().await? {
                Ok(wait) => self.warnings.push(format!(
                    "this restarts kube-controller-manager, so that its garbage collector keeps the restored objects. The restore takes \
                     its leader lease, waits {} for it to exit, writes, and releases the lease; its controllers pause in the whole \
                     cluster meanwhile. The objects are verified {} after it is back",
                    humantime::format_duration(wait),
                    humantime::format_duration(self.options.verify_after)
                )),
                Err(reason) => self.objections.push(format!(
                    "cannot restart kube-controller-manager, because {reason}. Without a restart, {RISK}: stop kube-controller-manager \
                     first and pass --controllers-stopped, or accept that with --no-controller-restart"
                )),
            },
        }
        Ok(())
    }

    /// Updates the writes once the controllers have stopped, and checks them again. Returns the new warnings.
    async fn refresh(&mut self) -> Result<Vec<String>> {
        let Plan { cluster, selection, comparison, .. } = self;
        let (selection, now) = (&*selection, &View::live(cluster, 0));
        reject_terminating(selection, now).await?;
        for name in &selection.namespaces {
            let key = selection.namespace_key(name);
            if comparison.writes.iter().any(|step| step.recreates() && *step.change.key() == key)
                && now.first(&key_range(&key)).await?.is_some()
            {
                return Err(BackupError::NotThere(format!(
                    "namespace {name} was created again during the restore"
                )));
            }
        }
        comparison.refresh(now).await?;
        let (layout, lease) = (&selection.layout, lease_key(&selection.layout));
        comparison.writes.retain(|step| *step.change.key() != lease);
        let (mut warnings, objections) =
            check_keys(comparison, layout, now, self.options, self.is_recent).await?;
        if !objections.is_empty() {
            return Err(BackupError::NotThere(objections.join("; ")));
        }
        let (uids, steps) = (&comparison.uids(), &comparison.writes);
        warnings.extend(
            Losses { selection, layout, then: None, now, uids, steps }.find(&mut comparison.values).await?,
        );
        warnings.retain(|warning| !self.warnings.contains(warning));
        comparison.writes = arrange(std::mem::take(&mut comparison.writes), layout);
        Ok(warnings)
    }
}

/// Performs the planned writes. Also returns a revision at which the writes were complete, or 0 if there is
/// no Kubernetes object to verify.
async fn write(
    cluster: &Failover,
    comparison: &mut Comparison,
    phase: &Cell<Phase>,
    expired_keys: ExpiredKeys,
    each: &mut dyn FnMut(&Change),
) -> Result<(Outcome, i64)> {
    phase.set(Phase::Writing);
    let mut writer = Writer::new(cluster, expired_keys, each);
    writer.outcome = comparison.outcome();
    for step in &comparison.writes {
        if step.waits {
            writer.flush().await?;
            tokio::time::sleep(WATCH_DELAY).await;
        }
        let mut change = comparison.values.load(step)?;
        if writer.admit(&mut change).await? {
            writer.push(change).await?;
        }
    }
    writer.flush().await?;
    phase.set(Phase::Verifying);
    let revision = match comparison.writes.iter().find(|step| step.is_lasting_object()) {
        Some(step) => newest(cluster, &key_range(step.change.key())).await?,
        None => 0,
    };
    Ok((writer.outcome, revision))
}
