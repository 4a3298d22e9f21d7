//! The API servers' watches. Each must get one event per update, in order, with the previous value.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::client::fields::{Field, Fields};
use crate::client::stream::{self, Answers};
use crate::client::wire::{self, WatchCreateRequest};
use crate::client::{Connection, Failure};
use crate::clock;
use crate::compare::members::TIMEOUT;

const POLL: Duration = Duration::from_millis(2);

/// Dropping it ends the watches.
#[derive(Default)]
pub(super) struct Watches {
    readers: JoinSet<Result<(), Failure>>,
    received: Vec<Rc<Received>>,
    /// Events that each watch must have received.
    expected: u64,
}

impl Watches {
    /// Watches `prefix` on each connection. All keys that will be updated must exist.
    pub(super) async fn open(connections: &[Connection], prefix: &str) -> Result<Watches, Failure> {
        let mut watches = Watches::default();
        for connection in connections {
            let create = WatchCreateRequest { prev_kv: true, ..wire::watch_prefix(prefix, 0) };
            let (requests, mut responses) = stream::watch(&mut connection.clone(), create).await?;
            if !responses.next().await?.is_some_and(|response| response.created && !response.canceled) {
                return Err(broken("was not created"));
            }
            let received = Rc::<Received>::default();
            watches.received.push(Rc::clone(&received));
            watches.readers.spawn_local(async move {
                let _requests = requests;
                received.read(responses).await
            });
        }
        Ok(watches)
    }

    /// Waits until every watch has the events of `updates` more updates.
    pub(super) async fn catch_up(&mut self, updates: u64) -> Result<(), Failure> {
        self.expected += updates;
        let deadline = clock::now() + TIMEOUT;
        loop {
            if let Some(ended) = self.readers.try_join_next() {
                return Err(ended.ok().and_then(Result::err).unwrap_or_else(|| broken("ended")));
            }
            match self.received.iter().map(|it| it.events.get()).find(|events| *events != self.expected) {
                None => return Ok(()),
                Some(events) if events > self.expected || clock::now() > deadline => {
                    return Err(broken(&format!("got {events} events for {} updates", self.expected)));
                }
                Some(_) => tokio::time::sleep(POLL).await,
            }
        }
    }
}

/// What one watch has received.
#[derive(Default)]
struct Received {
    events: Cell<u64>,
    /// Of the last event.
    revision: Cell<i64>,
}

// Field numbers of WatchResponse, Event and KeyValue.
const CANCELED: u64 = 4;
const EVENTS: u64 = 11;
const KV: u64 = 2;
const PREV_KV: u64 = 3;
const MOD_REVISION: u64 = 3;
const VALUE: u64 = 5;

impl Received {
    async fn read(&self, mut responses: Answers) -> Result<(), Failure> {
        while let Some(response) = responses.next_bytes().await? {
            self.add(&response)?;
        }
        Ok(())
    }

    fn add(&self, response: &[u8]) -> Result<(), Failure> {
        let mut fields = Fields(response);
        while let Some(field) = fields.next()? {
            let event = match field {
                (EVENTS, Field::Bytes(event)) => Fields(event),
                (CANCELED, Field::Varint(1)) => return Err(broken("was canceled")),
                _ => continue,
            };
            let revision = Fields(event.bytes(KV)?).number(MOD_REVISION)?;
            let last = self.revision.replace(revision);
            if revision <= last {
                return Err(broken(&format!("got revision {revision} after {last}")));
            }
            if Fields(event.bytes(PREV_KV)?).bytes(VALUE)?.is_empty() {
                return Err(broken(&format!("got no previous value at revision {revision}")));
            }
            self.events.set(self.events.get() + 1);
        }
        Ok(())
    }
}

fn broken(reason: &str) -> Failure {
    Failure::Transport(format!("a watch {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_must_ascend_and_have_previous_values() {
        let field =
            |number: u64, body: &[u8]| [&[(number << 3) as u8 | 2, body.len() as u8][..], body].concat();
        let event = |revision: u8, previous: &[u8]| {
            let kv = field(KV, &[(MOD_REVISION << 3) as u8, revision]);
            field(EVENTS, &[kv, field(PREV_KV, &field(VALUE, previous))].concat())
        };
        for (response, want, why) in [
            ([event(5, b"a"), event(6, b"b")].concat(), Some(2), "in order"),
            (Vec::new(), Some(0), "a progress notification"),
            ([event(5, b"a"), event(5, b"a")].concat(), None, "a duplicate"),
            (event(5, b""), None, "no previous value"),
            (vec![(CANCELED << 3) as u8, 1], None, "canceled"),
        ] {
            let received = Received::default();
            assert_eq!(received.add(&response).ok().map(|()| received.events.get()), want, "{why}");
        }
    }
}
