//! `Election/Observe`: streams each leader of an election, and each value that it proclaims.
//!
//! Leaders that came and went between two lookups are skipped, but the stream always ends up at the current
//! one.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use raft::request::{At, KeyValue};
use raft::{Store, WatchCreate, WatchStream};
use tonic::Status;

use super::failed;
use super::queue::Queue;
use crate::api::call::{Call, Endings};
use crate::api::{Context, translate};
use crate::protocol::pb::v3electionpb::LeaderResponse;

/// The answers to a call.
pub(super) fn leaders(
    context: Arc<Context>,
    call: Call,
    store: Store,
    queue: Queue,
) -> BoxStream<'static, Result<LeaderResponse, Status>> {
    let endings = context.endings(call.needs_leader);
    let leaders = Leaders { store, queue, followed: None, known: VecDeque::new() };
    let session = Session { context, call, endings, leaders };
    stream::unfold(Some(session), Session::answer).boxed()
}

/// A stream under way.
struct Session {
    context: Arc<Context>,
    call: Call,
    endings: Endings,
    leaders: Leaders,
}

impl Session {
    /// The next answer, and what is left; nothing after an error.
    async fn answer(session: Option<Session>) -> Option<(Result<LeaderResponse, Status>, Option<Session>)> {
        let mut session = session?;
        let told = tokio::select! {
            told = session.leaders.next() => told.map_err(|error| failed(&error)),
            ending = session.endings.reached() => Err(ending.into()),
        };
        match told {
            Ok(At { revision, answer: leader }) => {
                let header = session.context.header(revision);
                let answer = LeaderResponse { header, kv: Some(translate::pair(leader)) };
                Some((Ok(answer), Some(session)))
            }
            Err(status) => {
                session.call.end(status.code());
                Some((Err(status), None))
            }
        }
    }
}

/// The leaders of an election, one after the other.
struct Leaders {
    store: Store,
    queue: Queue,
    /// A watch of the leader's key; `None` while it is not known who leads.
    followed: Option<WatchStream>,
    /// What the leader has proclaimed and was not told yet.
    known: VecDeque<At<KeyValue>>,
}

impl Leaders {
    /// The next leader, or the next value of the same.
    async fn next(&mut self) -> raft::Result<At<KeyValue>> {
        loop {
            if let Some(known) = self.known.pop_front() {
                return Ok(known);
            }
            let Some(followed) = &mut self.followed else {
                let leader = self.first().await?;
                let key = leader.answer.key.clone();
                let start_revision = leader.revision + 1;
                let watch = WatchCreate { key, start_revision, ..WatchCreate::default() };
                self.followed = Some(self.watch(watch)?);
                return Ok(leader);
            };
            let answer = followed.next().await?;
            for event in answer.events.iter() {
                if event.delete {
                    self.followed = None;
                    break;
                }
                self.known.push_back(At { revision: answer.revision, answer: event.kv });
            }
            // What was proclaimed meanwhile is gone from the history: the newest is looked up.
            if answer.canceled {
                self.followed = None;
            }
        }
    }

    /// The leader, or whoever is the first to become one.
    async fn first(&self) -> raft::Result<At<KeyValue>> {
        loop {
            let At { revision, answer } = self.store.range(self.queue.first()).await?;
            if let Some(leader) = answer.kvs.into_iter().next() {
                return Ok(At { revision, answer: leader });
            }
            let mut entering = self.watch(WatchCreate {
                key: self.queue.start.clone(),
                range_end: self.queue.end.clone(),
                start_revision: revision + 1,
                no_delete: true,
                ..WatchCreate::default()
            })?;
            loop {
                let answer = entering.next().await?;
                if let Some(event) = answer.events.iter().next() {
                    return Ok(At { revision: event.kv.mod_revision, answer: event.kv });
                }
                if answer.canceled {
                    break;
                }
            }
        }
    }

    /// Begins a watch, if the caller may read what it is about.
    fn watch(&self, create: WatchCreate) -> raft::Result<WatchStream> {
        self.store.check_read(&create.key, &create.range_end)?;
        let mut stream = self.store.watch_stream();
        stream.create(create);
        Ok(stream)
    }
}
