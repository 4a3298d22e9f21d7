//! Runs the plan's clients, and checks the members once they have finished.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::noise::Noise;
use super::sets::{self, Sets};
use super::{ALIKE_MS, Access, Plan, system};
use crate::client::Client;
use crate::history::History;
use crate::model::refuse;
use crate::op::{Answer, Delete, Put, Range, Request};
use crate::workload::noise::Setup;
use crate::workload::{self, Operations, REQUEST_BYTES_MAX, Session, recovery};

/// How long puts may still fail with NOSPACE after all keys are deleted and compacted.
const FREE_MS: u64 = 20_000;

/// The clients' history, or the error from their final checks. `None` while they run.
pub(super) type Seen = Arc<Mutex<Option<Result<History, String>>>>;

/// The clients of the plan, which run before any other phase.
pub(super) struct MainClients {
    pub(super) plan: Plan,
    pub(super) access: Access,
    pub(super) noise: Option<Arc<Noise>>,
    pub(super) sets: Option<Sets>,
    pub(super) replacing: Arc<AtomicBool>,
    pub(super) recovered: Arc<Mutex<recovery::Seen>>,
}

impl MainClients {
    pub(super) async fn run(self, seen: Seen) {
        let history = if self.plan.recovers { self.recover().await } else { self.ask().await };
        *seen.lock() = Some(history);
    }

    /// Runs the plan's clients, and then checks that all members have the same data.
    async fn ask(self) -> Result<History, String> {
        let MainClients { plan, access, noise, sets, replacing, .. } = self;
        let mut options = workload::Options {
            clients: u32::try_from(plan.clients.len()).expect("a few clients"),
            watchers: plan.watchers,
            keepers: plan.keepers,
            request_bytes_max: plan.request_bytes_max.unwrap_or(REQUEST_BYTES_MAX),
            duration: Duration::from_millis(plan.duration_ms),
            pause_max: Duration::from_millis(plan.pause_max_ms),
            ..workload::Options::default()
        };
        if sets.is_some() {
            options.request_timeout = sets::REQUEST_TIMEOUT;
        }
        let channels = access.channels(plan.members);
        let operations = Operations::Given(plan.clients.clone());
        let setup = noise.as_ref().map(|noise| Setup {
            channels: access.channels(plan.members),
            modest_channels: access.channels(plan.members),
            stage: noise.stage.clone(),
            faults_end: Duration::from_millis(plan.calm_ms),
        });
        let session = Session::new(channels.clone(), plan.profile, plan.seed, options)
            .with_noise(setup)
            .with_readers(plan.has_readers())
            .with_bursts(access.bursts);
        let mut history = session.run(operations).await;
        until_replaced(&replacing).await;
        let mut usage = Ok(());
        if let Some(noise) = noise {
            history.mark_shed_as_rejected();
            if history.final_revision.is_some() {
                usage = noise.compare_usage(Client::new(channels[0].clone()), plan.members).await;
            }
        }
        let members = || channels.iter().cloned().map(Client::new).collect();
        let well = match history.final_revision {
            _ if replacing.load(Ordering::Relaxed) => Err("a member cannot be replaced".to_owned()),
            Some(revision) => {
                // After ignored syncs the recovered store is compared with the history, so no unrecorded
                // write may follow.
                let frees = plan.quota_bytes.is_some() && plan.lies_from_ms.is_none();
                check_end(members(), revision, sets, frees).await
            }
            // The checkers report the failed final read.
            None => Ok(()),
        };
        well.and(usage).map(|()| history)
    }

    /// Runs the clients of a recovery world to their end; then every member must serve again, and have the
    /// same data.
    async fn recover(self) -> Result<History, String> {
        let MainClients { plan, access, sets, replacing, recovered, .. } = self;
        let duration = Duration::from_millis(plan.duration_ms);
        let seen =
            recovery::run(access.channels(plan.members), access.root.clone(), plan.seed, duration).await;
        *recovered.lock() = seen;
        until_replaced(&replacing).await;
        let well = match access.client(1).get("any", false).await {
            _ if replacing.load(Ordering::Relaxed) => Err("a member cannot be replaced".to_owned()),
            Ok((header, _)) => {
                let members = (1..=plan.members).map(|host| access.client(host)).collect();
                check_end(members, header.revision, sets, false).await
            }
            Err(status) => Err(format!("the last read failed: {status}")),
        };
        well.map(|()| History::default())
    }
}

