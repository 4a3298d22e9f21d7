//! Checks recovery from a power cut on a disk that ignored syncs.
//!
//! A single member cannot get the lost data back. It may refuse to start, naming the corrupt file. If it
//! starts, it must have a prefix of the history, without gaps, that includes everything that was really
//! synced.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::Access;
use super::coverage::Coverage;
use crate::checkers::Judge;
use crate::client::Client;
use crate::history::{History, Outcome};
use crate::op::{Answer, KeyValue, Range, Refusal, Request};

/// The outcome of the member's restart.
#[derive(Debug)]
pub(super) enum Found {
    /// The member exited with this error.
    Refused(String),
    /// The member started and served this data.
    Served(Read),
}

#[derive(Debug)]
pub(super) struct Remains {
    /// Writes acknowledged before this time had reached the disk, so the restart must not silently lose them.
    pub(super) synced: Duration,
    pub(super) found: Found,
}

/// The store's contents at consecutive revisions, newest first.
#[derive(Debug, Default)]
pub(super) struct Read {
    states: Vec<(i64, Vec<KeyValue>)>,
    /// The error that stopped the reading of older revisions.
    end: Option<Refusal>,
}

/// Maximum number of revisions to read.
const REVISIONS_MAX: usize = 300;
/// The pause between retries while the member is down.
const PAUSE: Duration = Duration::from_millis(50);
/// The gRPC status code for corrupt data.
const DATA_LOSS: i32 = 15;

/// Reads the member's keys at several revisions, once it serves.
pub(super) async fn read(access: Access, read: Arc<Mutex<Option<Read>>>) {
    let mut client = Client::new(access.channel(1));
    let mut found = Read::default();
    let mut revision = 0;
    while found.states.len() < REVISIONS_MAX {
        match client.ask(&Request::Range(Range { revision, ..Range::everything() })).await {
            Ok(Answer::Range(answer)) => {
                let at = if revision == 0 { answer.revision } else { revision };
                found.states.push((at, answer.kvs));
                revision = at - 1;
                if revision < 1 {
                    break;
                }
            }
            Err(refusal) if refusal.is_answer() || refusal.code == DATA_LOSS => {
                found.end = Some(refusal);
                break;
            }
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
    *read.lock() = Some(found);
}

impl Remains {
    /// Checks the recovered store against the `history` before the power cut.
    ///
    /// # Errors
    /// If synced data is lost, the store has a state that never existed, or the member exited without naming
    /// corrupt data.
    pub(super) fn judge(
        self,
        history: &History,
        judge: &Judge,
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        let read = match self.found {
            Found::Refused(reason) if reason.contains("corrupt data in ") => {
                coverage.count("lies_refused_by_name");
                return Ok(());
            }
            Found::Refused(reason) => {
                return Err(format!("a disk that lied was refused without a name: {reason}"));
            }
            Found::Served(read) => read,
        };
        coverage.count("lies_survived");
        let acknowledged =
            history.operations.iter().filter(|operation| operation.completed.time < self.synced);
        let synced = acknowledged.filter_map(|operation| match &operation.outcome {
            Outcome::Answered(answer) => Some(answer.revision()),
            _ => None,
        });
        let synced = synced.max().unwrap_or(0);
        let newest = read.states.first().map_or(0, |(revision, _)| *revision);
        if newest < synced && read.end.as_ref().is_none_or(|end| end.code != DATA_LOSS) {
            return Err(format!("revision {synced} was synced, and is lost: the newest is {newest}"));
        }
        // Leases keep expiring after the restart, which creates revisions that are not in the history.
        let mut own: Option<&Vec<KeyValue>> = None;
        for (revision, pairs) in read.states.iter().rev() {
            if own.is_none() && judge.pairs(*revision).as_ref() == Some(pairs) {
                continue;
            }
            let before = own.cloned().or_else(|| judge.pairs(revision - 1)).unwrap_or_default();
            if !is_end_of_lease(&before, pairs) {
                return Err(format!(
                    "a disk that lied: at revision {revision} there is what never was: {pairs:?}"
                ));
            }
            own = Some(pairs);
        }
        Ok(())
    }
}

/// Whether `after` is `before` without the keys of a lease.
fn is_end_of_lease(before: &[KeyValue], after: &[KeyValue]) -> bool {
    let gone: Vec<&KeyValue> = before.iter().filter(|pair| !after.contains(pair)).collect();
    let lease = gone.first().map_or(0, |pair| pair.lease);
    lease != 0
        && after.len() + gone.len() == before.len()
        && before.iter().all(|pair| (pair.lease == lease) == gone.contains(&pair))
}
