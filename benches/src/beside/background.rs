//! The kinds of background work: the data that each needs, and what one step of it does.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use crate::cli::BesideArgs;
use crate::client::fields::watch_answer;
use crate::client::stream::watch;
use crate::client::wire::{self, frame, path};
use crate::client::{Connection, Failure, head_revision};
use crate::clock;
use crate::load::driver::{self, Limit, Plan};
use crate::load::payload::{Keys, Values, slot_random};
use crate::load::work::Fill;

/// The prefix of all keys that the background work uses.
const PREFIX: &str = "/beside/";
const KEY_BYTES: usize = 60;
/// Keys per transaction during the preparation.
const KEYS_PER_TXN: u64 = 64;
/// The number of distinct keys in a history. Further changes overwrite them.
const HISTORY_KEYS: u64 = 100_000;
/// The duration of an idle step.
const IDLE_PIECE: Duration = Duration::from_secs(1);
/// A compaction counts as finished once the store has not shrunk for this long.
const SHRINKS_WITHIN: Duration = Duration::from_secs(1);
/// The interval at which the store's size is polled.
const SIZE_GLANCE: Duration = Duration::from_millis(100);
/// Long enough that no lease expires during a run.
const TTL_SECONDS: i64 = 86_400;

/// A background work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Revoke a lease that has --amount keys.
    Lease,
    /// Delete --amount keys in one request.
    Delete,
    /// Watch from --amount changes in the past.
    CatchUp,
    /// List --amount keys with one unary Range.
    List,
    /// List --amount keys with RangeStream.
    Stream,
    /// Compact --amount changes in --pieces steps; each step waits until the store stops shrinking.
    Compact,
    /// Defragment, with --amount keys in the store.
    Defragment,
    /// Take a snapshot, as a backup does, with --amount keys in the store.
    Snapshot,
    /// Create a checkpoint every second, as `keelson backup` does first, with --amount keys in the store.
    /// Keelson only.
    Checkpoint,
    /// No background work: measures the noise between the two windows.
    Nothing,
}

/// One step of background work.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    /// A method and its framed request. The response is discarded.
    Call(&'static str, Bytes),
    CatchUp {
        from: i64,
        changes: u64,
    },
    Compact {
        revision: i64,
    },
    Checkpoint,
    Nothing,
}

/// Background work whose data has been written.
#[derive(Debug, Clone)]
pub(crate) struct Background {
    /// The remaining steps, taken from the end. If `endless`, the last one repeats.
    pieces: Vec<Piece>,
    endless: bool,
}

async fn write(args: &BesideArgs, prefix: &str, keys: u64, lease: i64) -> Result<(), Failure> {
    let keys = Keys::new(prefix, KEY_BYTES, keys)?;
    let limit = Limit::Operations(keys.count.div_ceil(KEYS_PER_TXN));
    let plan = Plan { endpoint: args.load.endpoint.clone(), connections: 2, calls: 4, limit, rate: None };
    let (values, next) = (Values::new(args.background_value_size, args.load.seed), Rc::new(Cell::new(0)));
    let make = |slot| Fill {
        lease,
        ..Fill::new(&keys, &values, slot_random(args.load.seed, slot), KEYS_PER_TXN, &next)
    };
    let tally = driver::drive(&plan, &driver::connect(&plan).await?, make).await?;
    match tally.errors.iter().next() {
        None => Ok(()),
        Some((reason, times)) => {
            Err(Failure::Transport(format!("{times} writes of the preparation failed: {reason}")))
        }
    }
}

