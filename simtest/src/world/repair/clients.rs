//! The clients of a repair world: writers that put, delete and compact, and a reader at each member. The
//! `ledger` checks their responses.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::ledger::{Ledger, key, value};
use crate::client::Client;
use crate::op::{self, Answer, Delete, Put, Request};
use crate::world::Access;
use crate::world::dice::Dice;
use crate::world::system::now_ms;

/// Number of writers, and thus the maximum number of puts in one raft entry.
pub(super) const WRITERS: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between a client's checks for work.
const POLL: Duration = Duration::from_millis(20);
/// Without urgent work, a client sends a request at one of so many checks.
const IDLE_POLLS: u64 = 25;
/// Puts per compaction, on average.
const COMPACTION_PUTS: u64 = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Pace {
    #[default]
    Paused,
    Slow,
    Fast,
}

/// The state shared by the world and the clients' process.
pub(super) struct Clients {
    pub(super) ledger: Mutex<Ledger>,
    orders: Mutex<Orders>,
    access: Access,
    members: usize,
}

#[derive(Default)]
struct Orders {
    pace: Pace,
    /// Writers with requests under way.
    writing: usize,
    /// A put that the world has requested: the member and the key's id.
    put: Option<(usize, usize)>,
    /// The members that have yet to serve all keys, each with its last error.
    audits: BTreeMap<usize, String>,
    /// The id of a key that all readers read continuously.
    focus: Option<usize>,
}

impl Clients {
    pub(super) fn new(access: Access, members: usize) -> Arc<Clients> {
        Arc::new(Clients { ledger: Mutex::default(), orders: Mutex::default(), access, members })
    }

    pub(super) async fn run(self: Arc<Self>, mut dice: Dice) {
        let clients = Vec::from_iter((1..=self.members).map(|host| self.access.client(host)));
        for _ in 0..WRITERS {
            tokio::spawn(Arc::clone(&self).run_writer(clients.clone(), Dice::new(dice.draw())));
        }
        for (member, client) in clients.into_iter().enumerate() {
            tokio::spawn(Arc::clone(&self).run_reader(member, client, Dice::new(dice.draw())));
        }
    }

    pub(super) fn set_pace(&self, pace: Pace) {
        self.orders.lock().pace = pace;
    }

    pub(super) fn set_focus(&self, id: Option<usize>) {
        self.orders.lock().focus = id;
    }

    pub(super) fn start_put(&self, member: usize, id: usize) {
        self.orders.lock().put = Some((member, id));
    }

    pub(super) fn is_writing(&self) -> bool {
        let orders = self.orders.lock();
        orders.writing > 0 || orders.put.is_some()
    }

    pub(super) fn start_audit(&self) {
        self.orders.lock().audits = (0..self.members).map(|member| (member, String::new())).collect();
    }

    /// Why the audit is still incomplete, or `None` once it is complete.
    pub(super) fn audit_problem(&self) -> Option<String> {
        let orders = self.orders.lock();
        orders
            .audits
            .first_key_value()
            .map(|(member, error)| format!("member {member} does not serve all keys: {error}"))
    }

    async fn run_writer(self: Arc<Self>, mut clients: Vec<Client>, mut dice: Dice) {
        loop {
            sleep(POLL).await;
            let (put, pace) = {
                let mut orders = self.orders.lock();
                orders.writing += 1;
                (orders.put.take(), orders.pace)
            };
            if let Some((member, id)) = put {
                self.put(&mut clients[member], id).await;
            } else if pace == Pace::Fast || pace == Pace::Slow && dice.one_in(IDLE_POLLS) {
                let member = dice.between(0, self.members as u64 - 1) as usize;
                self.write(&mut clients[member], &mut dice).await;
            }
            self.orders.lock().writing -= 1;
        }
    }

    /// Most keys are deleted at once. That leaves sparse segments, whose other values move to runs.
    async fn write(&self, client: &mut Client, dice: &mut Dice) {
        let deletes = !dice.one_in(3);
        let id = self.ledger.lock().add(deletes);
        let Some(revision) = self.put(client, id).await else { return };
        if deletes
            && call(client, Request::Delete(Delete { key: key(id).into(), ..Delete::default() }))
                .await
                .is_ok()
        {
            self.ledger.lock().note_deletion(id, now_ms());
        }
        if dice.one_in(COMPACTION_PUTS) {
            // No check depends on whether the compaction succeeds.
            let _ = call(client, Request::Compact { revision, physical: false }).await;
        }
    }

    /// Puts the key with this `id`. Returns the revision if the put is acknowledged.
    async fn put(&self, client: &mut Client, id: usize) -> Option<i64> {
        let put = Put { key: key(id).into(), value: value(id).into(), ..Put::default() };
        let Ok(Answer::Put(response)) = call(client, Request::Put(put)).await else { return None };
        self.ledger.lock().note_put(id, response.revision, now_ms());
        Some(response.revision)
    }

    async fn run_reader(self: Arc<Self>, member: usize, mut client: Client, mut dice: Dice) {
        loop {
            sleep(POLL).await;
            let focus = self.orders.lock().focus;
            if self.orders.lock().audits.contains_key(&member) {
                match self.audit(member, &mut client).await {
                    Ok(()) => self.orders.lock().audits.remove(&member),
                    Err(error) => self.orders.lock().audits.insert(member, error),
                };
            } else if dice.one_in(if focus.is_some() { 3 } else { IDLE_POLLS }) {
                let id = focus.unwrap_or_else(|| dice.between(0, self.ledger.lock().count() as u64) as usize);
                // Reads may fail during a repair.
                let _ = self.read(member, &mut client, key(id)..key(id) + "\0").await;
            }
        }
    }

    async fn audit(&self, member: usize, client: &mut Client) -> Result<(), String> {
        let (mut start, destroyed) = ("a".to_owned(), self.ledger.lock().destroyed);
        if let Some(id) = destroyed {
            self.read(member, client, start..key(id)).await?;
            start = key(id) + "\0";
        }
        self.read(member, client, start.."z".to_owned()).await
    }

    async fn read(&self, member: usize, client: &mut Client, keys: Range<String>) -> Result<(), String> {
        let (start_ms, Range { start, end }) = (now_ms(), keys.clone());
        let range = op::Range { key: start.into(), range_end: end.into(), ..op::Range::default() };
        let Answer::Range(found) = call(client, Request::Range(range)).await? else {
            unreachable!("a range has a range's response")
        };
        self.ledger.lock().note_read(member, keys, start_ms..now_ms(), &found.kvs);
        Ok(())
    }
}

async fn call(client: &mut Client, request: Request) -> Result<Answer, String> {
    timeout(TIMEOUT, client.ask(&request)).await.map_err(|_| "timeout")?.map_err(|error| error.text)
}
