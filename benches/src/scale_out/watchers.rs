//! Watchers of all keys that count their events.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::client::fields::watch_answer;
use crate::client::stream::{self, Answers};
use crate::client::wire;
use crate::client::{Connection, Endpoint, Failure, head_revision};

/// There is one watcher for each API server of a usual control plane.
pub(super) const WATCHERS: usize = 3;
/// How long after the last write the watchers may take.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(20);

/// A group of running watches, which end when it is dropped.
pub(super) struct Watchers {
    /// The number of events, by watcher.
    received: Vec<Rc<Cell<u64>>>,
    _tasks: JoinSet<()>,
}

impl Watchers {
    /// Starts a watcher at each endpoint, from the next revision.
    pub(super) async fn start(endpoints: impl Iterator<Item = Endpoint>) -> Result<Watchers, Failure> {
        let (mut received, mut tasks) = (Vec::new(), JoinSet::new());
        for endpoint in endpoints {
            let request = wire::watch_all(head_revision(&endpoint).await? + 1);
            let (requests, responses) =
                stream::watch(&mut Connection::open(&endpoint).await?, request).await?;
            let events = Rc::new(Cell::new(0));
            received.push(Rc::clone(&events));
            tasks.spawn_local(async move {
                let _open = requests;
                if let Err(failure) = count(responses, &events).await {
                    eprintln!("keelson-load: a watch at {endpoint} failed: {failure}");
                }
            });
        }
        Ok(Watchers { received, _tasks: tasks })
    }

    /// Waits until each watcher has received `events` events; returns how many are missing altogether.
    pub(super) async fn missing(self, events: u64) -> u64 {
        let missing = || self.received.iter().map(|received| events.saturating_sub(received.get())).sum();
        let arrived = async {
            while missing() > 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::time::timeout(EVENTS_TIMEOUT, arrived).await.map_or_else(|_| missing(), |()| 0)
    }
}

/// Counts the events of one watcher, until the server ends the watch.
async fn count(mut responses: Answers, events: &Cell<u64>) -> Result<(), Failure> {
    while let Some(response) = responses.next_bytes().await? {
        let head = watch_answer(&response, |_| {})?;
        if head.canceled {
            break;
        }
        events.update(|events| events + head.events);
    }
    Ok(())
}
