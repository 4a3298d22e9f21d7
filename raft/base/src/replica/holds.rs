//! Retains log entries and raft snapshots (images) for peers that are rebuilding their stores. A hold expires
//! if the peer stops sending requests, and is revoked if it takes too much disk space.

use std::sync::Arc;
use std::time::Duration;

use engine::Image;
use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::internal::VecMap;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::backlogs::Backlogs;
use super::rebuilds::Rebuilds;
use crate::types::HOME;

/// Raft indexes by group.
pub type Indexes = VecMap<GroupId, u64>;

/// How long log entries and a raft snapshot stay retained for a peer after its last request.
pub const HOLD: Duration = Duration::from_secs(10);
/// How long they stay retained in the middle of a copy, whose link may be broken for a while.
pub const COPY_HOLD: Duration = Duration::from_secs(60);

/// The log entries and raft snapshots retained for peers that are rebuilding their stores.
#[derive(Debug, Default)]
pub struct Holds {
    held: Mutex<VecMap<u64, Held>>,
    /// The member that has consent to discard its store, and when the consent was granted.
    consent: Mutex<Option<(u64, Instant)>>,
    renewed: Notify,
    pub backlogs: Backlogs,
    pub rebuilds: Rebuilds,
}

/// The log entries and raft snapshot retained for one peer.
#[derive(Debug)]
struct Held {
    /// When the hold expires, unless the peer renews it.
    until: Instant,
    /// The raft index of each group after which the peer needs the log. Every member records this, so that
    /// any leader retains those entries.
    behind: Indexes,
    /// The raft snapshot that the peer copies from this member, and the indexes at which it ends.
    image: Option<(Indexes, Arc<Image>)>,
    /// A revoked hold retains nothing, and stays revoked until the peer starts another copy.
    is_revoked: bool,
}

impl Held {
    fn new(behind: Indexes, duration: Duration) -> Self {
        Held { until: Instant::now() + duration, behind, image: None, is_revoked: false }
    }

    fn lasts(&self) -> bool {
        Instant::now() < self.until
    }
}

impl Holds {
    /// Retains for `member` the log entries after the raft indexes `behind`, for `duration`. A home index of `u64::MAX`
    /// instead releases its hold, and its consent to discard its store. Returns `false` if the hold is revoked.
    pub fn hold(&self, member: u64, behind: Indexes, duration: Duration) -> bool {
        if behind.get(&HOME) == Some(&u64::MAX) {
            self.consent.lock().take_if(|(holder, _)| *holder == member);
            self.held.lock().remove(&member);
            self.backlogs.forget_copy(member);
            return true;
        }
        self.rebuilds.note_copy(member, behind.is_empty());
        self.backlogs.note_copy(member, behind.clone());
        let mut held = Held::new(behind, duration);
        let mut holds = self.held.lock();
        if let Some(before) = holds.remove(&member) {
            held.is_revoked = before.is_revoked && before.behind == held.behind;
            // If the peer's indexes differ from the snapshot's, it is now copying from another member.
            held.image = before.image.filter(|(ends, _)| held.behind.is_empty() || *ends == held.behind);
        }
        let is_granted = !held.is_revoked;
        holds.insert(member, held);
        self.renewed.notify_one();
        is_granted
    }

    /// Waits until a peer's copy holds the log. Returns each such peer, with the raft index of the home log
    /// after which it needs that log. Only one task may wait.
    pub async fn until_copying(&self) -> Vec<(u64, u64)> {
        let copy = |(member, held): (&u64, &Held)| {
            held.behind.get(&HOME).filter(|_| held.lasts() && !held.is_revoked).map(|index| (*member, *index))
        };
        loop {
            let copies: Vec<_> = self.held.lock().iter().filter_map(copy).collect();
            if !copies.is_empty() {
                return copies;
            }
            self.renewed.notified().await;
        }
    }

    /// Stops retaining the log and the raft snapshot for the current copy of `member`.
    pub fn revoke(&self, member: u64) {
        if let Some(held) = self.held.lock().get_mut(&member).filter(|held| !held.is_revoked) {
            tracing::warn!(
                peer = %format_args!("{member:x}"),
                "writes during a peer's copy exceed --kept-log-bytes and half of the free disk space; the copy may have to start over"
            );
            (held.is_revoked, held.image) = (true, None);
        }
    }

