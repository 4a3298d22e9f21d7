//! Merges the histories of all replica sets into one, in revision order. It buffers one page per set.
//!
//! A set knows only its own changes of a key. To find out whether a change is the key's newest, the reader
//! therefore queries the sets to which the key has moved since the compaction revision.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::{KeyRange, Revision};
use futures_util::future::{join_all, try_join_all};
use sorted::DynSort as _;
use tokio::time::{Instant, sleep, timeout_at};

use super::Histories;
use super::protocol::{LOOKUP_KEYS_MAX, Opening, Position, SentChange, Span, Step, Stepped};
use super::source::Source;
use crate::admission::Pacer;
use crate::read::{PastChange, RowSize};
use crate::state::Sets;
use crate::types::request::KeyValue;
use crate::types::sets::SetId;
use crate::types::{Boxed, Error, Result, boxed};

/// Changes in the order of their revisions, each with its replica set.
type Changes = Vec<(SetId, SentChange)>;

/// Pause before retrying a replica set whose member has reached its limit of history sessions.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// The merged history of all replica sets.
pub(in crate::read) struct Merged {
    /// The history's last revision.
    pub(in crate::read) revision: i64,
    /// The newest revision when the history was opened.
    pub(in crate::read) newest: i64,
    /// The compaction revision; -1 if there was none.
    pub(in crate::read) compacted: i64,
    pub(in crate::read) has_keys: bool,
    streams: Vec<Stream>,
    /// The main revision and sub-revision of the last merged change.
    position: Option<Position>,
}

/// One replica set's stream of changes, as an input of the merge.
struct Stream {
    set: SetId,
    source: Source,
    /// The keys that have moved to this set within the history: ascending, without overlap.
    gained: Vec<KeyRange>,
    page: VecDeque<SentChange>,
    /// The main revision and sub-revision of the last fetched change.
    after: Option<Position>,
    is_last: bool,
}

impl Merged {
    /// Opens the history up to `revision`; 0 is the newest.
    ///
    /// # Errors
    /// [`Error::FutureRevision`], [`Error::Compacted`]; [`Error::TooManyRequests`] if a holder frees no
    /// session in time; [`Error::Timeout`] if the sets do not come to one compaction revision; as
    /// [`Source::open`].
    pub(in crate::read) async fn open(
        histories: &Arc<Histories>,
        pacer: &Pacer,
        revision: i64,
    ) -> Result<Merged> {
        let applied = &histories.remote.applied;
        let deadline = Instant::now() + histories.remote.patience;
        loop {
            let (newest, compacted, sets) = applied.sets_view();
            let span =
                Span { revision: if revision == 0 { newest } else { revision }, compacted: compacted.max(0) };
            if span.revision > newest {
                return Err(Error::FutureRevision);
            }
            if span.revision < compacted {
                return Err(Error::Compacted);
            }
            let mut merged = Merged {
                revision: span.revision,
                newest,
                compacted,
                has_keys: false,
                streams: Vec::new(),
                position: None,
            };
            let (mut later_compaction, mut is_full) = (None, false);
            // All are awaited even if one fails, so that every session is closed.
            let opened = join_all(sets.ids().map(|set| Source::open(histories, pacer, set, span))).await;
            for (set, opened) in sets.ids().zip(opened) {
                let (opening, source) = opened?;
                match opening {
                    Opening::Open { has_keys } => merged.has_keys |= has_keys,
                    Opening::Compacted(at) => later_compaction = later_compaction.max(Some(at)),
                    Opening::Full => is_full = true,
                }
                merged
                    .streams
                    .extend(source.map(|source| Stream::new(set, source, gained(&sets, set, span.revision))));
            }
            if is_full {
                // Readers that kept their other sessions meanwhile could block each other.
                drop(merged);
                timeout_at(deadline, sleep(FULL_PAUSE)).await.map_err(|_| Error::TooManyRequests)?;
                continue;
            }
            let Some(later_compaction) = later_compaction else { return Ok(merged) };
            drop(merged);
            if Instant::now() >= deadline {
                return Err(Error::Timeout);
            }
            timeout_at(deadline, applied.until_compacted(later_compaction))
                .await
                .map_err(|_| Error::Timeout)?;
        }
    }

    /// Calls `each` with the revision, deletion flag and sizes of every change, without fetching values, and
    /// then rewinds.
    pub(in crate::read) async fn measure(
        &mut self,
        mut each: impl FnMut(Revision, bool, &RowSize),
    ) -> Result<()> {
        while let Some(changes) = self.merge(false).await? {
            for (_, SentChange { row, is_deleted, .. }) in changes {
                let (key, (main, sub)) = (row.key.len(), row.modified);
                let size = RowSize {
                    key,
                    value: row.value_bytes as usize,
                    create_revision: row.create,
                    mod_revision: main,
                    version: row.version,
                    lease: row.lease,
                };
                let alone = RowSize { key, ..RowSize::default() };
                each(Revision { main, sub }, is_deleted, if is_deleted { &alone } else { &size });
            }
        }
        self.position = None;
        for stream in &mut self.streams {
            (stream.after, stream.is_last) = (None, false);
        }
        Ok(())
    }

