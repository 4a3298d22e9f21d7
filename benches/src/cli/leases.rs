//! `leases`: grants or renews many leases. `scripts/bench/leases.sh` measures the members meanwhile.

use clap::Args;
use tokio::task::JoinSet;

use crate::client::fields::Fields;
use crate::client::wire::{LeaseGrantRequest, LeaseKeepAliveRequest, frame, path};
use crate::client::{Connection, Endpoint, Failure, stream};
use crate::clock;

/// The number of concurrent callers: the first when granting leases, the second when renewing them.
const CALLS: (u32, u32) = (512, 4);

/// Options of `leases`.
#[derive(Debug, Clone, Args)]
pub(crate) struct LeasesArgs {
    /// Client URL of the server.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    /// Number of leases.
    #[arg(long, default_value_t = 100_000)]
    pub(crate) leases: u32,
    /// Seconds after the start at which all of them expire.
    #[arg(long, default_value_t = 3600)]
    pub(crate) expire_after: u32,
    /// Renew the leases of an earlier run once, instead of granting them.
    #[arg(long)]
    pub(crate) renew: bool,
}

pub(super) async fn leases(args: &LeasesArgs) -> Result<bool, Failure> {
    let LeasesArgs { leases, expire_after, renew, .. } = *args;
    let (connection, started) = (Connection::open(&args.endpoint).await?, clock::now());
    let (mut tasks, calls) = (JoinSet::new(), if renew { CALLS.1 } else { CALLS.0 });
    for first in 1..=calls {
        let mut connection = connection.clone();
        // The IDs are scattered, like those that a server chooses.
        let id = |number| i64::from(number).wrapping_mul(0x1E37_79B9_7F4A_7C15) & i64::MAX;
        let ids: Vec<i64> = (first..=leases).step_by(calls as usize).map(id).collect();
        tasks.spawn(async move {
            if renew {
                return renew_all(&mut connection, &ids).await;
            }
            for id in ids {
                let ttl = i64::from(expire_after) - started.elapsed().as_secs().cast_signed();
                connection.unary(path::LEASE_GRANT, frame(&LeaseGrantRequest { ttl, id })).await?;
            }
            Ok(())
        });
    }
    tasks.join_all().await.into_iter().collect::<Result<(), _>>()?;
    println!("{leases} leases in {:.1} s", started.elapsed().as_secs_f64());
    Ok(true)
}

async fn renew_all(connection: &mut Connection, ids: &[i64]) -> Result<(), Failure> {
    for ids in ids.chunks(256) {
        let requests = ids.iter().flat_map(|&id| frame(&LeaseKeepAliveRequest { id })).collect();
        let mut responses = stream::answers(connection, path::LEASE_KEEP_ALIVE, requests).await?;
        for id in ids {
            if Fields(&responses.next_bytes().await?.unwrap_or_default()).number(3)? <= 0 {
                return Err(Failure::Usage(format!("lease {id:x} was not renewed; grant the leases first")));
            }
        }
        responses.next_bytes().await?;
    }
    Ok(())
}
