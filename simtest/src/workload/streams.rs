//! A watch client. It randomly creates and cancels watches on a stream, and requests progress notifications.
//! When it closes the stream or the stream breaks, it resumes the watches on a new one. A stream that is
//! healthy at the end of a window stays open for the next.

use std::collections::VecDeque;
use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client::WatchLink;
use crate::history::{Clock, Resumed, Stream, StreamEnd};
use crate::op::{WatchCreate, WatchMessage, WatchRequest};
use crate::workload::chance::permille;
use crate::workload::clients::Agent;
use crate::workload::{Phase, Profile, kubernetes, mixed};

/// Maximum number of concurrent watches on a stream.
const WATCHES_MAX: usize = 4;

/// Longest pause between two requests of a stream.
const PAUSE_MAX: Duration = Duration::from_millis(80);

/// Pause between two requests for progress when the run ends, and between two tries to open a stream.
const DRAIN_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Watcher {
    pub(crate) agent: Agent,
    pub(crate) profile: Profile,
    pub(crate) random: StdRng,
    pub(crate) phase: watch::Receiver<Phase>,
    /// When the client stops waiting for its watches to catch up; `None` until the run ends.
    pub(crate) deadline: Option<Instant>,
}

/// What a watching client saw.
pub(crate) struct Watched {
    pub(crate) client: u32,
    pub(crate) streams: Vec<Stream>,
    /// The resumed watches. Their stream indexes refer to `streams`.
    pub(crate) resumed: Vec<Resumed>,
    /// Whether all watches caught up to the final revision.
    pub(crate) settled: bool,
    /// The stream that stays open for the next window, if any.
    pub(crate) kept: Option<Kept>,
}

/// A drained stream that stays open between two windows.
#[derive(Debug)]
pub(crate) struct Kept {
    link: WatchLink,
    lives: Vec<Live>,
    /// The last revision of the window.
    revision: i64,
}

/// An active watch, or one to resume on the next stream.
#[derive(Debug, Clone)]
struct Live {
    create: WatchCreate,
    /// The watch id, once the create response has arrived.
    id: Option<i64>,
    /// The index of the create request among the stream's requests.
    request: usize,
    /// The first revision not yet received completely, from which the watch would resume.
    next: i64,
    /// Whether `next` comes from a progress notification.
    bookmark: bool,
    /// Whether the client has asked to cancel this watch.
    leaving: bool,
}

/// What the client does next.
enum Turn {
    /// Keeps using this stream.
    Stay,
    /// Closes the stream, and opens another unless it is drained.
    Leave,
}

impl Watcher {
    /// Watches until the run ends and the watches have caught up or timed out.
    pub(crate) async fn run(mut self, mut before: Option<Kept>) -> Watched {
        let (mut streams, mut resumed) = (Vec::new(), Vec::new());
        let mut lives: Vec<Live> = Vec::new();
        loop {
            let ending = self.phase.borrow().ending().is_some();
            let given_up = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
            if ending && (lives.is_empty() || given_up) {
                let settled = lives.is_empty();
                return Watched { client: self.agent.client, streams, resumed, settled, kept: None };
            }
            let number = streams.len();
            let Open { stream, lives: left, links, kept, .. } = match before.take() {
                Some(before) => self.go_on(before).await,
                None => self.stream(std::mem::take(&mut lives)).await,
            };
            lives = left;
            resumed.extend(links.into_iter().map(|(from, to, bookmark)| Resumed {
                from: (number.wrapping_sub(1), from),
                to: (number, to),
                bookmark,
            }));
            let drained = stream.drained;
            streams.push(stream);
            if drained {
                return Watched { client: self.agent.client, streams, resumed, settled: true, kept };
            }
            tokio::time::sleep(DRAIN_PAUSE).await;
        }
    }

    /// Continues a stream from the previous window, until it ends or is kept again.
    async fn go_on(&mut self, before: Kept) -> Open {
        let mut open =
            Open::again(self.agent.client, self.agent.clock.clone(), before.lives, before.revision);
        let end = self.follow(&mut open, before.link).await;
        open.end(end)
    }

