//! Options of the loads: `put`, `txn-update`, `get`, `list`, `count`, `load`.

use std::time::Duration;

use clap::Args;

use super::positive;
use crate::client::{Endpoint, Failure};
use crate::load::driver::{Limit, Plan};
use crate::load::mixture::Weights;
use crate::load::pages::Choice;
use crate::load::payload::{Values, slot_random};
use crate::load::process::Processes;
use crate::values::Content;

/// Seconds of a load when neither --total nor --seconds is given.
const SECONDS_DEFAULT: f64 = 5.0;

/// Options of all loads.
#[derive(Debug, Clone, Args)]
pub(crate) struct LoadArgs {
    /// Client URL of the server.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    /// Number of TCP connections.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) connections: u16,
    /// Concurrent requests per connection.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) calls: u16,
    /// Stop after this many operations [default: 1 for list and count].
    #[arg(long, conflicts_with = "seconds")]
    pub(crate) total: Option<u64>,
    /// Stop after this many seconds [default: 5, except for list and count].
    #[arg(long, value_parser = positive)]
    pub(crate) seconds: Option<f64>,
    /// Warm-up duration in seconds, not measured.
    #[arg(long, value_parser = positive)]
    pub(crate) warm_up: Option<f64>,
    /// Operations per second, open loop: latency is measured from the scheduled start, and a slow server prolongs the run.
    /// Without it, each request is sent when the previous response arrives.
    #[arg(long, value_parser = positive)]
    pub(crate) rate: Option<f64>,
    /// End on time even if the server is behind --rate; operations that have not started by then are skipped.
    #[arg(long, requires_all = ["rate", "seconds"])]
    pub(crate) hard_stop: bool,
    /// Key prefix.
    #[arg(long, default_value = "/load/")]
    pub(crate) prefix: String,
    /// Key size in bytes.
    #[arg(long, default_value_t = 60)]
    pub(crate) key_size: usize,
    /// What the values are. Realistic ones are pods of about 6 KB, one for each key.
    #[arg(long, value_enum, default_value_t = Content::Random)]
    pub(crate) values: Content,
    /// Size of a random value in bytes.
    #[arg(long, default_value_t = 1024)]
    pub(crate) value_size: usize,
    /// Number of distinct keys.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys: u64,
    /// Random seed for keys and values.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// PID of the server; reports its CPU time per operation, memory and bytes written.
    #[arg(long)]
    pub(crate) server_pid: Option<Processes>,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

impl LoadArgs {
    /// The values that the options make.
    pub(crate) fn values(&self) -> Values {
        match self.values {
            Content::Realistic => Values::pods(self.seed),
            Content::Random => Values::new(self.value_size, self.seed),
        }
    }

    /// Bytes of a key and a value; of realistic values, the mean of a sample.
    pub(crate) fn row_bytes(&self) -> usize {
        const SAMPLE: u64 = 1000;
        if self.values == Content::Random {
            return self.key_size + self.value_size;
        }
        let (values, mut random) = (self.values(), slot_random(self.seed, 0));
        let bytes: usize = (0..SAMPLE).map(|at| values.of_key(at % self.keys, &mut random).len()).sum();
        self.key_size + bytes / SAMPLE as usize
    }

    /// The plan that the options make; `total` is the number of operations where nothing is said.
    pub(crate) fn plan(&self, total: Option<u64>) -> Plan {
        let limit = match (self.total, self.seconds, total) {
            (Some(total), _, _) | (None, None, Some(total)) => Limit::Operations(total),
            (None, Some(seconds), _) if self.hard_stop => Limit::Deadline(Duration::from_secs_f64(seconds)),
            (None, seconds, _) => Limit::Time(Duration::from_secs_f64(seconds.unwrap_or(SECONDS_DEFAULT))),
        };
        Plan {
            endpoint: self.endpoint.clone(),
            connections: self.connections.into(),
            calls: self.calls.into(),
            limit,
            rate: self.rate,
        }
    }
}

/// Options of `put`.
#[derive(Debug, Args)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Attach the keys to this existing lease; hexadecimal, as `etcdctl lease grant` prints it.
    #[arg(long, value_name = "ID", value_parser = lease_id)]
    pub(crate) lease: Option<i64>,
}

fn lease_id(text: &str) -> Result<i64, String> {
    i64::from_str_radix(text, 16).map_err(|_| "expected a hexadecimal lease ID".to_owned())
}

/// Options of `get`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Use serializable reads instead of linearizable ones.
    #[arg(long)]
    pub(crate) serializable: bool,
}

/// Options of `login`.
#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Credentials, as NAME:PASSWORD.
    #[arg(long)]
    pub(crate) user: String,
}

/// Options of `list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Keys per page; 0 means no limit.
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Request only keys.
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Request only the count.
    #[arg(long, conflicts_with = "keys_only")]
    pub(crate) count_only: bool,
    /// Use RangeStream.
    #[arg(long)]
    pub(crate) stream: bool,
    /// Use serializable reads instead of linearizable ones.
    #[arg(long)]
    pub(crate) serializable: bool,
    /// Start each list at a random key, like the later pages of a paginated list.
    #[arg(long)]
    pub(crate) random_start: bool,
}

/// Options of `count`.
#[derive(Debug, Args)]
pub(crate) struct CountArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Count from a random start key, as each page of a list does.
    #[arg(long)]
    pub(crate) random_start: bool,
    /// Count at a random revision. The store must never have been compacted.
    #[arg(long)]
    pub(crate) random_revision: bool,
}

/// Options of `page`.
#[derive(Debug, Args)]
pub(crate) struct PageArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Keys per page.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
    /// Pages to read.
    #[arg(long, value_enum, default_value_t = Choice::Walk)]
    pub(crate) pages: Choice,
    /// Request only keys.
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Use serializable reads instead of linearizable ones.
    #[arg(long)]
    pub(crate) serializable: bool,
}

/// Options of `range-stream`.
#[derive(Debug, Args)]
pub(crate) struct StreamArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Use a single unary Range instead.
    #[arg(long)]
    pub(crate) unary: bool,
    /// Use serializable reads instead of linearizable ones.
    #[arg(long)]
    pub(crate) serializable: bool,
}

/// Options of `mixed`.
#[derive(Debug, Args)]
pub(crate) struct MixedArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Request types and their weights: get, stale (a serializable get), put, update, page (500 keys from a random key), list
    /// (all keys, with RangeStream), count.
    #[arg(long, default_value = "get=50,put=25,update=20,page=4,count=1")]
    pub(crate) mix: Weights,
}

/// Options of `load`.
#[derive(Debug, Args)]
pub(crate) struct FillArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Keys per transaction; etcd allows 128.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys_per_txn: u64,
    /// Write the keys in random order, so that adjacent keys have distant revisions and value locations.
    #[arg(long)]
    pub(crate) scattered: bool,
}

/// Checks what one option alone cannot say.
///
/// # Errors
/// [`Failure::Usage`].
pub(crate) fn check_slots(args: &LoadArgs) -> Result<(), Failure> {
    let slots = u64::from(args.connections) * u64::from(args.calls);
    if args.keys < slots {
        return Err(Failure::Usage(format!(
            "--keys must be at least {slots}, so that each concurrent caller has its own keys"
        )));
    }
    Ok(())
}
