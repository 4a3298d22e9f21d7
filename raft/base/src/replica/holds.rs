//! Retains log entries and raft snapshots (images) for peers that are rebuilding their stores.
//!
//! One HOLD covers a peer's copy, its verification and its catch-up. The peer's requests renew it, and then the
//! entries that the peer acknowledges to this member as its leader. It ends when the peer has caught up, expires
//! after [`HOLD`] without progress, and is revoked if it takes too much disk space.

use std::sync::Arc;
use std::time::Duration;

use engine::Image;
use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::time::Instant;

use super::backlogs::{Backlogs, STALL};
use super::rebuilds::Rebuilds;
use crate::types::HOME;

/// Raft indexes by group.
pub type Indexes = VecMap<GroupId, u64>;

/// How long a hold lasts after the peer's last progress. Its link may be broken for a while.
pub const HOLD: Duration = Duration::from_secs(60);

/// The log entries and raft snapshots retained for peers that are rebuilding their stores.
#[derive(Debug, Default)]
pub struct Holds {
    held: Mutex<VecMap<u64, Held>>,
    /// The member that has consent to discard its store, and when the consent was granted.
    consent: Mutex<Option<(u64, Instant)>>,
    pub backlogs: Backlogs,
    pub rebuilds: Rebuilds,
}

/// The log entries and raft snapshot retained for one peer.
#[derive(Debug)]
struct Held {
    /// When the peer last requested the hold.
    requested_at: Instant,
    /// When the hold expires, unless it is renewed.
    until: Instant,
    /// The raft index of each group after which the peer needs the log. Every member records this, so that
    /// any leader retains those entries. A missing group counts as 0.
    behind: Indexes,
    /// The raft snapshot that the peer may copy from this member.
    image: Option<Arc<Image>>,
    /// A revoked hold retains nothing, and stays revoked until the peer starts another copy.
    is_revoked: bool,
}

impl Held {
    fn new(behind: Indexes) -> Self {
        let now = Instant::now();
        Held { requested_at: now, until: now + HOLD, behind, image: None, is_revoked: false }
    }

    fn lasts(&self) -> bool {
        Instant::now() < self.until
    }

    /// Whether the peer may still be building its store. It may run on its old one meanwhile.
    fn is_building(&self) -> bool {
        self.lasts() && (self.image.is_some() || self.requested_at.elapsed() < STALL)
    }

    fn index(&self, group: GroupId) -> u64 {
        self.behind.get(&group).copied().unwrap_or(0)
    }

    fn revoke(&mut self, member: u64) {
        if !self.is_revoked {
            tracing::warn!(
                peer = %format_args!("{member:x}"),
                "writes during a peer's copy exceed --kept-log-bytes and half of the free disk space; the copy may have to start over"
            );
        }
        (self.is_revoked, self.image) = (true, None);
    }
}

impl Holds {
    /// Retains for `member` the log entries after the raft indexes `behind`, and its pinned snapshot if it
    /// `keeps_image`. A home index of `u64::MAX` instead releases its hold, and its consent to discard its store.
    /// Returns `false` if the hold is revoked.
    pub fn hold(&self, member: u64, behind: Indexes, keeps_image: bool) -> bool {
        let mut holds = self.held.lock();
        let (before, mut held) = (holds.remove(&member), Held::new(behind));
        if held.index(HOME) == u64::MAX {
            self.consent.lock().take_if(|(holder, _)| *holder == member);
            return true;
        }
        if let Some(before) = before {
            held.is_revoked = before.is_revoked && before.behind == held.behind;
            held.image = before.image.filter(|_| keeps_image);
        }
        // A peer that has the whole snapshot needs only the log after it.
        let is_start = held.behind.is_empty();
        self.rebuilds.note_copy(member, is_start, held.is_revoked || !is_start && !keeps_image);
        !holds.entry(member).or_insert(held).is_revoked
    }

    /// Retains a raft snapshot for `member`, unless it has one.
    pub fn pin(&self, member: u64, image: impl FnOnce() -> Option<Image>) {
        let mut holds = self.held.lock();
        let held = holds.entry(member).or_insert_with(|| Held::new(Indexes::new()));
        held.image = held.image.take().or_else(|| image().map(Arc::new));
    }

    pub fn image(&self, member: u64) -> Option<Arc<Image>> {
        self.held.lock().get(&member)?.image.clone()
    }

    /// Records that `member` has the log of `group` up to raft index `has`; `u64::MAX` once it has caught up.
    pub fn note_progress(&self, member: u64, group: GroupId, has: u64) {
        let mut holds = self.held.lock();
        let is_progress = |held: &&mut Held| held.lasts() && !held.is_building() && has > held.index(group);
        if let Some(held) = holds.get_mut(&member).filter(is_progress) {
            held.behind.insert(group, has);
            held.until = Instant::now() + HOLD;
        }
    }

