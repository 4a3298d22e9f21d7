//! Streams a checkpoint of a running member to a backup client, file by file.
//!
//! One task on a thread of its own catches up with the log, flushes, has the engine hard-link its files into
//! a subdirectory of the data directory, and sends them at the client's pace. Immutable files are named by
//! their content, so a client can skip those that it has. The member keeps serving, but the checkpoint's
//! files are not reused or freed until the call ends. On a volume without hard links, the engine keeps the
//! files open instead. A client can request a file with its compacted values zeroed; see [`ZEROED`].
//!
//! With several replica sets, a member has only some of the keys. It then serves only a client that names its
//! set in the metadata `WANTED_SET`. Other requests are rejected, and the error's metadata [`SETS`] lists
//! the sets that a backup needs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use engine::check::FileVerifier;
use engine::disk::ShadowDisk;
use engine::{CheckpointFile, HeldCheckpoint, LiveValues, Place, Zeros};
use raft::Store;
use raft::sets::{FIRST_SET, SetId, SetStatus};
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc};
use tonic::{Status, Streaming};

use crate::api::stalled::{PAUSE_MAX, send_unless_stalled};
use crate::data_dir::{CHECKPOINT, remove_checkpoint};
use crate::protocol::checkpoints::{IS_CONFIRMED, IS_INTACT, NeededSets, SETS, ZEROED};
use crate::protocol::error::{Refusal, status};
use crate::protocol::pb::etcdserverpb::ResponseHeader;
use crate::protocol::pb::keelsonpb as pb;
use crate::util::clock;

/// How long a checkpoint request waits for the previous checkpoint to be removed, which happens after that
/// one's client has left.
const TURN_WAIT: Duration = Duration::from_secs(30);
/// Maximum bytes of a file in one response.
const PART_BYTES: u64 = 256 * 1024;
/// Maximum number of responses queued for the client.
const WAITING_MAX: usize = 4;

type Answer = Result<pb::CheckpointResponse, Status>;

/// A client's checkpoint request.
struct Job {
    store: Store,
    /// The replica set whose keys are requested; `None` for all keys.
    wanted_set: Option<SetId>,
    requests: Streaming<pb::CheckpointRequest>,
    header: Option<ResponseHeader>,
    answers: mpsc::Sender<Answer>,
    /// The lock that limits the member to one checkpoint client at a time.
    _turn: OwnedMutexGuard<()>,
}

impl Job {
    /// The client's next request; `None` if it has finished, disconnected or been idle for too long.
    async fn asked(&mut self) -> Result<Option<pb::CheckpointRequest>, Status> {
        tokio::select! {
            request = self.requests.message() => request,
            () = self.answers.closed() => Ok(None),
            () = tokio::time::sleep(PAUSE_MAX) => Ok(None),
        }
    }
}

/// The queue of the task that makes and sends checkpoints. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Checkpoints {
    jobs: mpsc::Sender<Job>,
    turn: Arc<Mutex<()>>,
    pub(crate) data_dir: Arc<Path>,
}

impl std::fmt::Debug for Checkpoints {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Checkpoints").finish_non_exhaustive()
    }
}

impl Checkpoints {
    /// Returns the handle and the worker future, which runs until all handles are dropped.
    pub(crate) fn new(data_dir: PathBuf) -> (Checkpoints, impl Future<Output = ()> + Send + 'static) {
        let (jobs, mut waiting) = mpsc::channel::<Job>(1);
        let folder = data_dir.join(CHECKPOINT);
        // Leaves room to count up.
        let first_serial = clock::seed() as u32 >> 1;
        let keeper = async move {
            while let Some(mut job) = waiting.recv().await {
                let served = serve(&mut job, &folder, first_serial).await;
                remove_checkpoint(&folder);
                if let Err(status) = served {
                    // A client that has disconnected or stopped reading must not block the next one forever.
                    send_unless_stalled(&job.answers, Err(status)).await;
                }
            }
        };
        (Checkpoints { jobs, turn: Arc::default(), data_dir: data_dir.into() }, keeper)
    }

    /// Queues a job that sends a checkpoint of `store` to a client. Returns the channel of its responses.
    ///
    /// # Errors
    /// [`Refusal::CheckpointUnderWay`] if another client is still being served after [`TURN_WAIT`]; any error
    /// of [`check_set`].
    pub(crate) async fn begin(
        &self,
        store: Store,
        wanted_set: Option<SetId>,
        requests: Streaming<pb::CheckpointRequest>,
        header: Option<ResponseHeader>,
    ) -> Result<mpsc::Receiver<Answer>, Status> {
        check_set(&store, wanted_set)?;
        let turn = tokio::time::timeout(TURN_WAIT, Arc::clone(&self.turn).lock_owned());
        let turn = turn.await.map_err(|_| Refusal::CheckpointUnderWay)?;
        let (answers, answered) = mpsc::channel(WAITING_MAX);
        let job = Job { store, wanted_set, requests, header, answers, _turn: turn };
        self.jobs.try_send(job).map_err(|_| Refusal::CheckpointUnderWay)?;
        Ok(answered)
    }
}