    /// The next changes of all sets, oldest first; `None` at the end.
    pub(in crate::read) fn next(&mut self) -> Boxed<'_, Result<Option<Vec<PastChange>>>> {
        boxed(async move {
            let Some(mut changes) = self.merge(true).await? else { return Ok(None) };
            let superseded =
                try_join_all(self.streams.iter_mut().map(|stream| stream.superseded(&changes))).await?;
            for at in superseded.into_iter().flatten() {
                changes[at].1.is_newest = false;
            }
            Ok(Some(changes.into_iter().map(|(_, change)| past_change(change)).collect()))
        })
    }

    /// Merges the sets' pages in revision order until one set needs its next page. Returns each change with
    /// its set; `None` at the end of the history.
    fn merge(&mut self, has_values: bool) -> Boxed<'_, Result<Option<Changes>>> {
        boxed(async move {
            try_join_all(self.streams.iter_mut().map(|stream| stream.fetch(has_values))).await?;
            let mut changes = Vec::new();
            loop {
                let waiting = self.streams.iter_mut().filter(|stream| !stream.page.is_empty());
                let Some(stream) = waiting.min_by_key(|stream| stream.page[0].row.modified) else { break };
                let change = stream.page.pop_front().expect("its page is not empty");
                let (main, sub) = change.row.modified;
                if self.position.replace((main, sub)) >= Some((main, sub)) {
                    let set = stream.set;
                    return Err(Error::Storage(format!(
                        "replica set {set} and another one both have change {sub} of revision {main}"
                    )));
                }
                changes.push((stream.set, change));
                if stream.page.is_empty() && !stream.is_last {
                    break;
                }
            }
            Ok((!changes.is_empty()).then_some(changes))
        })
    }
}

impl Stream {
    fn new(set: SetId, source: Source, gained: Vec<KeyRange>) -> Stream {
        Stream { set, source, gained, page: VecDeque::new(), after: None, is_last: false }
    }

    /// Fetches the set's next page if the current one is empty. Afterwards it is empty only if no change is
    /// left.
    async fn fetch(&mut self, has_values: bool) -> Result<()> {
        while self.page.is_empty() && !self.is_last {
            let Stepped::Page { changes, is_last } =
                self.source.step(&Step::Page { after: self.after, has_values }).await?
            else {
                return Err(self.unexpected());
            };
            self.after = changes.last().map(|change| change.row.modified).or(self.after);
            (self.page, self.is_last) = (changes.into(), is_last);
        }
        Ok(())
    }

    /// The indexes of the `changes` that are their key's newest in another set, but are superseded by a later
    /// change in this stream's set.
    async fn superseded(&mut self, changes: &[(SetId, SentChange)]) -> Result<Vec<usize>> {
        let is_doubtful = |at: &usize| {
            let (set, change) = &changes[*at];
            change.is_newest && *set != self.set && contains(&self.gained, &change.row.key)
        };
        let doubtful: Vec<usize> = (0..changes.len()).filter(is_doubtful).collect();
        let mut superseded = Vec::new();
        for asked in doubtful.chunks(LOOKUP_KEYS_MAX) {
            let keys = asked.iter().map(|at| changes[*at].1.row.key.clone()).collect();
            let last = match self.source.step(&Step::LastChanges(keys)).await? {
                Stepped::LastChanges(last) if last.len() == asked.len() => last,
                _ => return Err(self.unexpected()),
            };
            let later =
                asked.iter().zip(last).filter(|(at, last)| *last > Some(changes[**at].1.row.modified));
            superseded.extend(later.map(|(at, _)| *at));
        }
        Ok(superseded)
    }

    fn unexpected(&self) -> Error {
        Error::Malformed(format!(
            "unexpected response from replica set {} to a read of its history",
            self.set
        ))
    }
}

/// The key ranges that moved to `set` before `revision`, sorted and without overlap.
fn gained(sets: &Sets, set: SetId, revision: i64) -> Vec<KeyRange> {
    let moves = sets.moved.iter().filter(|moved| moved.to == set && moved.revision < revision);
    union(moves.map(|moved| moved.keys.clone()).collect())
}

fn union(mut intervals: Vec<KeyRange>) -> Vec<KeyRange> {
    intervals.dyn_sort_by(|a, b| a.start.cmp(&b.start));
    intervals.dedup_by(|next, last| {
        let touches = last.end.as_ref().is_none_or(|end| next.start <= *end);
        if touches {
            last.end = last.end.take().zip(next.end.take()).map(|(last, next)| last.max(next));
        }
        touches
    });
    intervals
}

fn contains(union: &[KeyRange], key: &Bytes) -> bool {
    union[..union.partition_point(|keys| keys.start <= *key)].last().is_some_and(|keys| keys.contains(key))
}

fn past_change(SentChange { row, is_deleted, is_newest }: SentChange) -> PastChange {
    let (main, sub) = row.modified;
    let pair = if is_deleted { KeyValue { key: row.key, ..KeyValue::default() } } else { row.into() };
    PastChange { revision: Revision { main, sub }, pair, deleted: is_deleted, newest: is_newest }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_union_has_the_keys_of_its_intervals() {
        let intervals = [
            ("m".."n").into(),
            ("b".."f").into(),
            ("x".."y").into(),
            ("c".."d").into(),
            ("f".."g").into(),
            ("w"..).into(),
        ];
        let joined = union(intervals.to_vec());
        assert_eq!(joined, [("b".."g").into(), ("m".."n").into(), KeyRange::from("w"..)]);
        for key in (b'a'..=b'z').map(|letter| Bytes::from(vec![letter])) {
            assert_eq!(contains(&joined, &key), intervals.iter().any(|keys| keys.contains(&key)), "{key:?}");
        }
    }
}
