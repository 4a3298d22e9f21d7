//! `keelson migrate`: a live migration from a running etcd.
//!
//! 1. A snapshot of the source (`copy`) is imported, as by `keelson import`.
//! 2. A watch of all keys ([`crate::follow`]) delivers the later changes. They are written with the same
//!    revisions, versions and create revisions, so the store catches up and stays current.
//! 3. Cutover: once writes to the source have stopped, the last changes and then the leases are copied. Both
//!    stores hash their history. If the hashes match, the data directory is ready for a member.
//!
//! The source is only read, unless the user chooses to block its puts at cutover with a NOSPACE alarm.
//!
//! INVARIANT: until the cutover has succeeded, the directory is marked as incomplete and has no member
//! identity. No member starts on it, and the next migration into it starts over.

mod copy;

use std::sync::Arc;
use std::time::Duration;

use engine::Revision;
use engine::disk::Disk as _;
use raft::request::KeyValue;
use raft::{Asker, GrantedLease, Import, ImportTail, LoggedRequest, PastChange};

use crate::api::Hasher;
use crate::client::{Client, ClientError, ClientOptions};
use crate::data_dir::{MIGRATING as MARK, clear, finish_new, make_new as new_data_dir};
use crate::errors::ServeError;
use crate::protocol::pb::etcdserverpb::{
    AlarmRequest, AlarmType, AuthStatusRequest, HashKvRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest,
    alarm_request::AlarmAction,
};
use crate::settings::Settings;
use crate::tools::follow::{FollowError, Follower};
use crate::tools::import::{Keys, keys};
use crate::util::clock;

/// How often the source is asked how far it is.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Why there is no new member.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// The source.
    #[error("source: {0}")]
    Source(#[from] ClientError),
    /// The source cannot be followed.
    #[error("source: {0}")]
    Followed(#[from] FollowError),
    /// Passwords are told by copies alone.
    #[error("users or roles changed on the source during the migration; run it again")]
    Users,
    /// What is here is not what is there.
    #[error(
        "hash mismatch at revision {revision}: {here:x} locally, {there:x} on the source; run the \
         migration again, and report this as a bug"
    )]
    Differs {
        /// The last one.
        revision: i64,
        /// Ours.
        here: u32,
        /// The source's.
        there: u32,
    },
    /// The data directory or the flags cannot be used.
    #[error(transparent)]
    Target(#[from] ServeError),
    /// The new store cannot be written.
    #[error("{0}")]
    Store(String),
}

impl From<raft::Error> for MigrateError {
    fn from(error: raft::Error) -> Self {
        MigrateError::Store(error.to_string())
    }
}

type Result<T> = std::result::Result<T, MigrateError>;

/// How far it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// The copy comes: bytes so far, and how many there will be.
    Copying(u64, u64),
    /// Changes of the copy that were taken in.
    Importing(u64),
    /// The newest revision here and there.
    Following(i64, i64),
    /// The newest revision here when it was no more than half a second behind. Told once.
    InStep(i64),
    /// The source is still written to: it was at this revision when it was to stand still.
    Waiting(i64),
    /// Both hash their history.
    Verifying(i64),
    /// The hand-over has failed, and the source still refuses puts: why it could not be told to take them.
    LeftStopped(String),
}

/// How the hand-over goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HandOver {
    /// It begins once the store is in step, without being asked for.
    pub until_in_step: bool,
    /// The source gets the alarm NOSPACE first, so that it refuses puts. If the hand-over fails it is taken back.
    pub stops_writes: bool,
}

/// What came of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migrated {
    /// The last revision, here and there.
    pub revision: i64,
    /// The hash of both histories.
    pub hash: u32,
    /// From the beginning of the hand-over until the data directory was ready.
    pub pause: Duration,
    /// The source's revision after all, if it is another one: it was written to.
    pub written_since: Option<i64>,
}