    /// Revokes the hold of `member` if the log floor of `group` has reached it, and so is kept there by it.
    pub fn revoke_if_reached(&self, member: u64, group: GroupId, floor: u64) {
        let index = self.held.lock().get(&member).map(|held| held.behind.get(&group).copied().unwrap_or(0));
        if index.is_some_and(|index| index <= floor) {
            self.revoke(member);
        }
    }

    /// Retains the raft snapshot that a member starts to copy, which ends at `ends`.
    pub fn show(&self, member: u64, ends: Indexes, image: Image) {
        let mut holds = self.held.lock();
        let held = holds.entry(member).or_insert_with(|| Held::new(Indexes::new(), HOLD));
        held.image = Some((ends, Arc::new(image)));
    }

    pub fn image(&self, member: u64) -> Option<Arc<Image>> {
        self.held.lock().get(&member)?.image.as_ref().map(|(_, image)| Arc::clone(image))
    }

    /// Releases expired holds, and all raft snapshots if the disk `is_short` of space.
    pub fn let_go(&self, is_short: bool) {
        let mut holds = self.held.lock();
        holds.retain(|_, held| held.lasts());
        for (member, held) in holds.iter_mut().filter(|_| is_short) {
            if held.image.take().is_some() {
                let to = format_args!("{member:x}");
                tracing::warn!(%to, "low on disk space; retaining the snapshot for a peer only until the next compaction");
            }
        }
    }

    /// Grants `member` consent to discard its store. Returns `false` if another member was granted consent
    /// recently, or is still copying its new store.
    pub fn consent_to(&self, member: u64) -> bool {
        let mut consent = self.consent.lock();
        let copies = |holder| self.held.lock().get(&holder).is_some_and(Held::lasts);
        let is_free =
            consent.is_none_or(|(holder, at)| holder == member || at.elapsed() >= HOLD && !copies(holder));
        if is_free {
            *consent = Some((member, Instant::now()));
        }
        is_free
    }

    /// The highest raft index up to which `group`'s log may be purged without affecting a rebuilding peer;
    /// `u64::MAX` if there is none.
    pub fn floor(&self, group: GroupId) -> u64 {
        let mut holds = self.held.lock();
        holds.retain(|_, held| held.lasts());
        let granted = holds.values().filter(|held| !held.is_revoked);
        granted.map(|held| held.behind.get(&group).copied().unwrap_or(0)).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::{Engine, Options};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_revoked_hold_retains_nothing_until_the_next_copy() {
        let (holds, ends) = (Holds::default(), |index| Indexes::from([(HOME, index)]));
        assert!(holds.hold(1, ends(5), HOLD));
        assert_eq!((holds.until_copying().await, holds.floor(HOME)), (vec![(1, 5)], 5));
        holds.revoke(1);
        assert_eq!((holds.hold(1, ends(5), HOLD), holds.floor(HOME)), (false, u64::MAX));
        assert_eq!((holds.hold(1, ends(9), HOLD), holds.floor(HOME)), (true, 9));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_copied_is_kept_for_as_long_as_somebody_copies_it() {
        let engine = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("opens").engine;
        let ends = |index| Indexes::from([(0, index)]);
        for (told, wait, is_short, want, why) in [
            (ends(5), 9, false, true, "it copies from here"),
            (Indexes::new(), 9, false, true, "it does not say yet"),
            (ends(6), 0, false, false, "it copies from somebody else"),
            (ends(5), 11, false, false, "it is silent"),
            (ends(5), 0, true, false, "the space is needed"),
        ] {
            let holds = Holds::default();
            holds.hold(1, Indexes::new(), HOLD);
            holds.show(1, ends(5), engine.image().expect("nothing was compacted"));
            tokio::time::advance(Duration::from_secs(5)).await;
            holds.hold(1, told, HOLD);
            tokio::time::advance(Duration::from_secs(wait)).await;
            holds.let_go(is_short);
            assert_eq!(holds.image(1).is_some(), want, "{why}");
        }
    }
}