/// Writes the data that the work needs.
///
/// # Errors
/// If a request fails.
pub(crate) async fn prepare(args: &BesideArgs) -> Result<Background, Failure> {
    let (endpoint, amount) = (&args.load.endpoint, args.amount());
    let mut connection = Connection::open(endpoint).await?;
    let before = head_revision(endpoint).await?;
    let all = format!("{PREFIX}keys/");
    let history = async || {
        let mut left = amount;
        while left > 0 {
            let keys = left.min(HISTORY_KEYS);
            write(args, &all, keys, 0).await?;
            left -= keys;
        }
        head_revision(endpoint).await
    };
    let (pieces, endless) = match args.background {
        Kind::Nothing => (vec![Piece::Nothing], true),
        Kind::Lease => {
            let mut pieces = Vec::new();
            for number in 0..args.pieces {
                let request = wire::LeaseGrantRequest { id: 0, ttl: TTL_SECONDS };
                let wire::LeaseGrantResponse { id, .. } =
                    connection.call(path::LEASE_GRANT, &request).await?;
                write(args, &format!("{PREFIX}lease{number}/"), amount, id).await?;
                pieces.push(Piece::Call(path::LEASE_REVOKE, frame(&wire::LeaseRevokeRequest { id })));
            }
            (pieces, false)
        }
        Kind::Delete => {
            let mut pieces = Vec::new();
            for number in 0..args.pieces {
                let prefix = format!("{PREFIX}delete{number}/");
                write(args, &prefix, amount, 0).await?;
                pieces.push(Piece::Call(path::DELETE_RANGE, frame(&wire::delete_prefix(&prefix))));
            }
            (pieces, false)
        }
        Kind::CatchUp => {
            history().await?;
            (vec![Piece::CatchUp { from: before + 1, changes: amount }], true)
        }
        Kind::Compact => {
            let span = history().await? - before;
            let steps = i64::from(args.pieces);
            let piece = |step| Piece::Compact { revision: before + span * step / steps };
            ((1..=steps).rev().map(piece).collect(), false)
        }
        Kind::List | Kind::Stream | Kind::Defragment | Kind::Snapshot | Kind::Checkpoint => {
            write(args, &all, amount, 0).await?;
            let piece = match args.background {
                Kind::List => Piece::Call(path::RANGE, frame(&wire::get_prefix(PREFIX))),
                Kind::Stream => Piece::Call(path::RANGE_STREAM, frame(&wire::get_prefix(PREFIX))),
                Kind::Snapshot => Piece::Call(path::SNAPSHOT, frame(&())),
                Kind::Checkpoint => Piece::Checkpoint,
                _ => Piece::Call(path::DEFRAGMENT, frame(&())),
            };
            (vec![piece], true)
        }
    };
    Ok(Background { pieces, endless })
}

impl Background {
    /// Runs the next step. Returns false if none is left.
    ///
    /// # Errors
    /// If a request fails.
    pub(crate) async fn step(&mut self, connection: &mut Connection) -> Result<bool, Failure> {
        let Some(piece) = (if self.endless { self.pieces.last().cloned() } else { self.pieces.pop() }) else {
            return Ok(false);
        };
        match piece {
            Piece::Call(path, request) => connection.drain(path, request).await.map(drop)?,
            Piece::CatchUp { from, changes } => catch_up(connection, from, changes).await?,
            Piece::Compact { revision } => {
                let request = wire::CompactionRequest { revision, physical: true };
                connection.unary(path::COMPACT, frame(&request)).await?;
                space_is_back(connection).await?;
            }
            Piece::Checkpoint => {
                connection.drain(path::CHECKPOINT, frame(&())).await?;
                // Include the checkpoint's follow-up work, such as creating the next segment.
                tokio::time::sleep(IDLE_PIECE).await;
            }
            Piece::Nothing => tokio::time::sleep(IDLE_PIECE).await,
        }
        Ok(true)
    }
}

/// Waits until the store stops shrinking, because a compaction may continue after its response.
///
/// # Errors
/// If a request fails.
pub(crate) async fn space_is_back(connection: &mut Connection) -> Result<(), Failure> {
    let (mut least, mut since) = (i64::MAX, clock::now());
    while clock::now().saturating_duration_since(since) < SHRINKS_WITHIN {
        let status = connection.status().await?;
        let size = status.db_size + status.db_size_in_use;
        if size < least {
            (least, since) = (size, clock::now());
        }
        tokio::time::sleep(SIZE_GLANCE).await;
    }
    Ok(())
}

/// Watches from revision `from` until `changes` events have arrived.
async fn catch_up(connection: &mut Connection, from: i64, changes: u64) -> Result<(), Failure> {
    let (_requests, mut answers) = watch(connection, wire::watch_prefix(PREFIX, from)).await?;
    let mut told = 0;
    while told < changes {
        let Some(message) = answers.next_bytes().await? else {
            return Err(Failure::Transport(format!("the watch ended after {told} changes of {changes}")));
        };
        let head = watch_answer(&message, |_| {})?;
        if head.canceled {
            return Err(Failure::Transport(format!(
                "the watch was canceled after {told} changes of {changes}"
            )));
        }
        told += head.events;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::scripted::{Answer, serve};

    #[tokio::test(flavor = "local")]
    async fn what_is_used_up_ends_and_what_is_not_goes_on() {
        let endpoint = serve(|_, _| Answer::body(vec![Bytes::from_static(b"\0\0\0\0\0")])).await;
        let mut connection = Connection::open(&endpoint).await.expect("it listens");
        let compact = |revision| Piece::Compact { revision };
        for (pieces, endless, steps, why) in [
            (vec![], false, 0, "nothing to do"),
            (vec![compact(9), compact(5)], false, 2, "two compactions and no more"),
            (vec![Piece::Call(path::DEFRAGMENT, frame(&()))], true, 4, "again and again"),
        ] {
            let mut background = Background { pieces, endless };
            let mut done = 0;
            while done < 4 && background.step(&mut connection).await.expect("an answer") {
                done += 1;
            }
            assert_eq!(done, steps, "{why}");
        }
    }
}
