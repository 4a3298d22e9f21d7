//! A watch stream with two watchers. Each is a cursor at the gateway; its sources are stateless requests to
//! the holders.
//!
//! PROMISES
//! * A watcher gets the single store's events, in order and in whole revisions, and ends only if its cursor
//!   is compacted.
//! * At a progress notification every watcher has all events up to its revision, and none above.

use super::cluster::Cluster;
use super::entry::{Change, REPLICAS, SETS, SetId};
use super::index::Position;
use super::remote::Rejection;
use super::{Bug, Event};
use crate::entry::{Index, Key, MemberId, Revision};
use crate::request::Row;
use crate::set::Set;

#[derive(Clone, Copy, Debug)]
struct KeyEvent {
    revision: Revision,
    /// The event's index among all changes of its revision.
    sub: usize,
    key: Key,
    row: Option<Row>,
    /// The key's previous row; the outer `None` if that is compacted.
    previous: Option<Option<Row>>,
}

#[derive(Debug, Default)]
struct Watcher {
    keys: Set,
    /// The next revision to send.
    cursor: Revision,
    /// For each set, the revision up to which it has responded, and its events that are not sent yet.
    sources: [(Revision, Vec<KeyEvent>); SETS],
    /// The sets that the watcher sends requests to, until it chooses again.
    chosen: Set,
    /// The client has all events below this revision.
    received: Revision,
}

#[derive(Clone, Copy, Debug)]
enum Progress {
    /// The gateway waits for this read index.
    Confirming(Index),
    Due(Revision),
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) gateway: MemberId,
    watchers: [Watcher; 2],
    /// The highest revision of an event sent.
    sent: Revision,
    progress: Option<Progress>,
}

impl Stream {
    /// Resumes the watchers at a gateway, from what the client has.
    pub(super) fn resume(&mut self, gateway: MemberId) {
        (self.gateway, self.progress) = (gateway, None);
        for watcher in &mut self.watchers {
            *watcher = Watcher::new(watcher.keys, watcher.received);
        }
    }

    pub(super) fn request_progress(&mut self, confirmed: Index) {
        self.progress.get_or_insert(Progress::Confirming(confirmed));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.progress.is_none()
    }

    /// Advances one of the watchers, or reconnects if the gateway is down.
    pub(super) fn step(&mut self, cluster: &mut Cluster) {
        if cluster.is_up(self.gateway) {
            self.notify_progress(cluster);
            let Stream { gateway, watchers, sent, progress } = self;
            let watcher = &mut watchers[cluster.probe.rng.usize(..2)];
            let limit = match *progress {
                Some(Progress::Due(revision)) if !cluster.probe.has(Bug::EventAboveProgress) => revision,
                _ => Revision::MAX,
            };
            if watcher.keys.is_empty() {
                let start = (cluster.checker.state.revision + 1).saturating_sub(cluster.probe.rng.u32(..4));
                *watcher = Watcher::new(cluster.some_keys(), start.max(2));
            } else if watcher.advance(cluster, *gateway, limit, sent).is_err() {
                cluster.probe.count(Event::WatchCompacted);
                let (cursor, compacted) = (watcher.cursor, cluster.checker.state.compacted);
                cluster.probe.require(cursor < compacted, format_args!("watches: {cursor} is not compacted"));
                *watcher = Watcher::default();
            }
        } else if let Some(gateway) = cluster.any_member() {
            self.resume(gateway);
        }
    }

    fn notify_progress(&mut self, cluster: &mut Cluster) {
        let state = &cluster.members[self.gateway].store.state;
        match self.progress {
            Some(Progress::Confirming(index)) if state.index >= index && cluster.probe.chance(20) => {
                let confirmed =
                    cluster.logs.home.get(index + 1).map_or(state.revision, |batch| batch.revision);
                let sent = if cluster.probe.has(Bug::ProgressBelowSent) { 0 } else { self.sent };
                self.progress = Some(Progress::Due(confirmed.max(sent)));
            }
            Some(Progress::Due(revision)) => {
                let has_reached = |watcher: &Watcher| watcher.keys.is_empty() || watcher.cursor > revision;
                if self.watchers.iter().all(has_reached) || cluster.probe.has(Bug::ProgressAboveSource) {
                    cluster.probe.count(Event::Progress);
                    let sent = self.sent;
                    cluster
                        .probe
                        .require(sent <= revision, format_args!("progress: {revision} follows {sent}"));
                    for watcher in self.watchers.iter_mut().filter(|watcher| !watcher.keys.is_empty()) {
                        watcher.skip(cluster, revision + 1);
                    }
                    self.progress = None;
                }
            }
            _ => {}
        }
    }
}

impl Watcher {
    fn new(keys: Set, start: Revision) -> Watcher {
        Watcher { keys, cursor: start, received: start, ..Watcher::default() }
    }

