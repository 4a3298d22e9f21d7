//! Decides which append requests the leader delays. Each request wakes a follower, and one with entries also
//! costs it a sync and the leader a response, however little it holds.
//!
//! A COMMIT NOTICE is a request without entries, which only carries the commit index. The next append or
//! heartbeat carries that index too, so a notice matters only to requests and watchers that wait on the
//! follower:
//!
//! | follower | its notice |
//! | --- | --- |
//! | has watchers, or several groups | is sent at once |
//! | waits for an index that this leader named in a response | is sent at once ([`Awaited`]) |
//! | is idle, and the last two entries were less than [`DELAY_MAX`] apart | waits for the next append, at most until [`DELAY_MAX`] after the last |
//! | is idle, and writes are rarer | is sent at once: no append is likely to replace it |
//!
//! Each append response says whether the follower is idle: it has no watchers, and there is one raft group.
//!
//! A TRAILING FOLLOWER is an idle one without clients, whose acknowledgements arrive after the others have
//! committed the entries. Its entries are batched: they wait for the first entry that comes [`BATCH_INTERVAL`]
//! or more after the last append, and at most as long as a notice. That entry goes to all followers at once, so
//! a follower that has become faster stops trailing. So does one that a stalled peer's quorum now needs.
//!
//! INVARIANT: no follower trails whose acknowledgement committed the last committed entry. So a quorum gets
//! each entry at once, whatever the membership.
//!
//! Safety does not depend on any of this: to raft, a request is only late or lost.

use std::pin::Pin;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::types::{TypeConfig, position};

/// Maximum delay of a request to an idle follower. It adds to the staleness of serializable reads there, and
/// to the latency of a write if the faster follower stalls.
const DELAY_MAX: Duration = Duration::from_millis(10);
/// Minimum interval between appends to a trailing follower.
const BATCH_INTERVAL: Duration = Duration::from_millis(5);
/// Entries of this many bytes are not delayed.
const BATCH_BYTES: usize = 64 * 1024;
/// A follower trails only if this many of its last eight acknowledgements were late, including the last.
const LATE_MIN: u32 = 4;
/// How long a follower counts as having clients after it has awaited an index.
const CLIENTS_FOR: Duration = Duration::from_secs(1);

/// For each peer, what it must apply before it can use the responses from this member.
#[derive(Debug, Default)]
pub struct Awaited(Mutex<VecMap<u64, watch::Sender<Wait>>>);

#[derive(Debug, Default)]
struct Wait {
    /// The highest raft index of the home log that a response has named.
    index: u64,
    /// The time of the last such response.
    at: Option<Instant>,
}

impl Awaited {
    /// Records that `member` waits to apply `index`, so that it gets the entries and their commit notice without
    /// delay.
    pub fn raise(&self, member: u64, index: u64) {
        self.0.lock().entry(member).or_default().send_if_modified(|wait| {
            let is_higher = index > wait.index;
            *wait = Wait { index: index.max(wait.index), at: Some(Instant::now()) };
            is_higher
        });
    }
}

/// Schedules the requests of one replication stream.
pub(super) struct Delays {
    awaited: watch::Receiver<Wait>,
    /// Whether the follower reported being idle in its last response.
    is_follower_idle: bool,
    /// One bit for each of the last responses, the newest lowest: whether its entries were already committed.
    late: u8,
    /// The commit index in the last request from raft.
    commit: u64,
    /// The commit index in the last request that was sent.
    sent_commit: u64,
    /// When raft last provided entries.
    taken_at: Option<Instant>,
    /// Whether that was less than [`DELAY_MAX`] after the previous ones.
    is_frequent: bool,
    /// When entries were last sent.
    sent_at: Instant,
    /// The timer for the held request. It is reused, which is cheaper than creating one for each.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Delays {
    pub(super) fn new(awaited: &Awaited, follower: u64) -> Self {
        Delays {
            awaited: awaited.0.lock().entry(follower).or_default().subscribe(),
            is_follower_idle: false,
            late: 0,
            commit: 0,
            sent_commit: 0,
            taken_at: None,
            is_frequent: false,
            sent_at: Instant::now(),
            timer: None,
        }
    }

    /// Records a request from raft.
    pub(super) fn taking(&mut self, request: &AppendEntriesRequest<TypeConfig>) {
        self.commit = request.leader_commit.map_or(0, |id| position(&id).1);
        if !request.entries.is_empty() {
            let now = Instant::now();
            self.is_frequent = self.taken_at.replace(now).is_some_and(|last| now - last < DELAY_MAX);
        }
    }

    /// Records that a request is about to be sent, which includes all that was taken.
    pub(super) fn sending(&mut self, request: &AppendEntriesRequest<TypeConfig>) {
        self.sent_commit = self.commit;
        if !request.entries.is_empty() {
            self.sent_at = Instant::now();
        }
    }

    /// Records the response to a request that ended at raft index `last`.
    pub(super) fn responded(&mut self, last: u64, is_idle: bool) {
        self.late = (self.late << 1) | u8::from(last <= self.commit);
        self.is_follower_idle = is_idle;
    }

    /// Whether the entries of `request` may wait for further ones.
    pub(super) fn may_batch(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let bytes = request.entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(batch) => batch.body.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => BATCH_BYTES,
        });
        self.is_trailing() && self.sent_at.elapsed() < BATCH_INTERVAL && bytes.sum::<usize>() < BATCH_BYTES
    }

    fn is_trailing(&self) -> bool {
        self.is_follower_idle
            && self.late & 1 == 1
            && self.late.count_ones() >= LATE_MIN
            && self.awaited.borrow().at.is_none_or(|at| at.elapsed() >= CLIENTS_FOR)
    }

    /// Waits until the held request should be sent. Cancel safe.
    pub(super) async fn until_due(&mut self, has_entries: bool) {
        let may_wait = if has_entries { self.is_trailing() } else { self.is_follower_idle };
        if may_wait && self.is_frequent {
            let deadline = self.sent_at + DELAY_MAX;
            let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
            if timer.deadline() != deadline {
                timer.as_mut().reset(deadline);
            }
            let sent_commit = self.sent_commit;
            tokio::select! {
                biased;
                _ = self.awaited.wait_for(|wait| wait.index > sent_commit) => {}
                () = timer => {}
            }
        } else {
            // The clients that wait for the commit on this member get their responses first.
            tokio::task::yield_now().await;
        }
    }
}