    /// Opens a stream, resumes the watches in `before`, and runs until the stream ends or is kept.
    async fn stream(&mut self, before: Vec<Live>) -> Open {
        let mut open = Open::new(self.agent.client, self.agent.clock.clone());
        for live in before {
            let confirmed = live.id.is_some();
            let mut create = live.create.clone();
            if confirmed {
                create.start_revision = live.next;
                open.links.push((live.request, open.stream.requests.len(), live.bookmark));
            }
            open.note_create(create);
        }
        if open.lives.is_empty() {
            let create = self.create();
            open.note_create(create);
        }
        let member = self.random.random_range(0..self.agent.members.len());
        let first = open.stream.requests[0].1.clone();
        let link = match self.agent.watch(member, &first).await {
            Ok(link) => link,
            Err(refusal) => return open.end(StreamEnd::Broken(refusal)),
        };
        for (_, request) in &open.stream.requests[1..] {
            link.send(request);
        }
        let end = self.follow(&mut open, link).await;
        open.end(end)
    }

    /// Reads messages and makes requests until the stream ends or the client leaves it. One that can go on in
    /// the next window is put into `open.kept`.
    async fn follow(&mut self, open: &mut Open, mut link: WatchLink) -> StreamEnd {
        loop {
            let ending = self.phase.borrow().ending();
            let pause = match ending {
                Some(_) => DRAIN_PAUSE,
                None => self.random.random_range(Duration::from_millis(1)..PAUSE_MAX),
            };
            let tick = tokio::time::sleep(pause);
            tokio::pin!(tick);
            let mut phase = self.phase.clone();
            phase.mark_unchanged();
            // Receive messages until the pause is over, then send one request.
            loop {
                tokio::select! {
                    biased;
                    () = &mut tick => break,
                    changed = phase.changed(), if ending.is_none() => {
                        // The driver was dropped, so the run is aborted.
                        if changed.is_err() {
                            return StreamEnd::Left;
                        }
                        break;
                    }
                    message = link.receive() => match message {
                        Ok(message) => {
                            open.take(message, ending);
                            if open.stream.drained {
                                let revision = ending.unwrap_or_default();
                                let kept = || Kept { link, lives: open.lives.clone(), revision };
                                open.kept = open.is_whole().then(kept);
                                return StreamEnd::Left;
                            }
                        }
                        Err(refusal) => return StreamEnd::Broken(refusal),
                    },
                }
            }
            let turn = match ending {
                None => self.act(open, &link),
                Some(revision) => {
                    let until =
                        *self.deadline.get_or_insert_with(|| Instant::now() + self.agent.options.settle);
                    if Instant::now() >= until { Turn::Leave } else { drain(open, &link, revision) }
                }
            };
            if matches!(turn, Turn::Leave) {
                return StreamEnd::Left;
            }
        }
    }

    fn create(&mut self) -> WatchCreate {
        let known = self.agent.known.lock();
        match self.profile {
            Profile::Mixed => mixed::watch(&mut self.random, &known),
            Profile::Kubernetes => kubernetes::watch(&mut self.random, &known),
        }
    }

    /// Takes one random action: creates or cancels a watch, closes the stream, or requests progress.
    fn act(&mut self, open: &mut Open, link: &WatchLink) -> Turn {
        let (create, cancel, leave) = match self.profile {
            Profile::Mixed => (350, 150, 30),
            Profile::Kubernetes => (200, 20, 15),
        };
        let choice = self.random.random_range(0..1000);
        if choice < create {
            if open.lives.len() < WATCHES_MAX {
                let create = self.create();
                link.send(&open.note_create(create));
            }
        } else if choice < create + cancel {
            let at = self.random.random_range(0..=open.lives.len());
            if let Some(live) = open.lives.get_mut(at) {
                if let Some(id) = live.id.filter(|_| !live.leaving) {
                    live.leaving = true;
                    link.send(&open.note(WatchRequest::Cancel { watch_id: id }));
                }
            } else {
                // Cancel an unknown id, which must get no response.
                link.send(&open.note(WatchRequest::Cancel { watch_id: 77 }));
            }
        } else if choice < create + cancel + leave {
            // Most watches resume on the next stream.
            let random = &mut self.random;
            open.lives.retain(|_| permille(random, 850));
            return Turn::Leave;
        } else {
            link.send(&open.note(WatchRequest::Progress));
        }
        Turn::Stay
    }
}

/// Requests progress, to learn whether the stream has reached `revision`. First cancels the watches that
/// start after it, since they would suppress the notification.
fn drain(open: &mut Open, link: &WatchLink, revision: i64) -> Turn {
    let mut cancels = Vec::new();
    for live in &mut open.lives {
        if live.create.start_revision > revision
            && !live.leaving
            && let Some(id) = live.id
        {
            live.leaving = true;
            cancels.push(id);
        }
    }
    for watch_id in cancels {
        link.send(&open.note(WatchRequest::Cancel { watch_id }));
    }
    if open.lives.is_empty() && open.creating.is_empty() {
        open.stream.drained = true;
        return Turn::Leave;
    }
    if open.compacted {
        return Turn::Leave;
    }
    link.send(&open.note(WatchRequest::Progress));
    Turn::Stay
}

