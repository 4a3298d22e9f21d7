//! Plans and applies a restore of keys into a running cluster, in two phases: it first reads all changes, and
//! then writes them.

use std::collections::HashSet;
use std::time::Duration;

use super::changes::{Step, Values};
use super::checks::{Losses, check_namespaces, reject_terminating};
use super::order::arrange;
use super::selection::Selection;
use super::source::{Point, Source};
use super::view::View;
use super::write::{ExpiredKeys, Outcome, Writer};
use crate::client::{Client, Retrying};
use crate::tools::backup::{BackupError, Result};
use crate::tools::diff::Change;
use crate::tools::kube::Object;
use crate::tools::scan::{Scan, Snapshot as _, key_range};

/// The time that controllers get to see earlier writes; the store cannot observe their caches. `order` says where it is needed.
const WATCH_DELAY: Duration = Duration::from_secs(1);

/// The writes that return a selection to an earlier state.
#[derive(Debug)]
pub struct Plan {
    cluster: Retrying,
    revision: i64,
    steps: Vec<Step>,
    values: Values,
    warnings: Vec<String>,
}

impl Plan {
    /// Compares the selection at `point` with the cluster of `client`. With `deletes_new`, keys created since are to be deleted.
    ///
    /// # Errors
    /// [`BackupError::NotThere`] if the source lacks the point, a part of the selection matches nothing, or a namespace is terminating or
    /// has a new UID; others if a read fails.
    pub async fn read(
        client: &Client,
        source: &Source<'_>,
        selection: &Selection,
        point: &Point,
        deletes_new: bool,
    ) -> Result<Plan> {
        let (cluster, mut warnings) = (Retrying::new(client), Vec::new());
        let now = View::live(&cluster, 0);
        reject_terminating(selection, &now).await?;
        let then = source.open(selection, point, Some(&now), &mut warnings).await?;
        let revision = then.revision();
        check_namespaces(selection, &then, &now).await?;
        for name in selection.namespaces.iter().filter(|_| *point == Point::BeforeDelete(None)) {
            if now.first(&key_range(&selection.namespace_key(name))).await?.is_some() {
                return Err(BackupError::NotThere(format!(
                    "namespace {name} has been restored since its last deletion; to revert all changes since then too, pass --at {revision}"
                )));
            }
        }
        for (range, label) in selection.explicit.iter().zip(&selection.labels) {
            if then.first(range).await?.is_none() && !(deletes_new && now.first(range).await?.is_some()) {
                return Err(BackupError::NotThere(format!(
                    "there was no {label} at revision {revision}: check the selection, or choose another --at"
                )));
            }
        }

        let ranges = selection.ranges([&then, &now]).await?;
        let (mut past, mut present) = (Scan::new(&then, &ranges), Scan::new(&now, &ranges));
        let (mut steps, mut values, mut uids) = (Vec::new(), Values::new(), HashSet::new());
        loop {
            let (current, old) = present.join(&mut past).await?;
            uids.extend(old.as_ref().and_then(|old| Object::parse(&old.value)).map(|object| object.uid));
            steps.push(values.store(match (current, old) {
                (None, None) => break,
                (None, Some(old)) => Change::Created(old),
                (Some(current), Some(old)) if current.value != old.value => Change::Changed(current, old),
                (Some(current), None) if deletes_new => Change::Deleted(current),
                _ => continue,
            })?);
        }
        let layout = &selection.layout;
        warnings.extend(Losses { layout, now: &now, uids: &uids, steps: &steps }.find(&mut values).await?);
        Ok(Plan { cluster, revision, steps: arrange(steps, layout), values, warnings })
    }

    /// The revision that the values come from.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// What the restore cannot bring back, a line for each.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The number of objects to write whose owners cannot be read, because they are encrypted at rest or in CBOR.
    #[must_use]
    pub fn opaque_objects(&self) -> usize {
        self.steps.iter().filter(|step| step.is_opaque).count()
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
        for step in &self.steps {
            let mut change = self.values.load(step)?;
            if writer.admit(&mut change).await? {
                writer.report(&change);
            }
        }
        Ok(writer.outcome)
    }

    /// Writes the changes, owners first, and calls `each` after a key is written. Skips keys that have changed since they were read.
    ///
    /// # Errors
    /// [`BackupError`] if the cluster rejects a write, or is unavailable for a minute. The reported changes stay.
    pub async fn apply(
        mut self,
        expired_keys: ExpiredKeys,
        each: &mut dyn FnMut(&Change),
    ) -> Result<Outcome> {
        let mut writer = Writer::new(&self.cluster, expired_keys, each);
        for step in &self.steps {
            if step.waits {
                writer.flush().await?;
                tokio::time::sleep(WATCH_DELAY).await;
            }
            let mut change = self.values.load(step)?;
            if writer.admit(&mut change).await? {
                writer.push(change).await?;
            }
        }
        writer.flush().await?;
        Ok(writer.outcome)
    }
}
