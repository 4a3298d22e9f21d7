//! Parks the requests whose evaluation needs the disk, while the evaluator continues with others.
//!
//! A disk reader thread preloads a parked request's reads, in a dry run on the applied state. The request then
//! returns to the evaluator as if it had just arrived, and is evaluated from the start. So parking has no
//! effect on results, and needs no locks.
//!
//! A later write of the keys that a parked one may change waits behind it. No guarantee depends on that
//! order, but the speed of a client that pipelines dependent transactions does.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use engine::{Engine, KeyRange, Preloaded, Space};
use tokio::task::{AbortHandle, JoinSet};

use super::inbox::{Queued, is_abandoned};
use crate::eval::{Context, EngineView, Touched, attached_keys, deletes_many, evaluate};
use crate::local::StoreConfig;
use crate::replica::Miss;
use crate::state::{attachments, is_single};
use crate::types::{Command, Request, Result, Write};

/// The parked requests of one evaluator. Dropping it drops their replies, so their routers retry them.
#[derive(Default)]
pub(super) struct ColdRequests {
    /// The parked requests, by number in order of parking.
    parked: BTreeMap<u64, Parked>,
    next_number: u64,
    loads: JoinSet<(u64, Result<Preloaded>)>,
    /// The parked requests whose loads have ended; `None` for a load that failed or was cancelled.
    loaded: VecDeque<(u64, Option<Preloaded>)>,
    /// The followers of the request that returned last.
    released: VecDeque<Queued>,
    /// The single keys of all [`Parked::written`], each with its parked request's number.
    keys: BTreeSet<(Bytes, u64)>,
    /// The same for the ranges of several keys.
    ranges: Vec<(KeyRange, u64)>,
}

struct Parked {
    request: Queued,
    /// `None` once the load is cancelled.
    load: Option<AbortHandle>,
    /// The writes that wait behind the request, in order.
    followers: Vec<Queued>,
    /// The keys that the request and its followers may change.
    written: Vec<KeyRange>,
}

/// A read of an evaluator that needs the disk.
pub(super) struct ColdRead {
    pub(super) miss: Miss,
    /// The command whose reads to preload. It is `None` until the caller is authorized, since a dry run may
    /// read many MiB.
    pub(super) dry_run: Option<Command>,
}

impl ColdRead {
    /// Extends the results of earlier loads by the reads for the next attempt.
    ///
    /// # Errors
    /// [`crate::Error::Stopped`].
    pub(super) fn load(
        self,
        engine: &Arc<Engine>,
        config: &Arc<StoreConfig>,
        earlier: Option<Preloaded>,
    ) -> impl Future<Output = Result<Preloaded>> + use<> {
        let (preloaded, command) = (earlier.unwrap_or_else(|| engine.preloaded()), self.dry_run);
        let (engine, config) = (Arc::clone(engine), Arc::clone(config));
        self.miss.preload(preloaded, move || command.iter().for_each(|it| dry_run(&engine, &config, it)))
    }
}

impl ColdRequests {
    /// The next request to evaluate, with its preloaded reads: one that returns from parking, or else one of
    /// `new`. Skips abandoned requests, and keeps those that must wait behind a parked one.
    pub(super) fn next(
        &mut self,
        new: &mut impl Iterator<Item = Queued>,
    ) -> Option<(Queued, Option<Preloaded>)> {
        loop {
            if self.released.is_empty()
                && let Some((number, preloaded)) = self.loaded.pop_front()
            {
                match self.release(number) {
                    Some(request) if preloaded.is_some() && !is_abandoned(&request) => {
                        return Some((request, preloaded));
                    }
                    _ => continue,
                }
            }
            let request = self.released.pop_front().or_else(|| new.next())?;
            if is_abandoned(&request) {
                continue;
            }
            let Some(number) = self.blocker_of(&request) else { return Some((request, None)) };
            let written = self.hold_keys(number, &request);
            let parked = self.parked.get_mut(&number).expect("it holds keys");
            parked.written.extend(written);
            parked.followers.push(request);
        }
    }

