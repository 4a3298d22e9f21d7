//! Watchers of all keys that count their events.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::client::fields::watch_answer;
use crate::client::stream::{self, Answers};
use crate::client::wire::WatchCreateRequest;
use crate::client::{Connection, Endpoint, Failure, head_revision};

/// There is one watcher for each API server of a usual control plane.
pub(super) const WATCHERS: usize = 3;
/// How long after the last write the watchers may take.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(20);

/// A group of running watches, which end when it is dropped.
pub(super) struct Watchers {
    pub(super) received: Rc<Received>,
    _tasks: JoinSet<()>,
}

/// The progress of all watchers.
pub(super) struct Received {
    /// The number of events, by watcher.
    events: Vec<Cell<u64>>,
    /// Gains a permit for each event that has reached all watchers.
    pub(super) credits: Semaphore,
    /// Why a watch has ended.
    pub(super) failure: RefCell<Option<Failure>>,
}

impl Watchers {
    /// Starts a watcher at each endpoint, from the next revision.
    pub(super) async fn start(
        endpoints: impl ExactSizeIterator<Item = Endpoint>,
        prev_kv: bool,
    ) -> Result<Watchers, Failure> {
        let events = vec![Cell::new(0); endpoints.len()];
        let received = Rc::new(Received { events, credits: Semaphore::new(0), failure: RefCell::default() });
        let mut tasks = JoinSet::new();
        for (watcher, endpoint) in endpoints.enumerate() {
            let request = WatchCreateRequest {
                prev_kv,
                ..WatchCreateRequest::all_keys(head_revision(&endpoint).await? + 1)
            };
            let (requests, responses) =
                stream::watch(&mut Connection::open(&endpoint).await?, request).await?;
            let received = Rc::clone(&received);
            tasks.spawn_local(async move {
                let _open = requests;
                let failure = received.count(watcher, responses).await.err();
                received
                    .failure
                    .replace(failure.or(Some(Failure::Transport(format!("{endpoint} canceled a watch")))));
            });
        }
        Ok(Watchers { received, _tasks: tasks })
    }

    /// Waits until each watcher has received `events` events; returns how many are missing altogether.
    pub(super) async fn missing(self, events: u64) -> u64 {
        let missing =
            || self.received.events.iter().map(|received| events.saturating_sub(received.get())).sum();
        let arrived = async {
            while missing() > 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::time::timeout(EVENTS_TIMEOUT, arrived).await.map_or_else(|_| missing(), |()| 0)
    }
}

impl Received {
    /// The events of the slowest watcher; 0 without watchers.
    pub(super) fn slowest(&self) -> u64 {
        self.events.iter().map(Cell::get).min().unwrap_or(0)
    }

    /// Counts the events of one watcher, until the server ends the watch.
    async fn count(&self, watcher: usize, mut responses: Answers) -> Result<(), Failure> {
        while let Some(response) = responses.next_bytes().await? {
            let (head, before) = (watch_answer(&response, |_| {})?, self.slowest());
            if head.canceled {
                break;
            }
            self.events[watcher].update(|events| events + head.events);
            self.credits.add_permits((self.slowest() - before) as usize);
        }
        Ok(())
    }
}
