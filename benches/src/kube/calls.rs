//! The requests that API servers make. Each is sent on its resource's connection, timed and counted.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use prost::Message;
use rand::rngs::StdRng;
use tokio::sync::SetOnce;

use super::objects::{Contents, Names, Object, Objects, RESOURCES, Resource};
use super::tally::{Tally, add};
use crate::client::fields::range_answer;
use crate::client::skim::Skimmer;
use crate::client::stream::answers;
use crate::client::wire::{self, RangeRequest, RequestOp, frame, path};
use crate::client::{Connection, Failure};
use crate::clock;
use crate::watch::crowd::Seen;
use crate::watch::stamp::stamped;

/// The prefix of all watched keys.
pub(crate) const REGISTRY: &str = "/registry/";
/// The page size of an API server's lists.
const LIST_ROWS: i64 = 10_000;

/// The shared state of the simulated API servers.
pub(crate) struct Callers {
    /// The connections, ordered by API server, then by resource.
    pub(crate) connections: Vec<Connection>,
    /// The API server whose turn it is.
    pub(crate) turn: Cell<usize>,
    /// The prefixes of all resources.
    pub(crate) prefixes: Vec<String>,
    /// Objects by resource.
    pub(crate) objects: Vec<Objects>,
    pub(crate) names: Names,
    pub(crate) contents: Rc<Contents>,
    /// The source of all randomness except arrival times.
    pub(crate) random: RefCell<StdRng>,
    /// The watchers' clock, which stamps values.
    pub(crate) seen: Rc<Seen>,
    pub(crate) tally: Tally,
    /// The lease of new events.
    pub(crate) event_lease: Cell<i64>,
    /// The highest revision in any response.
    pub(crate) head: Cell<i64>,
    /// The revision at the last compaction.
    pub(crate) compact_next: Cell<i64>,
    /// Set when the run ends, so that no new action starts.
    pub(crate) stop: SetOnce<()>,
}

impl Callers {
    pub(crate) fn of(&self, resource: Resource) -> &Objects {
        &self.objects[resource.place()]
    }

    /// The connection for the resource at `place`. Successive calls rotate through the API servers.
    fn connection(&self, place: usize) -> Connection {
        let turn = self.turn.get();
        self.turn.set(turn + RESOURCES);
        self.connections[(turn + place) % self.connections.len()].clone()
    }

    /// Sends a call and times it; `None` if it failed.
    async fn call(
        &self,
        kind: &'static str,
        is_write: bool,
        place: usize,
        path: &'static str,
        request: Bytes,
    ) -> Option<Bytes> {
        let mut connection = self.connection(place);
        let begun = clock::now();
        match connection.unary(path, request).await {
            Ok(answer) => {
                self.tally.call(kind, is_write, clock::nanos_between(begun, clock::now()));
                Some(answer)
            }
            Err(failure) => {
                self.tally.error(kind, &failure);
                None
            }
        }
    }

    /// Decodes a response, or counts an error.
    fn decoded<R: Message + Default>(&self, kind: &str, response: Bytes) -> Option<R> {
        R::decode(response).map_err(|error| self.tally.error(kind, &error.into())).ok()
    }

    /// Sends a guarded write, and updates the object's revision from the response. Returns whether the guard
    /// held.
    async fn write(&self, kind: &'static str, object: &Object, expected: i64, then: RequestOp) -> bool {
        let request = frame(&wire::guarded(object.key.clone(), expected, then));
        let Some(answer) = self.call(kind, true, object.resource.place(), path::TXN, request).await else {
            return false;
        };
        let Some(answer) = self.decoded::<wire::TxnOutcome>(kind, answer) else { return false };
        self.head.set(self.head.get().max(wire::revision_of(&answer.header)));
        object.revision.set(answer.mod_revision());
        add(&self.tally.conflicts, u64::from(!answer.succeeded));
        answer.succeeded
    }