/// Makes the data directory of `settings` from the store that `source` names, and hands over when `asked` is ready.
///
/// # Errors
/// [`MigrateError`]; the directory is empty again then.
pub async fn run(
    source: &ClientOptions,
    settings: &Settings,
    hand_over: HandOver,
    asked: impl Future<Output = ()>,
    told: &mut dyn FnMut(Progress),
) -> Result<Migrated> {
    let client = Client::connect(source).await?;
    let origin = settings.bootstrap.clone().map_err(ServeError::Config)?;
    let identity = settings.undivided_identity(origin, clock::seed())?;
    let disk = Arc::new(new_data_dir(&settings.data_dir)?);
    let migrated = async {
        let database = copy::save(&client, &disk, told).await?;
        let accounts = database.accounts().map_err(|error| MigrateError::Store(error.to_string()))?;
        let mut imported = |changes| told(Progress::Importing(changes));
        let Keys { mut import, bump_marker, .. } =
            keys(&database, Arc::clone(&disk), identity, settings, &mut imported)
                .map_err(MigrateError::Store)?;
        drop(database);
        copy::empty(&disk)?;
        let revision = import.settle()?;
        // The connection was not looked after meanwhile.
        let follower = Follower::connect(source, revision).await?;
        let mut migration = Migration { import, follower, users: accounts.revision.max(1), bump_marker };
        migration.follow(hand_over.until_in_step, asked, told).await?;
        let begun = clock::now();
        if hand_over.stops_writes {
            stop_writes(migration.follower.client(), AlarmAction::Activate).await?;
        }
        let handed = migration.hand_over(told).await;
        if hand_over.stops_writes && handed.is_err() {
            // It is the only store that there is. The connection may be what has failed.
            let freed = async { stop_writes(&Client::connect(source).await?, AlarmAction::Deactivate).await };
            if let Err(error) = freed.await {
                told(Progress::LeftStopped(error.to_string()));
            }
        }
        handed.map(|migrated| Migrated { pause: begun.elapsed(), ..migrated })
    };
    let migrated = migrated.await;
    if migrated.is_ok() {
        let marks = disk.remove(MARK).and_then(|()| finish_new(&disk));
        marks.map_err(|error| MigrateError::Store(error.to_string()))?;
    } else {
        // What is left is marked, and the next migration removes it.
        _ = clear(&settings.data_dir);
    }
    migrated
}

/// A store that follows the source.
struct Migration {
    import: Import,
    follower: Follower,
    /// The auth revision of the copy.
    users: u64,
    /// See [`Keys::bump_marker`].
    bump_marker: Option<Revision>,
}

impl Migration {
    /// Takes in what changes until the hand-over is to begin.
    async fn follow(
        &mut self,
        until_in_step: bool,
        asked: impl Future<Output = ()>,
        told: &mut dyn FnMut(Progress),
    ) -> Result<()> {
        let mut asked = std::pin::pin!(asked);
        let mut ticks = tokio::time::interval(ASK_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // The source's revision when it was last asked: one that is written to all the time is never quite reached.
        let (mut before, mut is_in_step) = (i64::MAX, false);
        loop {
            tokio::select! {
                biased;
                () = &mut asked => return Ok(()),
                _ = ticks.tick() => {
                    let there = self.follower.source_revision().await?;
                    let here = self.follower.revision();
                    told(Progress::Following(here, there));
                    if here < std::mem::replace(&mut before, there) || is_in_step {
                        continue;
                    }
                    is_in_step = true;
                    // So that little is left to be written at the end.
                    self.import.settle()?;
                    told(Progress::InStep(here));
                    if until_in_step {
                        return Ok(());
                    }
                }
                changes = self.follower.next() => self.add(changes?)?,
            }
        }
    }

    fn add(&mut self, changes: Vec<raft::ImportedChange>) -> Result<()> {
        changes.into_iter().try_for_each(|change| self.import.add(change)).map_err(MigrateError::from)
    }

    /// Takes in the last changes, compares, and ends the store.
    async fn hand_over(mut self, told: &mut dyn FnMut(Progress)) -> Result<Migrated> {
        let revision = self.last_changes(told).await?;
        let client = self.follower.client().clone();
        let status = client.auth().auth_status(AuthStatusRequest {}).await.map_err(ClientError::from)?;
        if status.into_inner().auth_revision.max(1) != self.users {
            return Err(MigrateError::Users);
        }
        let leases = leases(&client).await?;
        told(Progress::Verifying(revision));
        let mut store = self.import.into_tail()?;
        store.set_leases(&leases)?;
        let marker = self.bump_marker;
        // Both sides at once.
        let mut maintenance = client.maintenance();
        let asked = maintenance.hash_kv(HashKvRequest { revision });
        let (there, hashed) =
            tokio::join!(asked, beside(move || hash(&mut store, marker).map(|hash| (store, hash))));
        let mut there = there.map_err(ClientError::from)?.into_inner();
        let (mut store, mut here) = hashed?;
        if there.compact_revision < here.compacted {
            // For the revision that it was compacted to, the source returns the hash from before that compaction.
            let newest = maintenance.hash_kv(HashKvRequest { revision: 0 }).await;
            there = newest.map_err(ClientError::from)?.into_inner();
        }
        if there.compact_revision > here.compacted {
            store.apply(&Asker::default(), LoggedRequest::Compact(there.compact_revision))?;
            here = hash(&mut store, marker)?;
        }
        if here.hash != there.hash {
            return Err(MigrateError::Differs { revision, here: here.hash, there: there.hash });
        }
        store.finish()?;
        let now = client.revision().await?;
        let written_since = (now != revision).then_some(now);
        Ok(Migrated { revision, hash: there.hash, pause: Duration::ZERO, written_since })
    }

    /// Takes in changes until the source stands still; gives its revision.
    async fn last_changes(&mut self, told: &mut dyn FnMut(Progress)) -> Result<i64> {
        let mut there = self.follower.source_revision().await?;
        loop {
            while self.follower.revision() < there {
                let changes = self.follower.next().await?;
                self.add(changes)?;
            }
            let now = self.follower.source_revision().await?;
            if now == there {
                return Ok(there);
            }
            told(Progress::Waiting(now));
            there = now;
        }
    }
}

/// Lets the source refuse puts, or take them again.
async fn stop_writes(source: &Client, action: AlarmAction) -> std::result::Result<(), ClientError> {
    // That of no member: one that is really full keeps its own.
    let alarm = AlarmRequest { action: action as i32, member_id: 0, alarm: AlarmType::Nospace as i32 };
    source.maintenance().alarm(alarm).await?;
    Ok(())
}

/// Does what takes long on a thread of its own, so that the connection is looked after.
#[allow(clippy::disallowed_methods, reason = "a command's, which no simulation runs")]
async fn beside<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| MigrateError::Store(error.to_string()))?
}

