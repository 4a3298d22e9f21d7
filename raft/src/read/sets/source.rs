//! Reads one replica set's change history for the member that serves the client: from the local index, or
//! through a session on a member of that set.
//!
//! A task keeps the session alive while the reader waits for its client or for other sets, and closes it when
//! the source is dropped. A session that is lost is opened again, at any member of the set, unless a
//! compaction has happened meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Histories;
use super::part::Part;
use super::protocol::{Opening, SESSION_IDLE_MAX, Span, Step, Stepped};
use crate::admission::Pacer;
use crate::transport::{Link, kinds};
use crate::types::sets::SetId;
use crate::types::{Error, Result, codec, spawn};

/// Maximum number of times that one step reopens a lost session.
const REOPENINGS_MAX: usize = 3;

/// A reader of one replica set's history, local or remote.
pub(super) enum Source {
    Own(Box<Part>),
    Other(Session),
}

/// The gateway's end of a session.
pub(super) struct Session {
    histories: Arc<Histories>,
    set: SetId,
    span: Span,
    member: u64,
    link: Link,
    number: u64,
    /// Dropping this sender closes the session.
    _open: oneshot::Sender<()>,
}

impl Source {
    /// Opens one replica set's history. The source is `Some` if the response is [`Opening::Open`].
    ///
    /// # Errors
    /// [`Error::SetUnavailable`]; [`Error::Timeout`] if this member does not apply the span;
    /// [`Error::Storage`].
    pub(super) async fn open(
        histories: &Arc<Histories>,
        pacer: &Pacer,
        set: SetId,
        span: Span,
    ) -> Result<(Opening, Option<Source>)> {
        let remote = &histories.remote;
        if set == remote.applied.own_set() {
            let opening = timeout(remote.patience, Part::open(remote, pacer.clone(), span));
            let (opening, part) = opening.await.map_err(|_| Error::Timeout)??;
            return Ok((opening, part.map(Box::new).map(Source::Own)));
        }
        let (opening, session) = Session::open(histories, set, span).await?;
        Ok((opening, session.map(Source::Other)))
    }

    /// Executes one request on the set's history, and reopens the session if it was lost.
    ///
    /// # Errors
    /// As [`Part::step`]; [`Error::SetUnavailable`]; [`Error::Timeout`] if the session is lost and cannot be
    /// replaced.
    pub(super) async fn step(&mut self, step: &Step) -> Result<Stepped> {
        match self {
            Source::Own(part) => part.step(step).await,
            Source::Other(session) => session.step(step).await,
        }
    }
}

impl Session {
    async fn open(histories: &Arc<Histories>, set: SetId, span: Span) -> Result<(Opening, Option<Session>)> {
        let (remote, number) = (&histories.remote, histories.next_session.fetch_add(1, Ordering::Relaxed));
        let (member, opening) = remote.call(set, kinds::OPEN_HISTORY, codec::encode(&(number, span))).await?;
        let session = matches!(opening, Opening::Open { .. }).then(|| {
            let link = remote.link(member);
            let (_open, closed) = oneshot::channel();
            spawn(keep_alive(link.clone(), number, closed));
            Session { histories: Arc::clone(histories), set, span, member, link, number, _open }
        });
        Ok((opening, session))
    }

    async fn step(&mut self, step: &Step) -> Result<Stepped> {
        for reopenings in 0..=REOPENINGS_MAX {
            if reopenings > 0 {
                let Some(session) = Session::open(&self.histories, self.set, self.span).await?.1 else {
                    break;
                };
                *self = session;
            }
            match timeout(self.histories.remote.patience, call(&self.link, self.number, step)).await {
                Err(_) | Ok(None | Some(Ok(Stepped::NoSession))) => {}
                Ok(Some(Err(Error::Storage(text)))) => {
                    return Err(Error::Storage(format!(
                        "member {:x} of replica set {}: {text}",
                        self.member, self.set
                    )));
                }
                Ok(Some(stepped)) => return stepped,
            }
        }
        Err(Error::Timeout)
    }
}

async fn call(link: &Link, number: u64, step: &Step) -> Option<Result<Stepped>> {
    codec::decode(&link.call(kinds::READ_HISTORY, vec![codec::encode(&(number, step))]).await.ok()?)
}

/// Keeps a session alive, and closes it at the end. Failures are harmless: the reader's next step detects a
/// lost session, and an unclosed one expires.
async fn keep_alive(link: Link, number: u64, mut closed: oneshot::Receiver<()>) {
    let pause = SESSION_IDLE_MAX / 6;
    while timeout(pause, &mut closed).await.is_err() {
        let _ = timeout(pause, call(&link, number, &Step::KeepAlive)).await;
    }
    let _ = timeout(pause, call(&link, number, &Step::Close)).await;
}