    /// Creates or updates an object; `expected` is the revision sent.
    pub(crate) async fn put(&self, kind: &'static str, object: &Object, expected: i64, lease: i64) -> bool {
        let value = self.contents.next(object, &mut self.random.borrow_mut());
        let value = stamped(&value, self.seen.nanos());
        let bytes = object.key.len() + value.len();
        let done = self.write(kind, object, expected, wire::put_op(object.key.clone(), value, lease)).await;
        if done {
            if object.key.starts_with(REGISTRY.as_bytes()) {
                add(&self.tally.puts, 1);
            }
            add(&self.tally.user_bytes, bytes as u64);
        }
        done
    }

    /// Deletes an object; `expected` is the revision sent.
    pub(crate) async fn delete(&self, kind: &'static str, object: &Object, expected: i64) -> bool {
        self.write(kind, object, expected, wire::delete_op(object.key.clone())).await
    }

    /// Reads a key as kube-apiserver does.
    pub(crate) async fn get(&self, kind: &'static str, place: usize, key: Bytes) {
        let request = RangeRequest { key, limit: 1, ..RangeRequest::default() };
        if let Some(answer) = self.call(kind, false, place, path::RANGE, frame(&request)).await {
            match range_answer(&answer) {
                Ok(page) => self.head.set(self.head.get().max(page.revision)),
                Err(failure) => self.tally.error(kind, &failure),
            }
        }
    }

    /// Grants a lease; `None` if that failed.
    pub(crate) async fn grant(&self, resource: Resource, ttl_seconds: i64) -> Option<i64> {
        const KIND: &str = "lease grant";
        let request = frame(&wire::LeaseGrantRequest { id: 0, ttl: ttl_seconds });
        let answer = self.call(KIND, true, resource.place(), path::LEASE_GRANT, request).await?;
        Some(self.decoded::<wire::LeaseGrantResponse>(KIND, answer)?.id)
    }

    /// Compacts history up to `revision`.
    pub(crate) async fn compact(&self, revision: i64) {
        let request = wire::CompactionRequest { revision, physical: false };
        self.call("compact", false, 0, path::COMPACT, frame(&request)).await;
    }

    /// Lists a resource as kube-apiserver's consistency check does: RangeStreams of 10,000 rows at one
    /// revision.
    pub(crate) async fn list(&self, kind: &'static str, mut connection: Connection, place: usize) {
        let mut request = RangeRequest { limit: LIST_ROWS, ..wire::get_prefix(&self.prefixes[place]) };
        let begun = clock::now();
        loop {
            match self.stream(&mut connection, &request).await {
                Ok(Some((behind, revision))) => {
                    request.key = behind;
                    request.revision = if request.revision == 0 { revision } else { request.revision };
                }
                Ok(None) => break,
                Err(failure) => {
                    self.tally.error(kind, &failure);
                    return;
                }
            }
        }
        self.tally.call(kind, false, clock::nanos_between(begun, clock::now()));
    }

    /// Reads one RangeStream. If more rows follow, returns the next page's start key and revision.
    async fn stream(
        &self,
        connection: &mut Connection,
        request: &RangeRequest,
    ) -> Result<Option<(Bytes, i64)>, Failure> {
        let mut chunks = Skimmer::new(answers(connection, path::RANGE_STREAM, frame(request)).await?);
        let (mut revision, mut more) = (0, false);
        while let Some(chunk) = chunks.next().await? {
            add(&self.tally.listed_bytes, chunk.bytes);
            add(&self.tally.rows, chunk.rows);
            (revision, more) = (revision.max(chunk.revision), chunk.more);
        }
        Ok(more.then(|| ([chunks.last_key(), &[0]].concat().into(), revision)))
    }

    /// The connection of an API server for a resource.
    pub(crate) fn connection_of(&self, apiserver: usize, place: usize) -> Connection {
        self.connections[apiserver * RESOURCES + place].clone()
    }
}