/// A hash of the history as etcd makes it.
struct Hash {
    hash: u32,
    compacted: i64,
}

/// The hash that the source must report. etcd counts the marker of a revision bump as a live key, so it is added at its revision.
fn hash(store: &mut ImportTail, bump_marker: Option<Revision>) -> Result<Hash> {
    let mut marker = bump_marker.map(|revision| PastChange {
        revision,
        pair: KeyValue::default(),
        deleted: false,
        newest: true,
    });
    let mut hasher = Hasher::new(-1, false);
    let mut hash = Hash { hash: 0, compacted: -1 };
    store.history(|compacted, live_keys| {
        hasher = Hasher::new(compacted, live_keys || bump_marker.is_some());
        hash.compacted = compacted;
        |change: PastChange| {
            if let Some(marker) = marker.take_if(|marker| marker.revision < change.revision) {
                hasher.add(marker);
            }
            hasher.add(change);
        }
    })?;
    if let Some(marker) = marker {
        hasher.add(marker);
    }
    hash.hash = hasher.crc;
    Ok(hash)
}

/// The source's leases, each with all its time, as after a change of leader there.
async fn leases(client: &Client) -> Result<Vec<GrantedLease>> {
    use futures_util::{StreamExt as _, TryStreamExt as _};
    /// Leases asked for at once.
    const ASKED_MAX: usize = 64;
    let all = client.lease().lease_leases(LeaseLeasesRequest {}).await.map_err(ClientError::from)?;
    let each = all.into_inner().leases.into_iter().map(|lease| async move {
        let asked = LeaseTimeToLiveRequest { id: lease.id, keys: false };
        let answer = client.lease().lease_time_to_live(asked).await.map_err(ClientError::from)?.into_inner();
        let (id, ttl_seconds) = (lease.id, answer.granted_ttl);
        // It may have ended just now.
        Ok::<_, MigrateError>((answer.ttl >= 0).then_some(GrantedLease {
            id,
            ttl_seconds,
            left_seconds: ttl_seconds,
        }))
    });
    let told = futures_util::stream::iter(each).buffer_unordered(ASKED_MAX);
    told.try_filter_map(|lease| async move { Ok(lease) }).try_collect().await
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use raft::request::Member;
    use raft::{ImportedChange, Origin};

    use super::*;

    /// Recorded from etcd 3.7.3, restored with `--bump-revision 100 --mark-compacted` from a snapshot at revision 2.
    #[test]
    fn the_hash_of_a_bumped_store_is_etcds() {
        let at = |main| Revision { main, sub: 0 };
        let put = |key: &'static str, main| {
            let (key, value) = (key.into(), "v".into());
            let pair =
                KeyValue { key, create_revision: main, mod_revision: main, version: 1, value, lease: 0 };
            ImportedChange { revision: at(main), pair, deleted: false }
        };
        let delete = |key: &'static str, main| {
            let pair = KeyValue { key: key.into(), ..KeyValue::default() };
            ImportedChange { revision: at(main), pair, deleted: true }
        };
        let changes = [put("a", 2), put("b", 103), delete("a", 104), delete("b", 105)];
        for (count, want, why) in [
            (1, 569142963, "the marker is last"),
            (2, 2393298451, "a put follows it"),
            (4, 3644149623, "it is the only live key"),
        ] {
            let identity = raft::Identity::new(Origin::alone(1, Member { id: 1, ..Member::default() }), 1);
            let (disk, options) = (Arc::new(MemoryDisk::new()), engine::Options::default());
            let mut import = Import::begin(disk, options, identity, 102, &[], Default::default()).unwrap();
            changes[..count].iter().for_each(|change| import.add(change.clone()).unwrap());
            assert_eq!(hash(&mut import.into_tail().unwrap(), Some(at(102))).unwrap().hash, want, "{why}");
        }
    }
}
