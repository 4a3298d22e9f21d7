//! The checks of a world with sets after its clients have ended.
//!
//! * Forgetting: each member's own index has the keys of its set and their lease attachments, and nothing
//!   else. Clients would see what is left behind only by chance: when the range moves back, or the lease
//!   ends.
//! * Progress: every queued move ends, and a set that drains can be removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use engine::{Direction, Engine, KeyRange, Space};

use super::{Owners, Sets, Stage, set_of};
use crate::client::Client;
use crate::op::{Answer, KeyValue, Put, Range, Request};
use crate::world::network::Host;
use crate::world::system;

/// How long members may take to reach the same state, and then moves to end, milliseconds.
const SETTLE_MS: u64 = 30_000;
/// This pause is longer than an observer takes to report.
const PAUSE: Duration = Duration::from_millis(300);

/// A snapshot of one member's local index.
#[derive(Debug, Clone)]
pub(super) struct Index {
    revision: i64,
    owners: Owners,
    /// Each key's mod revision and lease.
    keys: BTreeMap<Bytes, (i64, i64)>,
    /// The key count that the index derives from its weights, without a scan.
    count: u64,
    attachments: BTreeSet<(i64, Bytes)>,
}

impl Index {
    /// Reads the index of `engine` at its current revision. Returns `None` if the disk fails.
    pub(super) fn read(engine: &Engine, owners: Owners) -> Option<Index> {
        let (revision, all) = (engine.revision(), KeyRange::all());
        let scan = |space| {
            let mut found = Vec::new();
            engine.scan(space, &all, revision, Direction::Forward, usize::MAX, &mut found).ok()?;
            Some(found.into_iter())
        };
        let attachment =
            |key: Bytes| (i64::from_be_bytes(*key.first_chunk().expect("a lease id")), key.slice(8..));
        Some(Index {
            revision,
            owners,
            keys: scan(Space::Kv)?.map(|meta| (meta.key, (meta.modified.main, meta.lease))).collect(),
            count: engine.count(Space::Kv, &all, revision).ok()?,
            attachments: scan(Space::Lease)?.map(|meta| attachment(meta.key)).collect(),
        })
    }

    /// Compares the index with all `pairs` of the cluster at its revision.
    fn check(&self, host: Host, pairs: &[KeyValue]) -> Result<(), String> {
        let own = || pairs.iter().filter(|pair| self.owners.of(&pair.key) == set_of(host));
        let keys: BTreeMap<_, _> =
            own().map(|pair| (pair.key.clone(), (pair.mod_revision, pair.lease))).collect();
        let attachments: BTreeSet<_> =
            own().filter(|pair| pair.lease != 0).map(|pair| (pair.lease, pair.key.clone())).collect();
        let wrong = if let Some(key) =
            self.keys.keys().chain(keys.keys()).find(|key| self.keys.get(*key) != keys.get(*key))
        {
            format!("has {:?} for {key:?}, and must have {:?}", self.keys.get(key), keys.get(key))
        } else if let Some(attachment) = self.attachments.symmetric_difference(&attachments).next() {
            format!(
                "{} the attachment {attachment:?}",
                if attachments.contains(attachment) { "lacks" } else { "keeps" }
            )
        } else if self.count != keys.len() as u64 {
            format!("counts {} of {} keys", self.count, keys.len())
        } else {
            return Ok(());
        };
        Err(format!(
            "an index is not that of its set: at revision {}, member {} {wrong}",
            self.revision,
            host - 1
        ))
    }
}

impl Sets {
    /// Pauses the moves, and checks every member's index.
    pub(in crate::world) async fn check_paused(&self, client: Client) -> Result<(), String> {
        self.board().stage = Stage::Paused;
        self.check_indexes(client).await
    }

    /// Lets the moves and the removal of a set end, and checks every member's index again.
    pub(in crate::world) async fn check_finished(&self, mut client: Client) -> Result<(), String> {
        self.board().stage = Stage::Finishing;
        let begun = system::now_ms();
        loop {
            let (resize, has_finished_moves) = {
                let board = self.board();
                (board.resize, board.has_finished_moves)
            };
            if resize.is_none() && has_finished_moves {
                return self.check_indexes(client).await;
            }
            if system::now_ms() - begun > SETTLE_MS {
                return Err(format!("moves between sets do not end: {:?}, {resize:?}", self.board().moving));
            }
            // A drained set is needed until a compaction has passed its last move. After a failure the next
            // round tries again.
            let put = Request::Put(Put { key: Bytes::from_static(b"room"), ..Put::default() });
            if let Ok(answer) = client.ask(&put).await {
                let _ = client.ask(&Request::Compact { revision: answer.revision(), physical: false }).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Checks each running member's index against a full read. The hash comparison has already shown that all
    /// members serve.
    async fn check_indexes(&self, mut client: Client) -> Result<(), String> {
        let begun = system::now_ms();
        loop {
            self.board().indexes.clear();
            tokio::time::sleep(PAUSE).await;
            let indexes = std::mem::take(&mut self.board().indexes);
            let first = indexes.get(&1);
            // Leases still expire, and the last slice may be in flight.
            let is_same = |index: &Index| {
                first.is_some_and(|first| (first.revision, &first.owners) == (index.revision, &index.owners))
            };
            if let Some(first) = first.filter(|_| indexes.values().all(is_same))
                && let Ok(Answer::Range(all)) = client
                    .ask(&Request::Range(Range { revision: first.revision, ..Range::everything() }))
                    .await
            {
                self.board().coverage.count_many("indexes_checked", indexes.len() as u64);
                return indexes.iter().try_for_each(|(host, index)| index.check(*host, &all.kvs));
            }
            if system::now_ms() - begun > SETTLE_MS {
                let seen = Vec::from_iter(indexes.values().map(|index| (index.revision, &index.owners)));
                return Err(format!("members do not reach the same owners: {seen:?}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_has_exactly_the_keys_of_its_set() {
        let key = |text: &'static str| Bytes::from_static(text.as_bytes());
        let pair = |text, lease| KeyValue { key: key(text), mod_revision: 2, lease, ..KeyValue::default() };
        let pairs = [pair("a", 7), pair("n", 7)];
        let good = Index {
            revision: 2,
            owners: Owners(vec![(key(""), 0), (key("m"), 1)]),
            keys: [(key("n"), (2, 7))].into(),
            count: 1,
            attachments: [(7, key("n"))].into(),
        };
        assert_eq!(good.check(4, &pairs), Ok(()));
        for (index, want) in [
            (
                Index { keys: [(key("a"), (2, 7)), (key("n"), (2, 7))].into(), ..good.clone() },
                "must have None",
            ),
            (Index { keys: BTreeMap::new(), ..good.clone() }, "has None"),
            (
                Index { attachments: [(7, key("a")), (7, key("n"))].into(), ..good.clone() },
                "keeps the attachment",
            ),
            (Index { attachments: BTreeSet::new(), ..good.clone() }, "lacks the attachment"),
            (Index { count: 2, ..good.clone() }, "counts 2 of 1"),
        ] {
            let wrong = index.check(4, &pairs).expect_err(want);
            assert!(wrong.contains(want), "{wrong}");
        }
    }
}
