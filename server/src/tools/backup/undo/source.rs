//! The source of a key restore or a diff: a running cluster's history, or backups. Resolves a restore point,
//! such as a time or the moment before a deletion, to a revision.

use std::rc::Rc;

use bytes::Bytes;
use engine::KeyRange;
use raft::RevisionAt;

use super::history;
use super::selection::Selection;
use super::view::{USE_BACKUPS, View};
use crate::client::{Client, Failover};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::protocol::space::readable;
use crate::tools::backup::catalogue::Relative;
use crate::tools::backup::{At, BackupError, Catalogue, Result};
use crate::tools::diff::{Change, Counts, compare};
use crate::tools::kube::{Layout, Object, is_opaque};
use crate::tools::scan::{Snapshot as _, is_one_key, key_range};

/// A point in the past.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Point {
    /// A revision, a time, or the newest data.
    At(At),
    /// Just before the last deletion of the given key. With `None`, the last deletion of each part of the
    /// selection is found, and the earliest of them applies. For a Kubernetes object, the point is before it
    /// began to terminate.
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
    pub async fn diff(
        &self,
        selection: &Selection,
        (from, to): (&Point, &Point),
        each: &mut dyn FnMut(&Change),
    ) -> Result<(Counts, Vec<String>)> {
        let mut warnings = Vec::new();
        let after = self.open(selection, to, None, &mut warnings).await?.keys_only();
        let before = if let Point::At(At::Revision(revision)) = from
            && matches!(self.0, Kind::Backups(backups) if backups.chosen_ms.is_none())
            && let Some(view) = after.rewound(*revision)
        {
            view
        } else {
            self.open(selection, from, Some(&after), &mut warnings).await?.keys_only()
        };
        let ranges = selection.ranges([&before, &after]).await?;
        Ok((compare(&before, &after, &ranges, each).await?, warnings))
    }

    /// Opens a view of the keys at `point`. `now` is the cluster that they will be restored into, or the view
    /// that they are compared with.
    pub(super) async fn open(
        &self,
        selection: &Selection,
        point: &Point,
        now: Option<&View<'_>>,
        warnings: &mut Vec<String>,
    ) -> Result<View<'_>> {
        let subjects = match point {
            Point::BeforeDelete(Some(key)) => vec![key_range(key)],
            _ => selection.subjects(),
        };
        let first =
            subjects.first().ok_or_else(|| BackupError::NotThere("no keys are selected".to_owned()))?;
        if let Point::At(at) = point {
            return self.open_at(*at, first).await;
        }
        let mut earliest: Option<View<'_>> = None;
        let mut revisions = Vec::new();
        for subject in &subjects {
            let search = Search { subject, layout: &selection.layout };
            let view = match &self.0 {
                Kind::Cluster(cluster) => search.in_cluster(cluster).await?,
                Kind::Backups(catalogue) => search.in_backups(catalogue, now, warnings).await?,
            };
            if !is_one_key(subject) {
                warnings.push(format!(
                    "using the last deletion under \"{}\"; if keys were deleted one by one, name the first with --before-delete=KEY",
                    readable(subject.start.escape_ascii())
                ));
            }
            revisions.push(view.revision());
            earliest = earliest.into_iter().chain([view]).min_by_key(View::revision);
        }
        let earliest = earliest.expect("there is a subject");
        for (subject, revision) in subjects.iter().zip(revisions).filter(|(_, at)| *at > earliest.revision())
        {
            warnings.push(format!(
                "\"{}\" was deleted later than another part of the selection, so its changes after revision {} are missing; to include \
                 them, select it alone with --at {revision}",
                readable(subject.start.escape_ascii()),
                earliest.revision()
            ));
        }
        Ok(earliest)
    }

    async fn open_at(&self, at: At, readable: &KeyRange) -> Result<View<'_>> {
        let cluster = match &self.0 {
            Kind::Cluster(cluster) => cluster,
            Kind::Backups(catalogue) => {
                let (_, archive, revision) = catalogue.find_moment(at, &std::env::temp_dir())?;
                return Ok(View::Backup(Rc::new(archive), revision));
            }
        };
        let revision = match at {
            At::Newest => history::newest(cluster, readable).await?,
            At::Time(time_ms) => history::revision_at(cluster, time_ms).await?,
            At::Revision(revision @ 1..) => revision,
            At::Revision(_) => {
                return Err(BackupError::NotThere("a revision must be greater than 0".to_owned()));
            }
        };
        Ok(View::live(cluster, revision))
    }
}

/// The search for the last revision before a key or a prefix was deleted.
struct Search<'a> {
    subject: &'a KeyRange,
    layout: &'a Layout,
}

