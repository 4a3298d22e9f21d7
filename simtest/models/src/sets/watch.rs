//! A watch stream with two watchers. Each is a cursor at the gateway; its sources are stateless requests to the holders.
//!
//! PROMISES
//! * A watcher gets the single store's events, in order and in whole revisions, and ends only if its cursor is compacted.
//! * At a progress notification every watcher has all events up to its revision, and none above.

use super::entry::{Change, REPLICAS, SETS, SetId};
use super::index::Position;
use super::remote::Rejection;
use super::world::World;
use super::{Bug, Event};
use crate::entry::{Index, Key, MemberId, Revision};
use crate::request::Row;
use crate::set::Set;

#[derive(Clone, Copy, Debug)]
struct KeyEvent {
    revision: Revision,
    /// Its place among all effects of the revision.
    sub: usize,
    key: Key,
    row: Option<Row>,
    /// Unless it is compacted.
    previous: Option<Option<Row>>,
}

#[derive(Debug, Default)]
struct Watcher {
    keys: Set,
    /// The next revision to send.
    cursor: Revision,
    /// For each set, the revision up to which it has responded, and its events that are not sent yet.
    sources: [(Revision, Vec<KeyEvent>); SETS],
    /// The sets that it sends requests to, until it chooses again.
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
}

impl Watcher {
    fn new(keys: Set, start: Revision) -> Watcher {
        Watcher { keys, cursor: start, received: start, ..Watcher::default() }
    }
}

impl World {
    /// One step of the stream.
    pub(super) fn watch(&mut self) {
        let mut stream = std::mem::take(&mut self.stream);
        if self.is_up(stream.gateway) {
            self.notify_progress(&mut stream);
            let Stream { gateway, watchers, sent, progress } = &mut stream;
            let watcher = &mut watchers[self.probe.rng.usize(..2)];
            let limit = match *progress {
                Some(Progress::Due(revision)) if !self.probe.has(Bug::EventAboveProgress) => revision,
                _ => Revision::MAX,
            };
            if watcher.keys.is_empty() {
                let start = (self.checker.state.revision + 1).saturating_sub(self.probe.rng.u32(..4));
                *watcher = Watcher::new(self.some_keys(), start.max(2));
            } else if self.advance(*gateway, watcher, limit, sent).is_err() {
                self.probe.count(Event::WatchCompacted);
                let (cursor, compacted) = (watcher.cursor, self.checker.state.compacted);
                self.probe.require(cursor < compacted, format_args!("watches: {cursor} is not compacted"));
                *watcher = Watcher::default();
            }
        } else if let Some(gateway) = self.any_member() {
            stream.resume(gateway);
        }
        self.stream = stream;
    }

    fn advance(
        &mut self,
        gateway: MemberId,
        watcher: &mut Watcher,
        limit: Revision,
        sent: &mut Revision,
    ) -> Result<(), Rejection> {
        let state = &self.members[gateway].store.state;
        if watcher.cursor < state.compacted && !self.probe.has(Bug::WatchRoutedAfterCompaction) {
            return Err(Rejection::Compacted);
        }
        if watcher.chosen.is_empty() || self.probe.chance(20) {
            let revisions = watcher.cursor - 1..=state.revision.max(watcher.cursor);
            watcher.chosen = revisions.fold(Set::EMPTY, |sets, at| sets | state.holders(watcher.keys, at));
        }
        if self.probe.chance(60) {
            let source = self.probe.pick(watcher.chosen).and_then(|set| self.any_of(set));
            return source.map_or(Ok(()), |source| self.pull(source, watcher));
        }
        let limit = if self.probe.has(Bug::WatchAboveGateway) { limit } else { limit.min(state.revision) };
        while watcher.cursor <= limit && self.is_complete(gateway, watcher) {
            let revision = watcher.cursor;
            watcher.cursor += 1;
            let (mut events, mut sources) = (Vec::new(), 0);
            for (_, pending) in &mut watcher.sources {
                let due = pending.partition_point(|event| event.revision <= revision);
                sources += usize::from(due > 0);
                events.extend(pending.drain(..due));
            }
            if sources > 1 {
                self.probe.count(Event::MergedRevision);
            }
            if !self.probe.has(Bug::MergedBySet) {
                events.sort_by_key(|event| event.sub);
            }
            if sources > 0 {
                *sent = revision.max(*sent);
                self.receive(watcher, revision, &events);
            }
        }
        Ok(())
    }

