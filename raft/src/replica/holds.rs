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
const HOLD: Duration = Duration::from_secs(10);

/// The log entries and raft snapshots retained for peers that are rebuilding their stores.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    held: Mutex<BTreeMap<u64, Held>>,
    /// The member that has consent to discard its store, and when the consent was granted.
    consent: Mutex<Option<(u64, Instant)>>,
}

/// The log entries and raft snapshot retained for one peer.
#[derive(Debug)]
struct Held {
    /// The time of the peer's last request.
    at: Instant,
    /// The raft index of each group after which the peer needs the log. Every member records this, so that
    /// any leader retains those entries.
    behind: Indexes,
    /// The raft snapshot that the peer copies from this member, and the indexes at which it ends.
    image: Option<(Indexes, Arc<Image>)>,
}

impl Held {
    fn new(behind: Indexes) -> Self {
        Held { at: Instant::now(), behind, image: None }
    }
}

impl Holds {
    /// Retains for `member` the log entries after the raft indexes `behind`. A home index of `u64::MAX`
    /// instead releases its hold, and its consent to discard its store.
    pub(crate) fn hold(&self, member: u64, behind: Indexes) {
        if behind.get(&crate::types::HOME) == Some(&u64::MAX) {
            self.consent.lock().take_if(|(holder, _)| *holder == member);
            self.held.lock().remove(&member);
            return;
        }
        let mut held = Held::new(behind);
        let mut holds = self.held.lock();
        let image = holds.remove(&member).and_then(|before| before.image);
        // If the peer's indexes differ from the snapshot's, it is now copying from another member.
        held.image = image.filter(|(ends, _)| held.behind.is_empty() || *ends == held.behind);
        holds.insert(member, held);
    }

    /// Retains the raft snapshot that a member starts to copy, which ends at `ends`.
    pub(crate) fn show(&self, member: u64, ends: Indexes, image: Image) {
        let mut holds = self.held.lock();
        let held = holds.entry(member).or_insert_with(|| Held::new(Indexes::new()));
        held.image = Some((ends, Arc::new(image)));
    }

    pub(crate) fn image(&self, member: u64) -> Option<Arc<Image>> {
        self.held.lock().get(&member)?.image.as_ref().map(|(_, image)| Arc::clone(image))
    }

    /// Releases expired holds, and all raft snapshots if the disk `is_short` of space.
    pub(crate) fn let_go(&self, is_short: bool) {
        let mut holds = self.held.lock();
        holds.retain(|_, held| held.at.elapsed() < HOLD);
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
        let copies = |holder| self.held.lock().get(&holder).is_some_and(|held| held.at.elapsed() < HOLD);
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
        holds.retain(|_, held| held.at.elapsed() < HOLD);
        holds.values().map(|held| held.behind.get(&group).copied().unwrap_or(0)).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::{Engine, Options};

    use super::*;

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
            holds.hold(1, Indexes::new());
            holds.show(1, ends(5), engine.image().expect("nothing was compacted"));
            tokio::time::advance(Duration::from_secs(5)).await;
            holds.hold(1, told);
            tokio::time::advance(Duration::from_secs(wait)).await;
            holds.let_go(is_short);
            assert_eq!(holds.image(1).is_some(), want, "{why}");
        }
    }
}
