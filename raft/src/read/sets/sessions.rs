//! Server-side sessions in which members of other replica sets read this set's change history, page by page.
//!
//! A session holds memory for sorting, and keeps files from being removed. So there are at most
//! [`SESSIONS_MAX`], and one ends when it is closed, when a step fails, or after [`SESSION_IDLE_MAX`] without
//! a request.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::part::Part;
use super::protocol::{Opening, SESSION_IDLE_MAX, Span, Step, Stepped};
use crate::admission::Pacer;
use crate::remote::Remote;
use crate::types::{Result, spawn};

/// Maximum number of open sessions, over all gateways. Further ones are rejected.
const SESSIONS_MAX: usize = 16;

/// The open sessions, by the gateway's member ID and the session number that it chose.
type Open = Mutex<BTreeMap<(u64, u64), Session>>;

/// The history sessions that other sets have open on this member.
pub(crate) struct HistorySessions {
    remote: Arc<Remote>,
    new_pacer: Box<dyn Fn() -> Pacer + Send + Sync>,
    open: Arc<Open>,
}

struct Session {
    /// The session's history reader; `None` after a step has failed.
    part: Arc<tokio::sync::Mutex<Option<Part>>>,
    /// Signals each use of the session to the task that expires it when idle.
    used: mpsc::Sender<()>,
}

impl HistorySessions {
    pub(crate) fn new(remote: Arc<Remote>, new_pacer: impl Fn() -> Pacer + Send + Sync + 'static) -> Self {
        HistorySessions { remote, new_pacer: Box::new(new_pacer), open: Arc::default() }
    }

    /// Opens a session, replacing any with the same number. `None` if the gateway should try another member:
    /// this one is behind, or its copy is corrupt.
    pub(crate) async fn open(&self, gateway: u64, (number, span): (u64, Span)) -> Option<Opening> {
        let opening = Part::open(&self.remote, (self.new_pacer)(), span);
        let (opening, part) = timeout(self.remote.election / 2, opening).await.ok()?.ok()?;
        if part.is_some() {
            let (id, mut open) = ((gateway, number), self.open.lock());
            if open.len() >= SESSIONS_MAX && !open.contains_key(&id) {
                return Some(Opening::Full);
            }
            let (used, uses) = mpsc::channel(1);
            open.insert(id, Session { part: Arc::new(part.into()), used });
            spawn(expire(Arc::downgrade(&self.open), id, uses));
        }
        Some(opening)
    }

    /// Executes one request in a gateway's session.
    ///
    /// # Errors
    /// As [`Part::step`].
    pub(crate) async fn step(&self, gateway: u64, (number, step): (u64, Step)) -> Result<Stepped> {
        let id = (gateway, number);
        let part = self.open.lock().get(&id).map(|session| {
            // If the channel is full, a notification is already pending.
            let _ = session.used.try_send(());
            Arc::clone(&session.part)
        });
        let Some(part) = part else { return Ok(Stepped::NoSession) };
        let mut guard = part.lock().await;
        let Some(part) = &mut *guard else { return Ok(Stepped::NoSession) };
        let stepped = part.step(&step).await;
        if stepped.is_err() || matches!(step, Step::Close) {
            *guard = None;
            self.open.lock().remove(&id);
        }
        stepped
    }
}

/// Removes a history session once it has been idle for `SESSION_IDLE_MAX`. Returns early if the session is
/// closed first.
async fn expire(open: Weak<Open>, id: (u64, u64), mut uses: mpsc::Receiver<()>) {
    while let Ok(used) = timeout(SESSION_IDLE_MAX, uses.recv()).await {
        if used.is_none() {
            return;
        }
    }
    if let Some(open) = open.upgrade() {
        open.lock().remove(&id);
        tracing::info!(gateway = format_args!("{:x}", id.0), "closed idle history session");
    }
}