/// The client-side state of an open stream.
struct Open {
    clock: Clock,
    stream: Stream,
    lives: Vec<Live>,
    /// Indexes of the create requests that await a response. Responses arrive in this order.
    creating: VecDeque<usize>,
    /// Whether a compaction canceled a watch. etcd then ignores progress requests on the stream.
    compacted: bool,
    /// For each resumed watch: its create request on the previous stream and on this one, and its `bookmark`.
    links: Vec<(usize, usize, bool)>,
    /// The stream's connection, if it stays open for the next window.
    kept: Option<Kept>,
}

impl Open {
    fn new(client: u32, clock: Clock) -> Open {
        let end = (clock.now(), StreamEnd::Left);
        let (requests, messages) = (Vec::new(), Vec::new());
        let stream = Stream { client, requests, messages, end, drained: false };
        let (lives, creating, links) = Default::default();
        Open { clock, stream, lives, creating, compacted: false, links, kept: None }
    }

    /// Records a kept stream in a new window as if its watches had just been created.
    fn again(client: u32, clock: Clock, lives: Vec<Live>, revision: i64) -> Open {
        let mut open = Open::new(client, clock);
        for live in lives {
            let watch_id = live.id.expect("it was created, or the stream would not be whole");
            open.note_create(WatchCreate { start_revision: live.next, watch_id, ..live.create });
            open.take(WatchMessage { revision, watch_id, created: true, ..WatchMessage::default() }, None);
        }
        open
    }

    /// Whether the stream can be kept: it has watches, no create or cancel is pending, and none was
    /// compacted.
    fn is_whole(&self) -> bool {
        let stays = |live: &Live| live.id.is_some() && !live.leaving;
        !self.compacted && !self.lives.is_empty() && self.lives.iter().all(stays)
    }

    fn note(&mut self, request: WatchRequest) -> WatchRequest {
        self.stream.requests.push((self.clock.now(), request.clone()));
        request
    }

    fn note_create(&mut self, create: WatchCreate) -> WatchRequest {
        let request = self.stream.requests.len();
        self.creating.push_back(request);
        let (next, id) = (create.start_revision, None);
        let live = Live { create: create.clone(), id, request, next, bookmark: false, leaving: false };
        self.lives.push(live);
        self.note(WatchRequest::Create(create))
    }

    /// Processes a message. Once the run ends, `ending` is the revision that the stream must reach.
    fn take(&mut self, message: WatchMessage, ending: Option<i64>) {
        let quiet = message.events.is_empty() && !message.created && !message.canceled;
        if message.created {
            if let Some(request) = self.creating.pop_front() {
                if message.canceled {
                    self.lives.retain(|live| live.request != request);
                } else if let Some(live) = self.lives.iter_mut().find(|live| live.request == request) {
                    live.id = Some(message.watch_id);
                    if live.next == 0 {
                        live.next = message.revision + 1;
                    }
                }
            }
        } else if message.canceled {
            self.compacted |= message.compact_revision > 0;
            self.lives.retain(|live| live.id != Some(message.watch_id));
        } else if quiet && message.watch_id == -1 {
            for live in self.lives.iter_mut().filter(|live| live.id.is_some()) {
                live.progress(message.revision);
            }
            if ending.is_some_and(|revision| message.revision >= revision) && self.creating.is_empty() {
                self.stream.drained = true;
            }
        } else if let Some(live) = self.lives.iter_mut().find(|live| live.id == Some(message.watch_id)) {
            match message.events.last() {
                None => live.progress(message.revision),
                Some(last) => {
                    // After a fragment the rest of its last revision is still due.
                    live.next = last.kv.mod_revision + i64::from(!message.fragment);
                    live.bookmark = false;
                }
            }
        }
        self.stream.messages.push((self.clock.now(), message));
    }

    fn end(mut self, end: StreamEnd) -> Open {
        self.stream.end = (self.clock.now(), end);
        self.lives.retain(|live| !live.leaving);
        self
    }
}

impl Live {
    fn progress(&mut self, revision: i64) {
        if revision >= self.next {
            self.next = revision + 1;
            self.bookmark = true;
        }
    }
}
