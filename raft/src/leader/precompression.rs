//! Compresses the values of writes on their way to an evaluator, so that the ordered path need not.
//!
//! Each shard that receives writes for this leader has a stage. The stage's task takes the writes that have
//! gathered, has them compressed on the least busy shards (see `replica::offload`), and passes them on with
//! their frames. A frame is only an offer: the evaluator checks that it would have made the same one.
//!
//! INVARIANTS
//! * Unless memory is short, the writes of one shard reach the evaluator in their order of arrival. No
//!   guarantee depends on that, but the speed of a client that pipelines dependent transactions does, such as
//!   the mirror.
//! * Waiting writes count against the memory budget, and against [`WAITING_BYTES_MAX`]. A write that does not
//!   fit is not rejected: it skips the stage, and the evaluator compresses it.
//! * Other commands skip the stage, so a lease renewal is in the evaluator's queue as soon as it arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use engine::log::GroupId;
use parking_lot::RwLock;
use sorted::VecMap;
use tokio::sync::mpsc;

use super::inbox::Queue;
use super::terms::BATCH_BYTES;
use crate::admission::{Gate, MemoryCharge};
use crate::replica::{AppliedState, Offload, ValueCompression};
use crate::types::{Command, Frames, Reply, Request, Write};

/// A write with fewer bytes to compress is compressed at once, unless others wait. That takes a few
/// microseconds, and spares a heartbeat the wait for another task.
const IMMEDIATE_BYTES_MAX: usize = 2048;
/// Maximum bytes of the writes in one shard's stage.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The stages of all shards, by shard number.
pub(crate) struct Precompression {
    inputs: Arc<Inputs>,
    gate: Arc<Gate>,
    stages: RwLock<VecMap<usize, Stage>>,
}

struct Inputs {
    compression: Arc<ValueCompression>,
    applied: Arc<AppliedState>,
}

struct Stage {
    writes: mpsc::UnboundedSender<Waiting>,
    /// The sum of `Waiting::memory_bytes` over the writes that are not passed on yet.
    waiting_bytes: Arc<AtomicUsize>,
}

/// A write in a stage. Dropping it notifies the router that the write had no effect.
struct Waiting {
    command: Command,
    frames: Frames,
    reply: Reply,
    group: GroupId,
    queue: Queue,
    compressible_bytes: usize,
    /// Never 0.
    memory_bytes: usize,
    _charge: Option<MemoryCharge>,
}

impl Precompression {
    pub(crate) fn new(
        compression: Arc<ValueCompression>,
        applied: Arc<AppliedState>,
        gate: Arc<Gate>,
    ) -> Self {
        Precompression { inputs: Arc::new(Inputs { compression, applied }), gate, stages: RwLock::default() }
    }

    /// Adds the stage of `shard`. Returns the task that the shard must run for as long as it runs requests.
    pub(crate) fn add(&self, shard: usize, offload: Offload) -> impl Future<Output = ()> + Send + use<> {
        let ((writes, queued), waiting_bytes) = (mpsc::unbounded_channel(), Arc::default());
        self.stages.write().insert(shard, Stage { writes, waiting_bytes: Arc::clone(&waiting_bytes) });
        run_stage(Arc::clone(&self.inputs), offload, queued, waiting_bytes)
    }

    /// Sends `command` to `queue`, that of the evaluator of `group`. If that has ended, `reply` is dropped.
    pub(crate) fn submit(&self, group: GroupId, queue: &Queue, command: Command, reply: Reply) {
        let Some(write) = command.as_write() else {
            return pass_on(queue, command, Frames::default(), reply);
        };
        let compressible_bytes = self.inputs.compression.compressible_bytes(write);
        let stages = self.stages.read();
        let stage = &stages[&reply.shard];
        let waiting_bytes = stage.waiting_bytes.load(Ordering::Acquire);
        if waiting_bytes == 0 && compressible_bytes < IMMEDIATE_BYTES_MAX {
            let frames =
                if compressible_bytes > 0 { self.inputs.frames(&command) } else { Frames::default() };
            return pass_on(queue, command, frames, reply);
        }
        let memory_bytes = memory_bytes(write);
        let charged = self.gate.charge_spare(memory_bytes).ok().filter(|_| waiting_bytes < WAITING_BYTES_MAX);
        let Some(_charge) = charged else { return pass_on(queue, command, Frames::default(), reply) };
        stage.waiting_bytes.fetch_add(memory_bytes, Ordering::AcqRel);
        let (frames, queue) = (Frames::default(), queue.clone());
        let waiting =
            Waiting { command, frames, reply, group, queue, compressible_bytes, memory_bytes, _charge };
        drop(stage.writes.send(waiting));
    }
}

impl Inputs {
    fn frames(&self, command: &Command) -> Frames {
        let write = command.as_write().expect("only writes are compressed");
        self.compression.prepare(write, self.applied.auth(), command.caller())
    }
}

async fn run_stage(
    inputs: Arc<Inputs>,
    offload: Offload,
    mut queued: mpsc::UnboundedReceiver<Waiting>,
    waiting_bytes: Arc<AtomicUsize>,
) {
    // On average, no shard then compresses more in one step than a batch holds.
    let burst_bytes_max = BATCH_BYTES * offload.shards();
    let compress = move |mut write: Waiting| {
        if write.compressible_bytes > 0 && !write.reply.is_abandoned() {
            write.frames = inputs.frames(&write.command);
        }
        write
    };
    while let Some(first) = queued.recv().await {
        let mut bytes = first.memory_bytes;
        let mut burst = Vec::with_capacity(1 + queued.len());
        burst.push(first);
        while bytes < burst_bytes_max
            && let Ok(next) = queued.try_recv()
        {
            bytes += next.memory_bytes;
            burst.push(next);
        }
        for writes in burst.chunk_by(|one, next| one.group == next.group) {
            let bytes = writes.iter().map(|write| write.compressible_bytes).sum();
            offload.charge_evaluation(writes[0].group, bytes);
        }
        for write in offload.map(burst, |write| write.compressible_bytes, compress.clone()).await {
            pass_on(&write.queue, write.command, write.frames, write.reply);
        }
        waiting_bytes.fetch_sub(bytes, Ordering::AcqRel);
        if bytes >= burst_bytes_max {
            tokio::task::yield_now().await;
        }
    }
}

/// The bytes that a waiting write holds, including the keys of its comparisons and deletions.
fn memory_bytes(write: &Write) -> usize {
    size_of::<Waiting>() + postcard::experimental::serialized_size(write).expect("plain data")
}

fn pass_on(queue: &Queue, command: Command, frames: Frames, reply: Reply) {
    drop(queue.send((Request::Command(command, frames), Some(reply))));
}
