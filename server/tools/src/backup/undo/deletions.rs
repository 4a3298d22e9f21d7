//! Finds the deletions that an undo takes back, and the last value of each deleted key.
//!
//! History is searched from the newest *span* to the oldest: first the cluster's uncompacted revisions, then
//! each backup of the lineage. A key that exists at the end of a backup but not now was deleted after that
//! backup, even if no span has the deletion; it counts as deleted when the backup was made.
//!
//! The store does not know which deletions were an accident. The undo of a prefix takes its last deletion and
//! those in the [`WINDOW`] before it, unless the user names the first.
//!
//! INVARIANTS
//! * Only a key's last deletion counts.
//! * The window stays within one history. A key that a restore has rolled back was not deleted.
//! * A deletion counts even if its key exists again. So a repeated undo does not reach further back.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use futures_util::{StreamExt as _, stream};
use raft::{Deletion, RevisionAt};

use super::history;
use super::past::Past;
use super::selection::Selection;
use super::view::{Lookup, READS_MAX, USE_BACKUPS, View};
use crate::backup::catalogue::Relative;
use crate::backup::{BackupError, Catalogue, Result};
use crate::kube::{Layout, Object, is_opaque};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::protocol::space::readable;
use crate::scan::{Scan, Snapshot as _, is_one_key, key_range, prefix_range};

/// How long before the last deletion under a prefix another one is undone with it.
const WINDOW: Duration = Duration::from_secs(5 * 60);

/// The inputs of an undo.
pub(super) struct Undo<'a, 'b> {
    pub(super) selection: &'b Selection,
    /// The present keys. If it is a view of a cluster, that cluster's history is searched.
    pub(super) now: &'b View<'a>,
    pub(super) backups: Option<&'b Catalogue>,
    pub(super) warnings: &'b mut Vec<String>,
}

/// A run of revisions that one store has.
struct Span<'a, 'b> {
    /// 0 for the cluster; higher for older backups.
    age: usize,
    /// The keys at the span's last revision.
    end: View<'a>,
    /// The oldest revision that can be read.
    oldest: i64,
    backup: Option<Relative<'b>>,
    /// Whether revisions may be missing between this span and the next newer one.
    precedes_gap: bool,
}

/// Where the deletions to undo begin.
#[derive(Clone, Copy)]
enum Start {
    /// At a time, in Unix milliseconds.
    Time(u64),
    /// After a revision in the span of that age.
    After { age: usize, revision: i64 },
}

/// The search for the deleted keys of one prefix, or for one key.
struct Search<'a> {
    range: KeyRange,
    /// `None` until the last deletion is found.
    start: Option<Start>,
    /// The replaced history that has the last deletion; `None` for the current one.
    history: Option<usize>,
    /// The keys whose last deletion has been seen.
    seen: BTreeSet<Bytes>,
    /// The keys to restore, each with a view of its last value and the age of that view's span.
    found: BTreeMap<Bytes, (usize, View<'a>)>,
    /// The keys to restore whose last value only an older span can have, each with the revision of its deletion.
    pending: BTreeMap<Bytes, i64>,
    /// The keys that were deleted before `start`, newest first.
    earlier: Vec<Bytes>,
    /// Deletions up to this revision have not been searched for; 0 if all have.
    unsearched_revision: i64,
    is_done: bool,
}

