//! Decides when the leader sends a commit notice: an append request without entries, which only carries the
//! commit index.
//!
//! The next append or heartbeat carries that index too, so a notice matters only to requests and watchers
//! that wait on the follower:
//!
//! | follower | its notice |
//! | --- | --- |
//! | has watchers, or several groups | is sent at once |
//! | waits for an index that this leader named in a response | is sent at once ([`Awaited`]) |
//! | is idle, and the last two appends were less than [`DELAY_MAX`] apart | waits for the next append, at most until [`DELAY_MAX`] after the last |
//! | is idle, and writes are rarer | is sent at once: no append is likely to replace it |
//!
//! Each append response says whether the follower is idle: it has no watchers, and there is one raft group.
//! Safety does not depend on any of this: to raft, a notice is only late or lost.

use std::pin::Pin;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::types::{TypeConfig, position};

/// Maximum delay of a commit notice to an idle follower. It adds to the staleness of serializable reads
/// there.
const DELAY_MAX: Duration = Duration::from_millis(10);

/// For each peer, the highest raft index of the home log that the peer must apply before it can use a
/// response from this member.
#[derive(Debug, Default)]
pub struct Awaited(Mutex<VecMap<u64, watch::Sender<u64>>>);

impl Awaited {
    /// Records that `member` waits to apply `index`, so that its commit notice is sent without delay.
    pub fn raise(&self, member: u64, index: u64) {
        self.0.lock().entry(member).or_default().send_if_modified(|awaited| {
            let is_higher = index > *awaited;
            *awaited = index.max(*awaited);
            is_higher
        });
    }
}

/// Schedules the commit notices of one replication stream.
pub(super) struct NoticeTimer {
    awaited: watch::Receiver<u64>,
    /// Whether the follower reported being idle in its last response.
    pub(super) is_follower_idle: bool,
    /// The commit index in the last request that was sent.
    sent_commit: u64,
    /// When entries were last sent.
    appended: Option<Instant>,
    /// Until when a commit notice may wait; `None` if appends are rare.
    deadline: Option<Instant>,
    /// The timer for `deadline`. It is reused, since each new timer that is the runtime's earliest costs a
    /// system call.
    timer: Option<Pin<Box<Sleep>>>,
}

impl NoticeTimer {
    pub(super) fn new(awaited: &Awaited, follower: u64) -> Self {
        NoticeTimer {
            awaited: awaited.0.lock().entry(follower).or_default().subscribe(),
            is_follower_idle: false,
            sent_commit: 0,
            appended: None,
            deadline: None,
            timer: None,
        }
    }

    /// Records a request that is about to be sent.
    pub(super) fn sending(&mut self, request: &AppendEntriesRequest<TypeConfig>) {
        self.sent_commit = request.leader_commit.map_or(0, |id| position(&id).1);
        if !request.entries.is_empty() {
            let now = Instant::now();
            let is_frequent = self.appended.replace(now).is_some_and(|last| now - last < DELAY_MAX);
            self.deadline = is_frequent.then(|| now + DELAY_MAX);
        }
    }

    /// Waits until a commit notice should be sent. Cancel safe.
    pub(super) async fn until_due(&mut self) {
        if let Some(deadline) = self.deadline.filter(|_| self.is_follower_idle) {
            let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
            if timer.deadline() != deadline {
                timer.as_mut().reset(deadline);
            }
            let sent_commit = self.sent_commit;
            tokio::select! {
                biased;
                _ = self.awaited.wait_for(|awaited| *awaited > sent_commit) => {}
                () = timer => {}
            }
        } else {
            // The clients that wait for the commit on this member get their responses first.
            tokio::task::yield_now().await;
        }
    }
}
