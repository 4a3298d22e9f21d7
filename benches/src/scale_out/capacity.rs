//! The capacity case: new keys for all sets at the same rate, until a member's quota is full.

use std::path::Path;

use tokio::task::JoinSet;

use super::cluster::{Cluster, KEY_BYTES, VALUE_BYTES};
use super::results::Shape;
use super::updates::{TXN_KEYS, put_all};
use crate::cli::ScaleOutArgs;
use crate::client::Failure;
use crate::load::payload::{Values, slot_random};

const NOSPACE: &str = "database space exceeded";

/// Fills a cluster, and returns the bytes of the keys and values that were written before the first NOSPACE.
pub(super) async fn run(args: &ScaleOutArgs, keelson: &Path, shape: Shape) -> Result<u64, Failure> {
    let (row_bytes, sets) = ((KEY_BYTES + VALUE_BYTES) as u64, shape.sets as u64);
    // Each set gets enough transactions to fill its quota twice.
    let txns_per_set = 2 * (args.quota_mib << 20) / row_bytes / TXN_KEYS;
    let cluster =
        Cluster::start(args, keelson, shape, txns_per_set * sets * TXN_KEYS, args.quota_mib).await?;
    let (connections, values) = (cluster.members.connect().await?, Values::new(VALUE_BYTES, 1));
    let mut written = 0;
    // One transaction for each set at a time: with many in flight, the cluster would overshoot its quota.
    for round in 0..txns_per_set {
        let mut txns = JoinSet::new();
        for set in 0..sets {
            let (first, number) = ((set * txns_per_set + round) * TXN_KEYS, (round * sets + set) as usize);
            let mut connection = connections[number % shape.members].clone();
            let (keys, values, mut random) = (cluster.keys.clone(), values.clone(), slot_random(0, number));
            txns.spawn_local(async move {
                put_all(&mut connection, &keys, first..first + TXN_KEYS, &values, &mut random).await
            });
        }
        let mut is_full = false;
        for outcome in txns.join_all().await {
            match outcome {
                Ok(()) => written += TXN_KEYS * row_bytes,
                Err(Failure::Status { message, .. }) if message.contains(NOSPACE) => is_full = true,
                Err(failure) => return Err(failure),
            }
        }
        if is_full {
            return Ok(written);
        }
    }
    Err(Failure::Transport(format!("{shape}: no NOSPACE after twice the quota")))
}