impl<'a> Undo<'a, '_> {
    /// Finds the selection's last deletions, or all of them from that of the key `first` on.
    pub(super) async fn find(mut self, first: Option<&Bytes>) -> Result<Past<'a>> {
        let (selection, mut past) = (self.selection, Past::default());
        let (mut ranges, mut start) = (selection.explicit.clone(), None);
        if let Some(key) = first {
            let (age, view) = &self.run(vec![key_range(key)], None).await?[0].found[key];
            start = Some(Start::After { age: *age, revision: view.revision() });
            if !selection.namespaces.is_empty() {
                ranges.push(prefix_range(selection.layout.root.as_bytes()));
            }
        } else {
            for name in &selection.namespaces {
                let key = selection.namespace_key(name);
                let (_, view) = &self.run(vec![key_range(&key)], None).await?[0].found[&key];
                let ranges = selection.namespace_ranges(name, &[view, self.now]).await?;
                past.ranges.extend(ranges.into_iter().map(|range| (range, view.clone())));
            }
        }
        let searches = self.run(ranges, start).await?;
        for search in &searches {
            past.keys.extend(search.found.iter().map(|(key, (_, view))| (key.clone(), view.clone())));
        }
        let (now, mut listed) = (self.now.clone().keys_only(), BTreeSet::new());
        for Search { range, pending, earlier, unsearched_revision, .. } in searches {
            if is_one_key(&range) {
                continue;
            }
            let (mut present, mut missing) = (Lookup::new(&now, &[range]), BTreeSet::new());
            for key in pending.keys().chain(&earlier).collect::<BTreeSet<_>>() {
                if past.view_of(key).is_none() && present.get(key).await?.is_none() {
                    missing.insert(key.clone());
                }
            }
            let mut is_left = |key: &Bytes| missing.contains(key) && listed.insert(key.clone());
            past.left.compacted.extend(pending.into_keys().filter(&mut is_left));
            past.left.earlier.extend(earlier.into_iter().filter(&mut is_left));
            past.left.unsearched_revision = past.left.unsearched_revision.max(unsearched_revision);
        }
        Ok(past)
    }

    /// Searches each of `ranges`, in one pass over the spans. Fails unless each has a key to restore.
    async fn run(&mut self, ranges: Vec<KeyRange>, start: Option<Start>) -> Result<Vec<Search<'a>>> {
        let mut searches: Vec<_> = ranges.into_iter().map(|range| Search::new(range, start)).collect();
        if let View::Live(live) = self.now {
            for search in &mut searches {
                let end = history::newest(live.cluster, &search.range).await?;
                let (deletions, oldest) = history::deletions(live.cluster, &search.range, end).await?;
                let end = View::live(live.cluster, end);
                let span = Span { age: 0, end, oldest, backup: None, precedes_gap: false };
                self.advance(search, &span, deletions).await?;
            }
        }
        let passed_over = match self.backups {
            Some(catalogue) => self.search_backups(catalogue, &mut searches).await?,
            None => 0,
        };
        match searches.iter().find(|search| search.found.is_empty()) {
            Some(search) => Err(self.not_found(search, passed_over)),
            None => Ok(searches),
        }
    }

    /// Continues `searches` in the backups of the lineage. Returns how many backups cannot be searched.
    async fn search_backups(&mut self, catalogue: &Catalogue, searches: &mut [Search<'a>]) -> Result<usize> {
        let unreadable = |error: raft::Error| BackupError::NotThere(error.to_string());
        catalogue.newest()?;
        let mut lineage = catalogue.lineage();
        lineage.retain(|it| !it.standing.is_stale);
        // The oldest revision of the backups that have been searched.
        let (mut searched, mut passed_over) = (i64::MAX, catalogue.backups().len() - lineage.len());
        for (age, relative) in (1..).zip(lineage.into_iter().rev()) {
            let Relative { backup, until_ms, .. } = relative;
            if backup.oldest >= searched || searches.iter().all(|search| search.is_done) {
                continue;
            }
            let archive = Rc::new(catalogue.fetch_archive(backup, &std::env::temp_dir())?);
            // A replaced cluster may have gone on writing.
            let end = if backup.changed_ms <= until_ms {
                backup.revision
            } else if let RevisionAt::Exactly(end) =
                archive.find_time(until_ms, backup.end_ms()).map_err(unreadable)?
            {
                end
            } else {
                passed_over += 1;
                continue;
            };
            let (end, precedes_gap) = (end.min(searched), end + 1 < searched);
            if end < archive.oldest() {
                continue;
            }
            searched = archive.oldest();
            let view = View::Backup(Rc::clone(&archive), end);
            let span = Span { age, end: view, oldest: searched, backup: Some(relative), precedes_gap };
            for search in searches.iter_mut().filter(|search| !search.is_done) {
                let deletions = archive.deletions(&search.range, end).map_err(unreadable)?;
                self.advance(search, &span, deletions).await?;
            }
        }
        Ok(passed_over)
    }

    /// Continues `search` in `span`, which has these `deletions`, oldest first.
    async fn advance(
        &mut self,
        search: &mut Search<'a>,
        span: &Span<'a, '_>,
        mut deletions: Vec<Deletion>,
    ) -> Result<()> {
        let (selection, end, is_key) = (self.selection, span.end.revision(), is_one_key(&search.range));
        if span.backup.is_some() || is_key {
            deletions.extend(span.deleted_later(&search.range, self.now).await?);
        }
        let history = span.backup.filter(|it| it.standing.is_abandoned).map(|it| it.standing.history);
        if search.start.is_none() {
            search.history = history;
        }
        let is_other_history = matches!(search.start, Some(Start::Time(_))) && history != search.history;
        let (mut wanted, mut unseen, mut is_outdated) = (Vec::new(), Vec::new(), false);
        for deletion in deletions.into_iter().rev().filter(|it| is_key || selection.contains(&it.key)) {
            if let Some(last) = search.pending.remove(&deletion.key) {
                is_outdated |= deletion.revision <= end && deletion.revision != last;
                wanted.push(deletion);
            } else if !is_other_history && search.seen.insert(deletion.key.clone()) {
                unseen.push(deletion);
            }
        }
        let earlier = unseen.split_off(search.count_wanted(span, &unseen).await?);
        search.earlier.extend(earlier.into_iter().map(|deletion| deletion.key));
        wanted.extend(unseen);

        let reads = wanted.into_iter().map(|deletion| async move {
            let view = span.last_value(&deletion, &selection.layout).await;
            (deletion, view)
        });
        let (mut reads, mut newest) = (stream::iter(reads).buffered(READS_MAX), None);
        while let Some((Deletion { key, revision, .. }, view)) = reads.next().await {
            if let Some(view) = view? {
                newest = newest.max(Some(view.revision()));
                search.found.insert(key, (span.age, view));
            } else {
                search.pending.insert(key, revision);
            }
        }
        if let Some((Relative { backup, standing, .. }, revision)) = span.backup.zip(newest) {
            let name = readable(search.range.start.escape_ascii());
            if standing.is_abandoned {
                self.warnings.push(format!(
                    "\"{name}\" was last seen before a recovery, a restore or a forced new cluster, at {}",
                    backup.restore_point(revision)
                ));
            }
            if is_outdated || span.precedes_gap && revision == end {
                self.warnings.push(format!(
                    "using the backup of {} for \"{name}\"; changes between it and the deletion are missing",
                    backup.time()
                ));
            }
        }

        let is_past_start = match search.start {
            None => false,
            Some(Start::After { age, .. }) => span.age >= age,
            Some(Start::Time(start_ms)) => {
                is_other_history || !search.earlier.is_empty() || span.end_ms() < start_ms
            }
        };
        search.is_done = is_past_start && search.pending.is_empty();
        search.unsearched_revision = if span.oldest > 1 { span.oldest } else { 0 };
        Ok(())
    }

    fn not_found(&self, search: &Search<'_>, passed_over: usize) -> BackupError {
        let name = readable(search.range.start.escape_ascii());
        let remedy = match (self.backups, passed_over) {
            (None, _) => format!("the cluster's history. If it has been compacted, {USE_BACKUPS}"),
            (Some(_), 0) => "the backups. See `keelson backup --list`".to_owned(),
            (Some(_), count) => format!(
                "the backups, of which {count} were not searched, since they are stale or of a cluster that a recovery has \
                 replaced. See `keelson backup --list`, and name such a backup with --at REVISION@BACKUP"
            ),
        };
        let flag =
            if self.selection.layout.is_namespace(&search.range.start) { " and --etcd-prefix" } else { "" };
        BackupError::NotThere(if !search.pending.is_empty() {
            format!("found a deletion of \"{name}\", but not what preceded it, in {remedy}")
        } else if !search.earlier.is_empty() {
            format!("\"{name}\" was last deleted before the key of --before-delete=KEY; name an earlier one")
        } else {
            format!(
                "found no deletion of \"{name}\" in {remedy}. Otherwise check the name{flag}, or choose a point with --at"
            )
        })
    }
}

