//! What one call is: puts, kube's update, reads, lists, filling.
//!
//! Each slot of the driver owns one work. Works share what must be shared through `Rc`: all run on one thread.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use prost::Message;
use rand::Rng;
use rand::rngs::StdRng;

use super::known::KnownRevisions;
use super::payload::{Keys, Values};
use crate::client::wire::{self, Framer, frame, path};
use crate::client::{Connection, Failure};

/// Something to be called over and over by one slot.
pub(crate) trait Work {
    /// One operation; returns the bytes of the answer.
    ///
    /// # Errors
    /// As the connection's call.
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure>;

    /// What the last call was, where a report tells kinds apart; `from` is when it was meant to start.
    fn kind(&self, _from: Instant) -> Option<&'static str> {
        None
    }
}

/// A put to a random key.
pub(crate) struct Put {
    pub(crate) keys: Keys,
    pub(crate) values: Values,
    pub(crate) random: StdRng,
    /// The lease of the keys; 0 is none.
    pub(crate) lease: i64,
    pub(crate) framer: Framer,
}

impl Put {
    pub(crate) fn new(keys: &Keys, values: &Values, random: StdRng) -> Self {
        Put { keys: keys.clone(), values: values.clone(), random, lease: 0, framer: Framer::default() }
    }
}

impl Work for Put {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        let index = self.random.random_range(0..self.keys.count);
        let (key, value) = (self.keys.key(index), self.values.of_key(index, &mut self.random));
        let request = wire::put(key, value, self.lease);
        let answer = connection.unary(path::PUT, self.framer.frame(&request)).await?;
        Ok(answer.len() as u64)
    }
}

/// A login.
pub(crate) struct Login {
    pub(crate) framed: Bytes,
    /// Logins that were refused, because too many wait for one.
    pub(crate) refused: Rc<Cell<i64>>,
}

/// gRPC's code for what etcd calls too many requests.
const UNKNOWN: i32 = 2;

impl Work for Login {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        match connection.unary(path::AUTHENTICATE, self.framed.clone()).await {
            Err(Failure::Status { code: UNKNOWN, .. }) => {
                self.refused.set(self.refused.get() + 1);
                Ok(0)
            }
            answer => Ok(answer?.len() as u64),
        }
    }
}

/// kube-apiserver's update: if the mod revision is the one known, put, else read. Each slot has keys of its own, so a
/// compare fails only if another client has written the key.
pub(crate) struct Update {
    known: Rc<KnownRevisions>,
    values: Values,
    random: StdRng,
    slot: u64,
    slots: u64,
    framer: Framer,
}

impl Update {
    /// The updates of number `slot` among `slots`, to the keys whose revisions are `known`.
    pub(crate) fn new(
        known: &Rc<KnownRevisions>,
        values: &Values,
        random: StdRng,
        slot: usize,
        slots: usize,
    ) -> Self {
        let (known, values) = (Rc::clone(known), values.clone());
        let (slot, slots) = ((slot % slots) as u64, slots as u64);
        Update { known, values, random, slot, slots, framer: Framer::default() }
    }
}

impl Work for Update {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        let own = (self.known.keys.count - self.slot).div_ceil(self.slots);
        let index = self.slot + self.slots * self.random.random_range(0..own);
        let at = usize::try_from(index).expect("the index of a vector");
        let expected = self.known.of(at);
        let value = self.values.of_key(index, &mut self.random);
        let request = wire::update_request(self.known.keys.key(index), value, expected);
        let answer = connection.unary(path::TXN, self.framer.frame(&request)).await?;
        let bytes = answer.len() as u64;
        let answer = wire::TxnOutcome::decode(answer)?;
        self.known.learn(at, answer.mod_revision(), !answer.succeeded);
        Ok(bytes)
    }
}

/// A read of one random key.
pub(crate) struct Get {
    pub(crate) keys: Keys,
    pub(crate) random: StdRng,
    pub(crate) serializable: bool,
    framer: Framer,
}

impl Get {
    pub(crate) fn new(keys: &Keys, random: StdRng, serializable: bool) -> Self {
        Get { keys: keys.clone(), random, serializable, framer: Framer::default() }
    }
}