impl Search<'_> {
    async fn in_cluster<'a>(&self, cluster: &'a Failover) -> Result<View<'a>> {
        let current = View::live(cluster, 0).first(self.subject).await?;
        let terminating = current.filter(|pair| is_one_key(self.subject) && is_terminating(pair));
        let deletion = match terminating {
            Some(pair) => Some((pair.mod_revision, pair.key)),
            None => history::last_deletion(cluster, self.subject, 1).await?,
        };
        let (mut revision, key) = deletion.ok_or_else(|| {
            self.not_found(&format!("the cluster's history. If it has been compacted, {USE_BACKUPS}"))
        })?;
        loop {
            // Revision 1 is the empty store, so this is never 0.
            let view = View::live(cluster, revision - 1);
            match view.first(&key_range(&key)).await? {
                Some(pair) if !self.is_intact(&pair)? => revision = pair.mod_revision,
                _ => return Ok(view),
            }
        }
    }

    /// Searches the backups of the lineage, newest first, with one lookup for each revision since the deletion.
    async fn in_backups(
        &self,
        catalogue: &Catalogue,
        now: Option<&View<'_>>,
        warnings: &mut Vec<String>,
    ) -> Result<View<'static>> {
        let (newest, name) = (catalogue.newest()?.revision, readable(self.subject.start.escape_ascii()));
        let current = if let Some(now) = now { now.first(self.subject).await? } else { None };
        let mut revision = match current {
            Some(_) if !is_one_key(self.subject) => {
                return Err(BackupError::NotThere(format!(
                    "\"{name}\" still has keys; to search backups, name a deleted one with --before-delete=KEY"
                )));
            }
            Some(pair) if !is_terminating(&pair) => pair.create_revision - 1,
            _ => i64::MAX,
        };
        let mut lineage = catalogue.lineage();
        lineage.retain(|it| !it.standing.is_stale);
        let mut passed_over = catalogue.backups().len() - lineage.len();
        for Relative { backup, standing, until_ms, .. } in lineage.into_iter().rev() {
            if backup.oldest > revision {
                continue;
            }
            let archive = Rc::new(catalogue.fetch_archive(backup, &std::env::temp_dir())?);
            // A replaced cluster may have gone on writing.
            let end = if backup.changed_ms <= until_ms {
                backup.revision
            } else {
                let at = archive.find_time(until_ms, backup.made_ms);
                let RevisionAt::Exactly(end) = at.map_err(|it| BackupError::NotThere(it.to_string()))? else {
                    passed_over += 1;
                    continue;
                };
                end
            };
            let precedes_gap = end < revision;
            revision = revision.min(end);
            while revision >= archive.oldest() {
                let view = View::Backup(Rc::clone(&archive), revision);
                match view.first(self.subject).await? {
                    None => revision -= 1,
                    Some(pair) if !self.is_intact(&pair)? => revision = pair.mod_revision - 1,
                    Some(_) => {
                        if standing.is_abandoned {
                            warnings.push(format!(
                                "\"{name}\" was last seen before a recovery, a restore or a forced new cluster, at {}",
                                backup.restore_point(revision)
                            ));
                        }
                        if precedes_gap && revision == end {
                            warnings.push(format!(
                                "using the backup of {}, the last that has \"{name}\"; changes between it and the deletion are missing",
                                backup.time()
                            ));
                        } else if let Some(View::Live(live)) = now {
                            warnings.extend(self.later_deletion(live.cluster, newest).await);
                        }
                        return Ok(view);
                    }
                }
            }
        }
        Err(self.not_found(&match passed_over {
            0 => "the backups. See `keelson backup --list`".to_owned(),
            count => format!(
                "the backups, of which {count} were not searched, since they are stale or of a cluster that a recovery has \
                 replaced. See `keelson backup --list`, and name such a backup with --at REVISION@BACKUP"
            ),
        }))
    }

    /// A warning if the cluster's history has a deletion after revision `newest`, which the backups cannot
    /// show.
    async fn later_deletion(&self, cluster: &Failover, newest: i64) -> Option<String> {
        let name = readable(self.subject.start.escape_ascii());
        match history::last_deletion(cluster, self.subject, newest + 1).await {
            Ok(deletion) => deletion.map(|(revision, _)| {
                format!("\"{name}\" was last deleted at revision {revision}, after the newest backup; omit --from to undo that deletion")
            }),
            Err(error) => Some(format!("cannot check whether \"{name}\" was deleted again after the newest backup: {error}")),
        }
    }

    /// Whether this version of the key predates its deletion, that is, the object is not terminating yet.
    fn is_intact(&self, pair: &KeyValue) -> Result<bool> {
        if is_opaque(&pair.value) && self.layout.is_namespace(&pair.key) {
            return Err(BackupError::NotThere(format!(
                "{} is encrypted at rest, so the start of its termination is unknown; choose a point with --at (`keelson history` lists \
                 its changes), and stop kube-controller-manager before a restore",
                readable(pair.key.escape_ascii())
            )));
        }
        Ok(!is_terminating(pair))
    }

    fn not_found(&self, place: &str) -> BackupError {
        let flag = if self.layout.is_namespace(&self.subject.start) { " and --etcd-prefix" } else { "" };
        BackupError::NotThere(format!(
            "found no deletion of \"{}\" in {place}. Otherwise check the name{flag}, or choose a point with --at",
            readable(self.subject.start.escape_ascii())
        ))
    }
}

pub(super) fn is_terminating(pair: &KeyValue) -> bool {
    Object::parse(&pair.value).is_some_and(|object| object.is_terminating())
}