impl<'a> Search<'a> {
    fn new(range: KeyRange, start: Option<Start>) -> Search<'a> {
        Search {
            range,
            start,
            history: None,
            seen: BTreeSet::new(),
            found: BTreeMap::new(),
            pending: BTreeMap::new(),
            earlier: Vec::new(),
            unsearched_revision: 0,
            is_done: false,
        }
    }

    /// How many of `deletions`, which are newest first, are to be undone. Sets `start` if it is still unknown.
    async fn count_wanted(&mut self, span: &Span<'_, '_>, deletions: &[Deletion]) -> Result<usize> {
        let Some((last, first)) = deletions.first().zip(deletions.last()) else { return Ok(0) };
        let start = match self.start {
            Some(start) => start,
            None => {
                let time_ms = if is_one_key(&self.range) { 0 } else { span.time_ms(last).await.unwrap_or(0) };
                if time_ms > 0 {
                    Start::Time(time_ms.saturating_sub(WINDOW.as_secs() * 1000))
                } else if first.revision == last.revision {
                    Start::After { age: span.age, revision: last.revision - 1 }
                } else {
                    return Err(BackupError::NotThere(format!(
                        "keys were deleted at several revisions, from \"{}\" to \"{}\", whose times are unknown or need the role root; \
                         name the first deletion to undo with --before-delete=KEY",
                        readable(first.key.escape_ascii()),
                        readable(last.key.escape_ascii())
                    )));
                }
            }
        };
        match *self.start.insert(start) {
            Start::After { age, revision } => {
                Ok(deletions
                    .partition_point(|it| span.age < age || span.age == age && it.revision > revision))
            }
            Start::Time(start_ms) => {
                let (mut low, mut high) = (0, deletions.len());
                while low < high {
                    let middle = low.midpoint(high);
                    if span.time_ms(&deletions[middle]).await? >= start_ms {
                        low = middle + 1;
                    } else {
                        high = middle;
                    }
                }
                Ok(low)
            }
        }
    }
}

