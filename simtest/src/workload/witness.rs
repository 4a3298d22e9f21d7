//! The witness watches all keys from the start of the run. Its events show which requests with an unknown
//! outcome took effect, and give the checkers a total order of all writes.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client::WatchLink;
use crate::history::{Stream, StreamEnd};
use crate::op::{WatchCreate, WatchRequest};
use crate::workload::Phase;
use crate::workload::clients::Agent;

/// Pause between two tries, and between two requests for progress when the run ends.
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Witness {
    pub(crate) agent: Agent,
    pub(crate) phase: watch::Receiver<Phase>,
    /// The next revision to receive.
    pub(crate) next: i64,
}

impl Witness {
    /// Watches until it reaches the final revision or times out.
    pub(crate) async fn run(mut self) -> Vec<Stream> {
        let mut streams = Vec::new();
        let mut deadline = None;
        for member in (0..self.agent.members.len()).cycle() {
            let stream = self.stream(member, &mut deadline).await;
            let done = stream.drained || deadline.is_some_and(|deadline| Instant::now() >= deadline);
            streams.push(stream);
            if done || self.phase.has_changed().is_err() {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        streams
    }

    async fn stream(&mut self, member: usize, deadline: &mut Option<Instant>) -> Stream {
        let all = Bytes::from_static(b"\0");
        let create = WatchRequest::Create(WatchCreate {
            key: all.clone(),
            range_end: all,
            start_revision: self.next,
            ..WatchCreate::default()
        });
        let mut stream = Stream {
            client: self.agent.client,
            requests: vec![(self.agent.clock.now(), create.clone())],
            messages: Vec::new(),
            end: (self.agent.clock.now(), StreamEnd::Left),
            drained: false,
        };
        let end = match self.agent.watch(member, &create).await {
            Ok(mut link) => self.follow(&mut stream, &mut link, deadline).await,
            Err(refusal) => StreamEnd::Broken(refusal),
        };
        stream.end = (self.agent.clock.now(), end);
        stream
    }

    async fn follow(
        &mut self,
        stream: &mut Stream,
        link: &mut WatchLink,
        deadline: &mut Option<Instant>,
    ) -> StreamEnd {
        loop {
            let ending = self.phase.borrow().ending();
            if let Some(revision) = ending {
                let until = *deadline.get_or_insert_with(|| Instant::now() + self.agent.options.settle);
                stream.drained = self.next > revision;
                if stream.drained || Instant::now() >= until {
                    return StreamEnd::Left;
                }
                // A half-open connection is detected only by sending on it.
                stream.requests.push((self.agent.clock.now(), WatchRequest::Progress));
                link.send(&WatchRequest::Progress);
            }
            tokio::select! {
                biased;
                message = link.receive() => match message {
                    Ok(message) => {
                        if let Some(last) = message.events.last() {
                            self.next = last.kv.mod_revision + i64::from(!message.fragment);
                            let mut known = self.agent.known.lock();
                            known.witnessed = known.witnessed.max(self.next - 1);
                            known.newest = known.newest.max(message.revision);
                        }
                        let canceled = message.canceled;
                        stream.messages.push((self.agent.clock.now(), message));
                        if canceled {
                            return StreamEnd::Left;
                        }
                    }
                    Err(refusal) => return StreamEnd::Broken(refusal),
                },
                changed = self.phase.changed() => {
                    if changed.is_err() {
                        return StreamEnd::Left;
                    }
                }
                () = tokio::time::sleep(PAUSE), if ending.is_some() => {}
            }
        }
    }
}