/// Checks that this member stores the requested keys: those of the set `wanted`, or all keys for `None`.
///
/// # Errors
/// `FailedPrecondition`, with [`SETS`].
fn check_set(store: &Store, wanted: Option<SetId>) -> Result<(), Status> {
    let status = store.sets_without_figures().answer;
    let own = status.own_set;
    let mut refusal = Status::failed_precondition(match wanted {
        None if own == FIRST_SET && status.sets.len() == 1 => return Ok(()),
        Some(wanted) if wanted == own => return Ok(()),
        Some(wanted) => format!("keelson: this member is in replica set {own}, not {wanted}"),
        None => format!(
            "keelson: this member has only the keys of replica set {own}; use `keelson backup` of the cluster's release, which \
             backs up all sets"
        ),
    });
    let is_needed = |set: &SetStatus| set.id == FIRST_SET || set.ranges > 0 || set.history_until.is_some();
    let sets: NeededSets =
        status.sets.into_iter().filter(is_needed).map(|set| (set.id, set.members)).collect();
    let json = serde_json::to_string(&sets).expect("plain data");
    refusal.metadata_mut().insert(SETS, json.parse().expect("digits and punctuation"));
    Err(refusal)
}

/// Creates the checkpoint in `folder` and sends the requested files, until the client finishes or
/// disconnects.
async fn serve(job: &mut Job, folder: &Path, first_serial: u32) -> Result<(), Status> {
    if job.asked().await?.is_none() {
        return Ok(());
    }
    let is_confirmed = tokio::select! {
        biased;
        flushed = job.store.flush_for_backup() => flushed.map_err(|error| status(&error))?,
        () = job.answers.closed() => return Ok(()),
    };
    let checkpoint = job.store.engine().hold_checkpoint(folder).map_err(|error| failed(&error))?;
    let files = checkpoint.files();
    // The cluster may have been split into replica sets meanwhile.
    check_set(&job.store, job.wanted_set)?;
    let told = files.iter().map(|CheckpointFile { name, bytes, content }| pb::CheckpointFile {
        name: name.clone(),
        bytes: *bytes,
        content: content.clone().unwrap_or_default(),
    });
    let serials =
        if checkpoint.compacted() > 0 { job.store.next_backup_serial(first_serial) } else { Vec::new() };
    let first = pb::CheckpointResponse {
        header: job.header.take(),
        files: told.collect(),
        serials: serials.into_iter().map(|(first, last)| pb::Serials { first, last }).collect(),
        ..pb::CheckpointResponse::default()
    };
    if !send_unless_stalled(&job.answers, Ok(first)).await {
        return Ok(());
    }
    let mut verification = Verification::new(&checkpoint).map_err(|error| failed(&error))?;
    let live = OnceLock::new();
    loop {
        let Some(pb::CheckpointRequest { file: wanted }) = job.asked().await? else { return Ok(()) };
        let flag = match wanted.strip_suffix(IS_INTACT).and_then(|name| find(files, name)) {
            Some((file, _)) => Some(verification.is_intact(file, &job.store).await?),
            None => (wanted == IS_CONFIRMED).then_some(is_confirmed),
        };
        if let Some(data) = flag.map(|flag| vec![u8::from(flag)]) {
            let response = pb::CheckpointResponse {
                ends: true,
                crc: crc32fast::hash(&data),
                data: data.into(),
                ..Default::default()
            };
            if !send_unless_stalled(&job.answers, Ok(response)).await {
                return Ok(());
            }
            continue;
        }
        let zeroed = wanted.strip_suffix(ZEROED);
        let wanted = zeroed.unwrap_or(&wanted);
        let (file, range) = find(files, wanted)
            .ok_or_else(|| Status::not_found(format!("keelson: checkpoint has no file {wanted:?}")))?;
        let source = checkpoint.open(&file.name).map_err(|error| failed(&error))?;
        let zeros = match zeroed {
            Some(_) => zeros(live.get_or_init(|| LiveValues::of(&checkpoint)), &file.name, &job.store)?,
            None => Zeros::default(),
        };
        let (mut at, mut crc) = (range.start, crc32fast::Hasher::new());
        loop {
            let len = PART_BYTES.min(range.end - at);
            let mut data = vec![0; usize::try_from(len).expect("a part")];
            source.read_at(at, &mut data).map_err(|error| failed(&error))?;
            zeros.apply(at, &mut data);
            at += len;
            crc.update(&data);
            let ends = at == range.end;
            let crc = if ends {
                verification.crcs.get(wanted).copied().unwrap_or(crc.clone().finalize())
            } else {
                0
            };
            let part = pb::CheckpointResponse { data: data.into(), ends, crc, ..Default::default() };
            if !send_unless_stalled(&job.answers, Ok(part)).await {
                return Ok(());
            }
            if ends {
                break;
            }
        }
    }
}

