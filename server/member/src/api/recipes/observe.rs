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
use crate::api::Context;
use crate::api::call::{Call, Endings};
use crate::protocol::pb::v3electionpb::LeaderResponse;
use crate::protocol::translate;

/// The response stream of an Observe call.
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

/// The state of an Observe stream.
struct Session {
    context: Arc<Context>,
    call: Call,
    endings: Endings,
    leaders: Leaders,
}

impl Session {
    /// Returns the next response and the remaining stream state. The stream ends after an error.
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

/// Yields the successive leaders of an election.
struct Leaders {
    store: Store,
    queue: Queue,
    /// A watch on the leader's key; `None` while the leader is unknown.
    followed: Option<WatchStream>,
    /// Proclaimed values that have not been sent yet.
    known: VecDeque<At<KeyValue>>,
}

impl Leaders {
    /// The next leader, or the current leader's next value.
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
            // The watched revisions were compacted, so look up the current leader again.
            if answer.canceled {
                self.followed = None;
            }
        }
    }

    /// The current leader. If there is none, waits for the first candidate.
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

    /// Starts a watch, if the caller may read its keys.
    fn watch(&self, create: WatchCreate) -> raft::Result<WatchStream> {
        self.store.check_read(&create.key, &create.range_end)?;
        let mut stream = self.store.watch_stream();
        stream.create(create);
        Ok(stream)
    }
}
