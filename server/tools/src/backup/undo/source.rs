//! The source of a key restore or a diff: a running cluster's history, or backups. Resolves a restore point,
//! such as a time or the moment before a deletion, to the keys at that point.

use std::rc::Rc;

use bytes::Bytes;

use super::deletions::Undo;
use super::history;
use super::past::Past;
use super::selection::{Selection, merged};
use super::view::View;
use crate::backup::{At, BackupError, Catalogue, Result};
use crate::client::{Client, Failover};
use crate::diff::{Change, Counts, compare};
use crate::kube::DEFINITIONS;
use crate::scan::{Scan, Snapshot as _, key_range, prefix_range};

/// A point in the past. A restore changes keys that exist only with [`Point::At`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Point {
    /// A revision, a time, or the newest data.
    At(At),
    /// The newest data, for the keys that are missing now.
    Missing,
    /// For each deleted key and namespace, just before its own deletion; for a Kubernetes object, before it
    /// began to terminate. Covers all deletions from the last one of the given key on. With `None`, it covers the
    /// last deletion of each part of the selection, and under a prefix also those in the five minutes before.
    BeforeDelete(Option<Bytes>),
}

/// The history of a running cluster, or backups.
#[derive(Debug)]
pub struct Source<'a>(Kind<'a>);

#[derive(Debug)]
enum Kind<'a> {
    Cluster(Box<Failover>),
    Backups(&'a Catalogue),
}

impl<'a> Source<'a> {
    /// The revisions that the cluster has not compacted.
    #[must_use]
    pub fn cluster(client: &Client) -> Source<'a> {
        Source(Kind::Cluster(Box::new(Failover::starting_with(client))))
    }

    /// The revisions in any of these backups.
    #[must_use]
    pub fn backups(catalogue: &'a Catalogue) -> Source<'a> {
        Source(Kind::Backups(catalogue))
    }

    /// Reports the selected keys that differ between two points, in key order. Also returns warnings about
    /// the points.
    ///
    /// # Errors
    /// [`BackupError::NotThere`] if the source lacks a point; others if it cannot be read.
    pub(crate) async fn diff(
        &self,
        selection: &Selection,
        (from, to): (&Point, At),
        each: &mut dyn FnMut(&Change),
    ) -> Result<(Counts, Vec<String>)> {
        let mut warnings = Vec::new();
        let after = self.open_at(to, selection).await?;
        let before = if let Point::At(At::Revision(revision)) = from
            && matches!(self.0, Kind::Backups(backups) if backups.chosen_ms.is_none())
            && let Some(view) = after.rewound(*revision)
        {
            past_at(selection, &view, &after).await?
        } else {
            self.open(selection, from, &after, &mut warnings).await?
        };
        let (before, after, mut counts) = (before.keys_only(), after.keys_only(), Counts::default());
        let ranges = merged(before.covered().chain(selection.explicit.iter().cloned()).collect());
        let mut report = |change: &Change| {
            if before.view_of(change.key()).is_some() {
                counts.add(change);
                each(change);
            }
        };
        compare(&before, &after, &ranges, &mut report).await?;
        warnings.extend(before.left.lines());
        Ok((counts, warnings))
    }

    /// Finds the selected keys at `point`. `now` is the cluster that they will be restored into, or the view
    /// that they are compared with.
    pub(super) async fn open<'b>(
        &'b self,
        selection: &Selection,
        point: &Point,
        now: &View<'b>,
        warnings: &mut Vec<String>,
    ) -> Result<Past<'b>> {
        let at = match point {
            Point::At(at) => *at,
            Point::Missing => At::Newest,
            Point::BeforeDelete(first) => {
                let backups = if let Kind::Backups(catalogue) = self.0 { Some(catalogue) } else { None };
                let past = Undo { selection, now, backups, warnings }.find(first.as_ref()).await?;
                return with_custom_objects(past, selection, now).await;
            }
        };
        past_at(selection, &self.open_at(at, selection).await?, now).await
    }

    async fn open_at(&self, at: At, selection: &Selection) -> Result<View<'_>> {
        let readable =
            selection.any_range().ok_or_else(|| BackupError::NotThere("no keys are selected".to_owned()))?;
        let cluster = match &self.0 {
            Kind::Cluster(cluster) => cluster,
            Kind::Backups(catalogue) => {
                let (_, archive, revision) = catalogue.find_moment(at, false, &std::env::temp_dir())?;
                return Ok(View::Backup(Rc::new(archive), revision));
            }
        };
        let revision = match at {
            At::Newest => history::newest(cluster, &readable).await?,
            At::Time(time_ms) => history::revision_at(cluster, time_ms).await?,
            At::Revision(revision @ 1..) => revision,
            At::Revision(_) => {
                return Err(BackupError::NotThere("a revision must be greater than 0".to_owned()));
            }
        };
        Ok(View::live(cluster, revision))
    }
}

/// The selected keys in the view `then`.
async fn past_at<'a>(selection: &Selection, then: &View<'a>, now: &View<'_>) -> Result<Past<'a>> {
    let ranges = selection.ranges(&[then, now]).await?.into_iter().map(|range| (range, then.clone()));
    with_custom_objects(Past { ranges: ranges.collect(), ..Past::default() }, selection, now).await
}

/// Adds the objects of each selected CustomResourceDefinition that has been deleted, since kube-apiserver has
/// deleted them with it.
async fn with_custom_objects<'a>(
    mut past: Past<'a>,
    selection: &Selection,
    now: &View<'_>,
) -> Result<Past<'a>> {
    let of_range = |start: &Bytes| prefix_range(&selection.layout.of_key(start).key(DEFINITIONS, ""));
    let ranges = merged(selection.explicit.iter().map(|range| of_range(&range.start)).collect());
    let (mut definitions, mut added) = (Scan::new(&past, &ranges), Vec::new());
    while let Some(old) = definitions.next().await? {
        let live = now.first(&key_range(&old.key)).await?;
        if live.is_none_or(|live| live.create_revision != old.create_revision)
            && let Some((prefix, view)) =
                selection.layout.defined_prefix(&old.key).zip(past.view_of(&old.key))
        {
            added.push((prefix_range(&prefix), view.clone()));
        }
    }
    past.ranges.extend(added);
    Ok(past)
}