impl Work for Get {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        let key = self.keys.key(self.random.random_range(0..self.keys.count));
        let request = wire::RangeRequest { key, serializable: self.serializable, ..Default::default() };
        Ok(connection.unary(path::RANGE, self.framer.frame(&request)).await?.len() as u64)
    }
}

/// A list. Its answer is only counted in bytes: decoding would cost the client more than serving costs the server.
pub(crate) struct List {
    pub(crate) request: wire::RangeRequest,
    /// [`path::RANGE`] or [`path::RANGE_STREAM`].
    pub(crate) path: &'static str,
    /// Start each list at a random key instead of the first one.
    pub(crate) random_start: Option<(Keys, StdRng)>,
    /// The request framed, if it is always the same.
    pub(crate) framed: Bytes,
}

impl List {
    /// Lists as `request` says.
    pub(crate) fn new(
        request: wire::RangeRequest,
        path: &'static str,
        random_start: Option<(Keys, StdRng)>,
    ) -> Self {
        let framed = frame(&request);
        List { request, path, random_start, framed }
    }
}

impl Work for List {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        let framed = match &mut self.random_start {
            None => self.framed.clone(),
            Some((keys, random)) => {
                self.request.key = keys.key(random.random_range(0..keys.count));
                frame(&self.request)
            }
        };
        connection.drain(self.path, framed).await
    }
}

/// A snapshot. Its bytes are only counted.
pub(crate) struct Snapshot;

impl Work for Snapshot {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        connection.drain(path::SNAPSHOT, frame(&())).await
    }
}

/// A count of the keys of a range.
pub(crate) struct Count {
    pub(crate) range: wire::RangeRequest,
    /// Begin each count at one of these keys instead.
    pub(crate) starts: Option<Keys>,
    /// Count at a random revision up to this one.
    pub(crate) newest: Option<i64>,
    pub(crate) random: StdRng,
    /// The last count answered.
    pub(crate) last: Rc<Cell<i64>>,
}

impl Work for Count {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        let revision = self.newest.map_or(0, |newest| self.random.random_range(1..=newest));
        let mut request = wire::RangeRequest { count_only: true, revision, ..self.range.clone() };
        if let Some(keys) = &self.starts {
            request.key = keys.key(self.random.random_range(0..keys.count));
        }
        let answer = connection.unary(path::RANGE, frame(&request)).await?;
        let bytes = answer.len() as u64;
        self.last.set(wire::RangeResponse::decode(answer)?.count);
        Ok(bytes)
    }
}

/// Writes every key once, several in a transaction.
pub(crate) struct Fill {
    pub(crate) keys: Keys,
    pub(crate) values: Values,
    pub(crate) random: StdRng,
    /// Keys of one transaction.
    pub(crate) keys_per_txn: u64,
    /// In the order of [`Keys::scattered`].
    pub(crate) is_scattered: bool,
    /// The lease of the keys; 0 is none.
    pub(crate) lease: i64,
    /// The first key not yet taken by any slot.
    pub(crate) next: Rc<Cell<u64>>,
}

impl Fill {
    /// In key order, and without a lease. All slots of a fill share `next`.
    pub(crate) fn new(
        keys: &Keys,
        values: &Values,
        random: StdRng,
        keys_per_txn: u64,
        next: &Rc<Cell<u64>>,
    ) -> Self {
        let (keys, values, next) = (keys.clone(), values.clone(), Rc::clone(next));
        Fill { keys, values, random, keys_per_txn, is_scattered: false, lease: 0, next }
    }
}

impl Work for Fill {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        let from = self.next.get();
        let to = (from + self.keys_per_txn).min(self.keys.count);
        self.next.set(to);
        let mut put = |place| {
            let index = if self.is_scattered { self.keys.scattered(place) } else { place };
            let value = self.values.of_key(index, &mut self.random);
            wire::put_op(self.keys.key(index), value, self.lease)
        };
        let success = (from..to).map(&mut put).collect();
        let request = wire::TxnRequest { compare: Vec::new(), success, failure: Vec::new() };
        Ok(connection.unary(path::TXN, frame(&request)).await?.len() as u64)
    }
}