    /// Parks `request` until `load` has ended.
    pub(super) fn park(
        &mut self,
        request: Queued,
        load: impl Future<Output = Result<Preloaded>> + Send + 'static,
    ) {
        let number = self.next_number;
        self.next_number += 1;
        let load = Some(self.loads.spawn(async move { (number, load.await) }));
        let written = self.hold_keys(number, &request);
        self.parked.insert(number, Parked { request, load, followers: Vec::new(), written });
    }

    /// Whether [`ColdRequests::next`] has a parked request to return.
    pub(super) fn has_loaded(&self) -> bool {
        !self.loaded.is_empty()
    }

    pub(super) fn is_loading(&self) -> bool {
        !self.loads.is_empty()
    }

    /// Waits until a load ends, if any is running. Cancel safe.
    pub(super) async fn until_loaded(&mut self) {
        match self.loads.join_next().await {
            Some(Ok((number, preloaded))) => self.loaded.push_back((number, preloaded.ok())),
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Some(Err(_)) | None => {}
        }
    }

    /// Drops the requests whose clients no longer wait, so that a hung disk does not make them pile up.
    pub(super) fn drop_abandoned(&mut self) {
        for (number, parked) in &mut self.parked {
            parked.followers.retain(|follower| !is_abandoned(follower));
            if let Some(load) = parked.load.take_if(|_| is_abandoned(&parked.request)) {
                load.abort();
                self.loaded.push_back((*number, None));
            }
        }
    }

    /// The number of the newest parked request that holds a key of `request`.
    fn blocker_of(&self, request: &Queued) -> Option<u64> {
        if self.parked.is_empty() {
            return None;
        }
        let newest = |keys: &KeyRange| {
            let singles = self.keys.range((keys.start.clone(), 0)..);
            let singles = singles.take_while(|(key, _)| keys.contains(key)).map(|(_, number)| *number);
            let meets = |range: &KeyRange| range.contains(&keys.start) || keys.contains(&range.start);
            let ranges = self.ranges.iter().filter(|(range, _)| meets(range)).map(|(_, number)| *number);
            singles.chain(ranges).max()
        };
        Touched::by(write_of(request)?).keys.iter().filter_map(newest).max()
    }

    /// Holds the keys that `request` may change for the parked request `number`, and returns them.
    fn hold_keys(&mut self, number: u64, request: &Queued) -> Vec<KeyRange> {
        let written = write_of(request).map(Touched::written_by).unwrap_or_default();
        for keys in &written {
            if is_single(keys) {
                self.keys.insert((keys.start.clone(), number));
            } else {
                self.ranges.push((keys.clone(), number));
            }
        }
        written
    }

    /// Removes a parked request, and queues its followers.
    fn release(&mut self, number: u64) -> Option<Queued> {
        let Parked { request, followers, written, .. } = self.parked.remove(&number)?;
        if !written.iter().all(is_single) {
            self.ranges.retain(|(_, holder)| *holder != number);
        }
        for keys in written {
            self.keys.remove(&(keys.start, number));
        }
        self.released.extend(followers);
        Some(request)
    }
}

fn write_of((request, _): &Queued) -> Option<&Write> {
    match request {
        Request::Command(command, _) => match command.without_caller() {
            Command::Write(write) | Command::Across(write) => Some(write),
            _ => None,
        },
        Request::Internal(_) => None,
    }
}

/// Does the reads that the evaluation of `command` would do on the applied state, and ignores their results.
/// The parts of a large deletion are read later.
fn dry_run(engine: &Engine, config: &StoreConfig, command: &Command) {
    match command {
        Command::Write(write) => {
            let view = EngineView::latest(engine);
            let context = Context {
                compacted: engine.compacted(),
                lease_exists: &|_| true,
                holds_up: true,
                response_bytes_max: config.response_bytes_max(),
            };
            if !deletes_many(&view, write, config.part_keys) {
                drop(evaluate(&view, write, &context));
            }
        }
        Command::LeaseRevoke(id) => {
            let count = engine.count(Space::Lease, &attachments(*id), engine.revision());
            if count.is_ok_and(|count| count <= config.part_keys as u64) {
                drop(attached_keys(engine, *id));
            }
        }
        _ => {}
    }
}