    /// Whether the sources have responded for the revision at the cursor.
    fn is_complete(&self, gateway: MemberId, watcher: &Watcher) -> bool {
        let held = watcher.cursor - u32::from(!self.probe.has(Bug::EventFromNewHolder));
        let sets = match self.probe.has(Bug::SourcesChosenEarly) {
            true => watcher.chosen,
            false => self.members[gateway].store.state.holders(watcher.keys, held),
        };
        let has_reached = |set: SetId| watcher.sources[set].0 >= watcher.cursor;
        if self.probe.has(Bug::WatchAboveSource) {
            sets.iter().any(has_reached)
        } else {
            sets.iter().all(has_reached)
        }
    }

    /// A source responds with the changes of the keys that its set held, for a few revisions.
    fn pull(&mut self, source: MemberId, watcher: &mut Watcher) -> Result<(), Rejection> {
        let (store, set, probe) = (&self.members[source].store, source / REPLICAS, &mut self.probe);
        let (state, (position, pending)) = (&store.state, &mut watcher.sources[set]);
        let from = watcher.cursor.max(*position + 1);
        if from < state.compacted && !probe.has(Bug::SourceIgnoresCompaction) {
            return Err(Rejection::Compacted);
        }
        let to = state.revision.min(from + probe.rng.u32(..8));
        let first = self.logs.batch_of(from).max(store.history());
        for change in self.logs.history(first, state.index.min(self.logs.batch_of(to)), set) {
            let Change::Txn(revision, ops) = change else { continue };
            let held = if probe.has(Bug::SourceFiltersByOwner) { state.revision } else { revision - 1 };
            let before = Position::of(revision - 1, !probe.has(Bug::PreviousBeforeTransfers));
            for (sub, (key, row)) in ops.iter().copied().enumerate() {
                if (from..=to).contains(&revision) && watcher.keys.has(key) && state.holder(key, held) == set
                {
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

    fn notify_progress(&mut self, stream: &mut Stream) {
        let state = &self.members[stream.gateway].store.state;
        match stream.progress {
            Some(Progress::Confirming(index)) if state.index >= index && self.probe.chance(20) => {
                let confirmed = self.logs.home.get(index + 1).map_or(state.revision, |batch| batch.revision);
                let sent = if self.probe.has(Bug::ProgressBelowSent) { 0 } else { stream.sent };
                stream.progress = Some(Progress::Due(confirmed.max(sent)));
            }
            Some(Progress::Due(revision)) => {
                let has_reached = |watcher: &Watcher| watcher.keys.is_empty() || watcher.cursor > revision;
                if stream.watchers.iter().all(has_reached) || self.probe.has(Bug::ProgressAboveSource) {
                    self.probe.count(Event::Progress);
                    let sent = stream.sent;
                    self.probe.require(sent <= revision, format_args!("progress: {revision} follows {sent}"));
                    for watcher in stream.watchers.iter_mut().filter(|watcher| !watcher.keys.is_empty()) {
                        self.skip(watcher, revision + 1);
                    }
                    stream.progress = None;
                }
            }
            _ => {}
        }
    }

    /// The client gets the events of a revision.
    fn receive(&mut self, watcher: &mut Watcher, revision: Revision, events: &[KeyEvent]) {
        self.skip(watcher, revision);
        self.probe.count(Event::WatchEvent);
        let expected = self.checker.events(watcher.keys, revision);
        let agrees = |(event, (key, before, after)): (&KeyEvent, &(Key, Option<Row>, Option<Row>))| {
            (event.revision, event.key, event.row) == (revision, *key, *after)
                && event.previous.is_none_or(|previous| previous == *before)
        };
        let is_exact = events.len() == expected.len() && events.iter().zip(&expected).all(agrees);
        self.probe.require(is_exact, format_args!("watches: got {events:?}, not {expected:?}"));
        watcher.received = revision + 1;
    }

    /// The client learns that it has all events below `revision`.
    fn skip(&mut self, watcher: &mut Watcher, revision: Revision) {
        let missed =
            (watcher.received..revision).find(|at| !self.checker.events(watcher.keys, *at).is_empty());
        self.probe.require(missed.is_none(), format_args!("watches: missed the events of {missed:?}"));
        watcher.received = revision.max(watcher.received);
    }
}
