//! Retains log entries and raft snapshots (images) for peers that are rebuilding their stores. A hold expires
//! if the peer stops sending requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::Image;
use engine::log::GroupId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Raft indexes by group.
pub(crate) type Indexes = BTreeMap<GroupId, u64>;

/// How long log entries and a raft snapshot stay retained for a peer after its last request.
pub(crate) const HOLD: Duration = Duration::from_secs(10);
/// How long they stay retained in the middle of a copy, whose link may be broken for a while.
pub(crate) const COPY_HOLD: Duration = Duration::from_secs(60);

/// The log entries and raft snapshots retained for peers that are rebuilding their stores.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    held: Mutex<BTreeMap<u64, Held>>,
    /// The member that has consent to discard its store, and when the consent was granted.
    consent: Mutex<Option<(u64, Instant)>>,
    backlogs: Mutex<BTreeMap<u64, Backlog>>,
}

/// The log that a standby may lack because of its copy.
#[derive(Debug)]
struct Backlog {
    /// The raft indexes at which the copy ends.
    copied: Indexes,
    /// Bytes of log that were written during the copy.
    bytes: u64,
    /// For each group, the fewest bytes that the standby has lacked since. Invariant: at most `bytes`.
    groups: BTreeMap<GroupId, u64>,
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
}

impl Held {
    fn new(behind: Indexes, duration: Duration) -> Self {
        Held { until: Instant::now() + duration, behind, image: None }
    }

    fn lasts(&self) -> bool {
        Instant::now() < self.until
    }
}

impl Holds {
    /// Retains for `member` the log entries after the raft indexes `behind`, for `duration`. A home index of `u64::MAX`
    /// instead releases its hold, and its consent to discard its store.
    pub(crate) fn hold(&self, member: u64, behind: Indexes, duration: Duration) {
        if behind.get(&crate::types::HOME) == Some(&u64::MAX) {
            self.consent.lock().take_if(|(holder, _)| *holder == member);
            self.held.lock().remove(&member);
            self.backlogs.lock().remove(&member);
            return;
        }
        let mut held = Held::new(behind, duration);
        let mut holds = self.held.lock();
        let image = holds.remove(&member).and_then(|before| before.image);
        // If the peer's indexes differ from the snapshot's, it is now copying from another member.
        held.image = image.filter(|(ends, _)| held.behind.is_empty() || *ends == held.behind);
        holds.insert(member, held);
    }

    /// Records that `bytes` of log were written during the copy of the standby `member`, which ends at `copied`.
    pub(crate) fn allow_backlog(&self, member: u64, copied: Indexes, bytes: u64) {
        self.backlogs.lock().insert(member, Backlog { copied, bytes, groups: BTreeMap::new() });
    }

    /// The bytes of log that the standby `member` lacks in `group`, beyond the fewest that it has lacked since
    /// its last copy. It has acknowledged the raft index `has`, and `bytes_after` measures the log after an
    /// index. So a standby that is catching up has no excess.
    pub(crate) fn excess_backlog(
        &self,
        member: u64,
        (group, has): (GroupId, u64),
        bytes_after: impl Fn(u64) -> u64,
    ) -> u64 {
        let mut backlogs = self.backlogs.lock();
        let Some(Backlog { copied, bytes, groups }) = backlogs.get_mut(&member) else {
            return bytes_after(has);
        };
        let lacked = bytes_after(has.max(copied.get(&group).copied().unwrap_or(0)));
        let allowed = groups.entry(group).or_insert(*bytes);
        *allowed = lacked.min(*allowed);
        lacked - *allowed
    }

    /// Retains the raft snapshot that a member starts to copy, which ends at `ends`.
    pub(crate) fn show(&self, member: u64, ends: Indexes, image: Image) {
        let mut holds = self.held.lock();
        let held = holds.entry(member).or_insert_with(|| Held::new(Indexes::new(), HOLD));
        held.image = Some((ends, Arc::new(image)));
    }

    pub(crate) fn image(&self, member: u64) -> Option<Arc<Image>> {
        self.held.lock().get(&member)?.image.as_ref().map(|(_, image)| Arc::clone(image))
    }

    /// Releases expired holds, and all raft snapshots if the disk `is_short` of space.
    pub(crate) fn let_go(&self, is_short: bool) {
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
    pub(crate) fn consent_to(&self, member: u64) -> bool {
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
    pub(crate) fn floor(&self, group: GroupId) -> u64 {
        let mut holds = self.held.lock();
        holds.retain(|_, held| held.lasts());
        holds.values().map(|held| held.behind.get(&group).copied().unwrap_or(0)).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::{Engine, Options};

    use super::*;

    #[test]
    fn a_standby_may_lack_only_what_it_has_not_caught_up_on_since_its_copy() {
        let holds = Holds::default();
        holds.allow_backlog(1, Indexes::from([(0, 100)]), 50);
        for (member, has, last, want, why) in [
            (2, 100, 150, 50, "it has made no copy"),
            (1, 0, 150, 0, "it has not acknowledged its copy yet"),
            (1, 100, 160, 10, "it falls further behind"),
            (1, 150, 170, 0, "it catches up"),
            (1, 150, 200, 30, "it may not fall back again"),
        ] {
            assert_eq!(holds.excess_backlog(member, (0, has), |index| last - index), want, "{why}");
        }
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