/// Waits up to `ALIKE_MS` for a member replacement to finish.
async fn until_replaced(replacing: &AtomicBool) {
    let begun = system::now_ms();
    while replacing.load(Ordering::Relaxed) && system::now_ms() - begun < ALIKE_MS {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Checks the members after the clients have finished at `revision`. With `frees`, also deletes all keys and
/// checks that this frees the quota.
async fn check_end(
    members: Vec<Client>,
    revision: i64,
    sets: Option<Sets>,
    frees: bool,
) -> Result<(), String> {
    let first = members[0].clone();
    alike(members.clone(), revision).await?;
    if let Some(sets) = &sets {
        sets.check_paused(first.clone()).await?;
    }
    if frees {
        comes_free(members).await?;
    }
    match sets {
        Some(sets) => sets.check_finished(first).await,
        None => Ok(()),
    }
}

/// Waits until all members have reached `revision`, and compares their HashKV responses.
async fn alike(mut members: Vec<Client>, revision: i64) -> Result<(), String> {
    let (begun, mut request) = (system::now_ms(), Request::Hash { revision });
    loop {
        let mut hashes = Vec::new();
        for member in &mut members {
            let asked = tokio::time::timeout(Duration::from_secs(1), member.ask(&request)).await;
            hashes.push(match asked {
                Err(_) => Err("no answer".to_owned()),
                Ok(Err(refusal)) => Err(refusal.text),
                Ok(Ok(Answer::Hash(answer))) if answer.hash_revision != revision => {
                    Err(format!("{answer:?}"))
                }
                Ok(Ok(Answer::Hash(answer))) => Ok((answer.hash, answer.compacted)),
                Ok(Ok(other)) => Err(format!("{other:?} is no hash")),
            });
        }
        let known: Vec<(u32, i64)> = hashes.iter().filter_map(|hash| hash.clone().ok()).collect();
        // Hashes are comparable only at the same compaction revision.
        let is_comparable = known.len() == members.len() && known.iter().all(|hash| hash.1 == known[0].1);
        if is_comparable && known.iter().all(|hash| hash.0 == known[0].0) {
            return Ok(());
        }
        if is_comparable || system::now_ms() - begun > ALIKE_MS {
            return Err(format!("members differ at revision {revision}: {hashes:?}"));
        }
        if known.len() == members.len() && known.iter().any(|hash| hash.1 == revision) {
            // As in etcd, a member may keep returning the hash from before the compaction to this revision.
            // Requesting the current revision avoids that.
            request = Request::Hash { revision: 0 };
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Deletes everything and compacts; then there must be room for a put.
async fn comes_free(members: Vec<Client>) -> Result<(), String> {
    let mut member = members[0].clone();
    let begun = system::now_ms();
    let Range { key, range_end, .. } = Range::everything();
    let put = Put { key: Bytes::from_static(b"room"), ..Put::default() };
    let mut ask = vec![Request::Put(put), Request::Delete(Delete { key, range_end, prev_kv: false })];
    while let Some(request) = ask.last() {
        match member.ask(request).await {
            // Compact to the deletion's revision, so that the old versions are dropped.
            Ok(Answer::Delete(deleted)) => {
                ask.pop();
                ask.push(Request::Compact { revision: deleted.revision, physical: false });
            }
            Ok(_) => drop(ask.pop()),
            // A client, or an attempt whose response was lost, has already compacted this far.
            Err(refusal) if refusal == refuse::compacted() => drop(ask.pop()),
            Err(refusal) if system::now_ms() - begun > FREE_MS => {
                let mut told = Vec::new();
                for mut member in members {
                    told.push((member.ask(&Request::Status).await, member.ask(&Request::Alarms).await));
                }
                return Err(format!("the quota does not come free: {request:?}: {}; {told:?}", refusal.text));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
        }
    }
    Ok(())
}