    /// The raft index after which `member` needs the log of `group`, if its hold keeps the log floor at `floor`.
    pub fn reached(&self, member: u64, group: GroupId, floor: u64) -> Option<u64> {
        let holds = self.held.lock();
        let held = holds.get(&member).filter(|held| held.lasts() && !held.is_revoked)?;
        held.behind.get(&group).copied().filter(|index| *index <= floor)
    }

    pub fn revoke(&self, member: u64) {
        self.held.lock().get_mut(&member).into_iter().for_each(|held| held.revoke(member));
    }

    /// Releases expired holds, and all raft snapshots if the disk `is_short` of space. Revokes each hold for which
    /// the disk `lacks_room`, given the raft index of the home log after which it retains that log.
    pub fn let_go(&self, is_short: bool, lacks_room: impl Fn(u64) -> bool) {
        let mut holds = self.held.lock();
        holds.retain(|_, held| held.lasts());
        for (member, held) in holds.iter_mut() {
            if held.behind.get(&HOME).is_some_and(|index| lacks_room(*index)) {
                held.revoke(*member);
            }
            if held.image.take_if(|_| is_short).is_some() {
                let to = format_args!("{member:x}");
                tracing::warn!(%to, "low on disk space; retaining the snapshot for a peer only until the next compaction");
            }
        }
    }

    /// Grants `member` consent to discard its store. Returns `false` if another member was granted consent
    /// recently, or is still copying its new store.
    pub fn consent_to(&self, member: u64) -> bool {
        let (holds, mut consent) = (self.held.lock(), self.consent.lock());
        let copies = |holder| holds.get(&holder).is_some_and(Held::is_building);
        let is_free =
            consent.is_none_or(|(holder, at)| holder == member || at.elapsed() >= STALL && !copies(holder));
        if is_free {
            *consent = Some((member, Instant::now()));
        }
        is_free
    }

    /// The highest raft index up to which `group`'s log may be purged without affecting a rebuilding peer;
    /// `u64::MAX` if there is none.
    pub fn floor(&self, group: GroupId) -> u64 {
        let holds = self.held.lock();
        let granted = holds.values().filter(|held| held.lasts() && !held.is_revoked);
        granted.map(|held| held.index(group)).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::{Engine, Options};

    use super::*;

    fn ends(index: u64) -> Indexes {
        Indexes::from([(HOME, index)])
    }

    #[tokio::test(start_paused = true)]
    async fn a_revoked_hold_retains_nothing_until_the_next_copy() {
        let holds = Holds::default();
        holds.hold(1, Indexes::new(), false);
        holds.let_go(false, |_| true);
        assert_eq!(holds.floor(HOME), 0, "the log from before a copy is not its cost");
        assert_eq!((holds.hold(1, ends(5), true), holds.floor(HOME)), (true, 5));
        assert_eq!([4, 5].map(|floor| holds.reached(1, HOME, floor)), [None, Some(5)]);
        holds.let_go(false, |index| index == 5);
        assert_eq!((holds.hold(1, ends(5), true), holds.floor(HOME)), (false, u64::MAX));
        assert_eq!((holds.hold(1, ends(9), true), holds.floor(HOME)), (true, 9));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_follows_the_catch_up_and_ends_with_it() {
        for (steps, want, why) in [
            (&[(5, 9)][..], 5, "the member may acknowledge entries with its old store"),
            (&[(50, 9), (50, 20), (50, 20)], 20, "progress renews it"),
            (&[(50, 9), (60, 9)], u64::MAX, "it expires without progress"),
            (&[(10, u64::MAX), (1, 9)], u64::MAX, "the member has caught up"),
        ] {
            let holds = Holds::default();
            holds.hold(1, ends(5), false);
            for (seconds, has) in steps {
                tokio::time::advance(Duration::from_secs(*seconds)).await;
                holds.note_progress(1, HOME, *has);
            }
            assert_eq!(holds.floor(HOME), want, "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_stays_pinned_during_the_copy() {
        let engine = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("opens").engine;
        for (keeps_image, wait, is_short, want, why) in [
            (true, 59, false, true, "the copy goes on"),
            (false, 0, false, false, "the copy has ended"),
            (true, 60, false, false, "the peer is silent"),
            (true, 0, true, false, "the space is needed"),
        ] {
            let holds = Holds::default();
            holds.pin(1, || engine.image());
            holds.hold(1, ends(5), keeps_image);
            tokio::time::advance(Duration::from_secs(wait)).await;
            holds.let_go(is_short, |_| false);
            assert_eq!(holds.image(1).is_some(), want, "{why}");
        }
    }
}