/// Finds the compacted values in the file `name`. If corruption prevents that, it finds none, since the backup
/// may still be usable, and requests a repair from `store`.
fn zeros(live: &engine::Result<LiveValues<'_>>, name: &str, store: &Store) -> Result<Zeros, Status> {
    live.as_ref().map_err(Clone::clone).and_then(|live| live.zeros(name)).or_else(|error| {
        store.heal(&error.clone().into());
        if !error.is_corruption() {
            return Err(failed(&error));
        }
        tracing::warn!(file = name, %error, "failed to zero the compacted values in a backup's file");
        Ok(Zeros::default())
    })
}

/// Verifies the files of one checkpoint.
struct Verification<'a> {
    checkpoint: &'a HeldCheckpoint,
    verifier: FileVerifier,
    /// The checksum of each file that was found intact. It is sent with the file, so that the client detects
    /// corruption after the verification.
    crcs: BTreeMap<String, u32>,
}

impl<'a> Verification<'a> {
    fn new(checkpoint: &'a HeldCheckpoint) -> engine::Result<Self> {
        let manifest = checkpoint.files().iter().filter(|file| FileVerifier::needs(&file.name));
        let manifest = manifest.map(|file| Ok((file.name.clone(), checkpoint.open(&file.name)?)));
        let disk = ShadowDisk::new(manifest.collect::<engine::Result<Vec<_>>>()?);
        let verifier =
            FileVerifier::open(Arc::new(disk.map_err(|error| engine::Error::io("the manifest", &error))?))?;
        Ok(Verification { checkpoint, verifier, crcs: BTreeMap::new() })
    }

    /// Returns whether a file passes verification. If it is corrupt or on a bad sector, requests a repair
    /// from `store`.
    async fn is_intact(&mut self, file: &CheckpointFile, store: &Store) -> Result<bool, Status> {
        let Err(error) = self.verify(file) else { return Ok(true) };
        store.heal(&error.clone().into());
        if !matches!(error, engine::Error::Corrupt { .. }) {
            return Err(failed(&error));
        }
        if store.engine().place_of(&file.name) == Place::Filling {
            // Seals the segment, which cannot be repaired before that.
            store.flush().await.map_err(|error| status(&error))?;
        }
        Ok(false)
    }

    fn verify(&mut self, CheckpointFile { name, bytes, .. }: &CheckpointFile) -> engine::Result<()> {
        let (file, mut crc) = (self.checkpoint.open(name)?, crc32fast::Hasher::new());
        let mut buffer = vec![0; PART_BYTES.min(*bytes) as usize];
        for at in (0..*bytes).step_by(PART_BYTES as usize) {
            let chunk = &mut buffer[..PART_BYTES.min(bytes - at) as usize];
            file.read_at(at, chunk).map_err(|error| engine::Error::io(name, &error))?;
            crc.update(chunk);
        }
        self.verifier.verify(name, file)?;
        self.crcs.insert(name.clone(), crc.finalize());
        Ok(())
    }
}

fn failed(error: &dyn std::fmt::Display) -> Status {
    Status::internal(format!("keelson: checkpoint: {error}"))
}

/// The file that a request names, and the requested byte range. A partial read is `NAME/OFFSET/LENGTH`.
fn find<'a>(files: &'a [CheckpointFile], wanted: &str) -> Option<(&'a CheckpointFile, Range<u64>)> {
    let named = |name: &str| files.iter().find(|file| file.name == name);
    let Some((name, range)) = wanted.split_once('/') else {
        return named(wanted).map(|file| (file, 0..file.bytes));
    };
    let (offset, len) = range.split_once('/')?;
    let start: u64 = offset.parse().ok()?;
    let end = start.checked_add(len.parse().ok()?)?;
    named(name).filter(|file| end <= file.bytes).map(|file| (file, start..end))
}