impl<'a> Span<'a, '_> {
    /// When the span ends, in Unix milliseconds.
    fn end_ms(&self) -> u64 {
        self.backup.map_or(u64::MAX, |it| it.backup.end_ms().min(it.until_ms))
    }

    /// When a deletion of this span took place, in Unix milliseconds; 0 if that is unknown.
    async fn time_ms(&self, deletion: &Deletion) -> Result<u64> {
        match &self.end {
            View::Live(live) => history::time_of_change(live.cluster, &deletion.key, deletion.revision).await,
            View::Backup(..) => Ok(deletion.time_ms),
        }
    }

    /// The keys of `range` that exist at the end of the span, and have been deleted by `now`. For a range of one
    /// key, an object that has begun to terminate counts as deleted.
    async fn deleted_later(&self, range: &KeyRange, now: &View<'_>) -> Result<Vec<Deletion>> {
        let now = if is_one_key(range) { now.clone() } else { now.clone().keys_only() };
        let ranges = std::slice::from_ref(range);
        let (mut past, mut present) = (Scan::new(&self.end, ranges), Lookup::new(&now, ranges));
        let mut deletions = Vec::new();
        while let Some(old) = past.next().await? {
            if present.get(&old.key).await?.is_none_or(|new| {
                new.create_revision != old.create_revision || is_one_key(range) && is_terminating(&new)
            }) {
                let (key, revision) = (Bytes::copy_from_slice(&old.key), self.end.revision() + 1);
                deletions.push(Deletion { key, revision, time_ms: self.end_ms() });
            }
        }
        Ok(deletions)
    }

    /// The keys just before `deletion`, or before its Kubernetes object began to terminate. `None` if that is
    /// before the span.
    async fn last_value(&self, deletion: &Deletion, layout: &Layout) -> Result<Option<View<'a>>> {
        let (key, mut revision, mut terminating) = (&deletion.key, deletion.revision - 1, None);
        while revision >= self.oldest {
            let view = self.end.at(revision);
            let Some(pair) = view.first(&key_range(key)).await? else { return Ok(terminating) };
            // What these contain is deleted while they terminate.
            if is_opaque(&pair.value) && (layout.is_namespace(key) || layout.defined_prefix(key).is_some()) {
                return Err(BackupError::NotThere(format!(
                    "{} is encrypted at rest, so the start of its termination is unknown; choose a point with --at (`keelson history` lists \
                     its changes), and stop kube-controller-manager before a restore",
                    readable(key.escape_ascii())
                )));
            }
            if !is_terminating(&pair) {
                return Ok(Some(view));
            }
            (revision, terminating) = (pair.mod_revision - 1, Some(view));
        }
        Ok(None)
    }
}

pub(super) fn is_terminating(pair: &KeyValue) -> bool {
    Object::parse(&pair.value).is_some_and(|object| object.is_terminating())
}