    fn advance(
        &mut self,
        cluster: &mut Cluster,
        gateway: MemberId,
        limit: Revision,
        sent: &mut Revision,
    ) -> Result<(), Rejection> {
        let state = &cluster.members[gateway].store.state;
        if self.cursor < state.compacted && !cluster.probe.has(Bug::WatchRoutedAfterCompaction) {
            return Err(Rejection::Compacted);
        }
        if self.chosen.is_empty() || cluster.probe.chance(20) {
            let revisions = self.cursor - 1..=state.revision.max(self.cursor);
            self.chosen = revisions.fold(Set::EMPTY, |sets, at| sets | state.holders(self.keys, at));
        }
        if cluster.probe.chance(60) {
            let source = cluster.probe.pick(self.chosen).and_then(|set| cluster.any_of(set));
            return source.map_or(Ok(()), |source| self.pull(cluster, source));
        }
        let limit = if cluster.probe.has(Bug::WatchAboveGateway) { limit } else { limit.min(state.revision) };
        while self.cursor <= limit && self.is_complete(cluster, gateway) {
            let revision = self.cursor;
            self.cursor += 1;
            let (mut events, mut sources) = (Vec::new(), 0);
            for (_, pending) in &mut self.sources {
                let due = pending.partition_point(|event| event.revision <= revision);
                sources += usize::from(due > 0);
                events.extend(pending.drain(..due));
            }
            if sources > 1 {
                cluster.probe.count(Event::MergedRevision);
            }
            if !cluster.probe.has(Bug::MergedBySet) {
                events.sort_by_key(|event| event.sub);
            }
            if sources > 0 {
                *sent = revision.max(*sent);
                self.receive(cluster, revision, &events);
            }
        }
        Ok(())
    }

    /// Whether the sources have responded for the revision at the cursor.
    fn is_complete(&self, cluster: &Cluster, gateway: MemberId) -> bool {
        let held = self.cursor - u32::from(!cluster.probe.has(Bug::EventFromNewHolder));
        let sets = match cluster.probe.has(Bug::SourcesChosenEarly) {
            true => self.chosen,
            false => cluster.members[gateway].store.state.holders(self.keys, held),
        };
        let has_reached = |set: SetId| self.sources[set].0 >= self.cursor;
        if cluster.probe.has(Bug::WatchAboveSource) {
            sets.iter().any(has_reached)
        } else {
            sets.iter().all(has_reached)
        }
    }

    /// A source responds with the changes of the keys that its set held, for a few revisions.
    fn pull(&mut self, cluster: &mut Cluster, source: MemberId) -> Result<(), Rejection> {
        let (store, set, probe) = (&cluster.members[source].store, source / REPLICAS, &mut cluster.probe);
        let (state, (position, pending)) = (&store.state, &mut self.sources[set]);
        let from = self.cursor.max(*position + 1);
        if from < state.compacted && !probe.has(Bug::SourceIgnoresCompaction) {
            return Err(Rejection::Compacted);
        }
        let to = state.revision.min(from + probe.rng.u32(..8));
        let first = cluster.logs.batch_of(from).max(store.history());
        for change in cluster.logs.history(first, state.index.min(cluster.logs.batch_of(to)), set) {
            let Change::Txn(revision, ops) = change else { continue };
            let held = if probe.has(Bug::SourceFiltersByOwner) { state.revision } else { revision - 1 };
            let before = Position::of(revision - 1, !probe.has(Bug::PreviousBeforeTransfers));
            for (sub, (key, row)) in ops.iter().copied().enumerate() {
                if (from..=to).contains(&revision) && self.keys.has(key) && state.holder(key, held) == set {
                    let row = row.map(|row| row.at(revision));
                    let previous = (revision > state.compacted).then(|| store.versions.get(key, before));
                    pending.push(KeyEvent { revision, sub, key, row, previous });
                }
            }
        }
        if !pending.is_empty() || !probe.has(Bug::IdleSourceSilent) {
            *position = to.max(*position);
        }
        Ok(())
    }

    /// The client gets the events of a revision.
    fn receive(&mut self, cluster: &mut Cluster, revision: Revision, events: &[KeyEvent]) {
        self.skip(cluster, revision);
        cluster.probe.count(Event::WatchEvent);
        let expected = cluster.checker.events(self.keys, revision);
        let agrees = |(event, (key, before, after)): (&KeyEvent, &(Key, Option<Row>, Option<Row>))| {
            (event.revision, event.key, event.row) == (revision, *key, *after)
                && event.previous.is_none_or(|previous| previous == *before)
        };
        let is_exact = events.len() == expected.len() && events.iter().zip(&expected).all(agrees);
        cluster.probe.require(is_exact, format_args!("watches: got {events:?}, not {expected:?}"));
        self.received = revision + 1;
    }

    /// The client learns that it has all events below `revision`.
    fn skip(&mut self, cluster: &mut Cluster, revision: Revision) {
        let missed = (self.received..revision).find(|at| !cluster.checker.events(self.keys, *at).is_empty());
        cluster.probe.require(missed.is_none(), format_args!("watches: missed the events of {missed:?}"));
        self.received = revision.max(self.received);
    }
}
