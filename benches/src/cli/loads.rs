//! The loads that the driver runs: puts, updates, reads, lists, counts, filling.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;

use super::{positive, print};
use crate::client::wire::{self, RangeRequest, frame, path};
use crate::client::{Endpoint, Failure, head_revision};
use crate::load::driver::{self, Limit, Plan};
use crate::load::known::KnownRevisions;
use crate::load::mixture::{self, Mixture, Weights};
use crate::load::pages::{Choice, Pages, Read};
use crate::load::payload::{Keys, Values, slot_random};
use crate::load::process::{Meter, Processes};
use crate::load::report::Report;
use crate::load::work::{Count, Fill, Get, List, Login, Put, Snapshot, Update, Work};
use crate::values::Content;

/// Rows of a page in a mixture.
const MIXED_PAGE_ROWS: i64 = 500;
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
    pub(crate) fn keys(&self) -> Result<Keys, Failure> {
        Keys::new(&self.prefix, self.key_size, self.keys)
    }

    /// The values that the options make.
    pub(crate) fn values(&self) -> Values {
        Values::of(self.values, self.value_size, self.seed)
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
fn check_slots(args: &LoadArgs) -> Result<(), Failure> {
    let slots = u64::from(args.connections) * u64::from(args.calls);
    if args.keys < slots {
        return Err(Failure::Usage(format!(
            "--keys must be at least {slots}, so that each concurrent caller has its own keys"
        )));
    }
    Ok(())
}

pub(super) async fn put(PutArgs { load: args, lease }: &PutArgs) -> Result<bool, Failure> {
    let (keys, values) = (args.keys()?, args.values());
    let make =
        |slot| Put { lease: lease.unwrap_or(0), ..Put::new(&keys, &values, slot_random(args.seed, slot)) };
    measure("put", args, &args.plan(None), make, BTreeMap::new).await
}

pub(super) async fn txn_update(args: &LoadArgs) -> Result<bool, Failure> {
    check_slots(args)?;
    let (keys, values) = (args.keys()?, args.values());
    let known = KnownRevisions::read(&args.endpoint, &keys).await?;
    let plan = args.plan(None);
    let make = |slot: usize| Update::new(&known, &values, slot_random(args.seed, slot), slot, plan.slots());
    let extra = || BTreeMap::from([("compares_failed", known.compares_failed())]);
    measure("txn-update", args, &plan, make, extra).await
}

pub(super) async fn get(args: &GetArgs) -> Result<bool, Failure> {
    let load = &args.load;
    let keys = load.keys()?;
    let make = |slot| Get::new(&keys, slot_random(load.seed, slot), args.serializable);
    measure("get", load, &load.plan(None), make, BTreeMap::new).await
}

pub(super) async fn login(args: &LoginArgs) -> Result<bool, Failure> {
    let (name, password) = args.user.split_once(':').unwrap_or((&args.user, ""));
    let request = wire::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    let refused = Rc::new(Cell::new(0));
    let make = |_| Login { framed: frame(&request), refused: Rc::clone(&refused) };
    let extra = || BTreeMap::from([("refused", refused.get())]);
    measure("login", &args.load, &args.load.plan(None), make, extra).await
}

pub(super) async fn list(args: &ListArgs) -> Result<bool, Failure> {
    let load = &args.load;
    let keys = load.keys()?;
    let request = RangeRequest {
        limit: args.limit,
        keys_only: args.keys_only,
        count_only: args.count_only,
        serializable: args.serializable,
        ..wire::get_prefix(&load.prefix)
    };
    let method = if args.stream { path::RANGE_STREAM } else { path::RANGE };
    let make = |slot| {
        let random_start = args.random_start.then(|| (keys.clone(), slot_random(load.seed, slot)));
        List::new(request.clone(), method, random_start)
    };
    measure("list", load, &load.plan(Some(1)), make, BTreeMap::new).await
}

pub(super) async fn count(args: &CountArgs) -> Result<bool, Failure> {
    let load = &args.load;
    let starts = args.random_start.then(|| load.keys()).transpose()?;
    let newest = if args.random_revision { Some(head_revision(&load.endpoint).await?) } else { None };
    let last = Rc::new(Cell::new(0));
    let make = |slot| Count {
        range: wire::get_prefix(&load.prefix),
        starts: starts.clone(),
        newest,
        random: slot_random(load.seed, slot),
        last: Rc::clone(&last),
    };
    measure("count", load, &load.plan(Some(1)), make, || BTreeMap::from([("count", last.get())])).await
}

pub(super) async fn page(args: &PageArgs) -> Result<bool, Failure> {
    let load = &args.load;
    let keys = load.keys()?;
    let first = RangeRequest {
        limit: i64::from(args.limit),
        keys_only: args.keys_only,
        serializable: args.serializable,
        ..wire::get_prefix(&load.prefix)
    };
    let read = Rc::new(Read::default());
    let make = |slot| {
        let random = slot_random(load.seed, slot);
        Pages::new(first.clone(), args.pages, keys.clone(), random, Rc::clone(&read))
    };
    let extra = || {
        BTreeMap::from([
            ("count", read.count.get()),
            ("rows", read.rows.get().cast_signed()),
            ("rows_of_walk", read.rows_of_walk.get().cast_signed()),
            ("walks", read.walks.get().cast_signed()),
        ])
    };
    measure("page", load, &load.plan(None), make, extra).await
}

pub(super) async fn range_stream(args: &StreamArgs) -> Result<bool, Failure> {
    let load = &args.load;
    let request = RangeRequest { serializable: args.serializable, ..wire::get_prefix(&load.prefix) };
    let path = if args.unary { path::RANGE } else { path::RANGE_STREAM };
    let name = if args.unary { "range-unary" } else { "range-stream" };
    let make = |_| List::new(request.clone(), path, None);
    measure(name, load, &load.plan(None), make, BTreeMap::new).await
}

pub(super) async fn snapshot(args: &LoadArgs) -> Result<bool, Failure> {
    measure("snapshot", args, &args.plan(None), |_| Snapshot, BTreeMap::new).await
}

pub(super) async fn mixed(args: &MixedArgs) -> Result<bool, Failure> {
    let load = &args.load;
    check_slots(load)?;
    let (keys, values) = (load.keys()?, load.values());
    let known = KnownRevisions::read(&load.endpoint, &keys).await?;
    let plan = load.plan(None);
    let (all, last) = (wire::get_prefix(&load.prefix), Rc::new(Cell::new(0)));
    // Every part of a slot draws its own numbers: from seeds that no other slot has, nor one that warms up.
    let random = |slot: usize, part: usize| slot_random(load.seed, slot + 2 * plan.slots() * part);
    let make = |slot: usize| {
        let page = RangeRequest { limit: MIXED_PAGE_ROWS, ..all.clone() };
        Mixture {
            weights: args.mix.clone(),
            random: random(slot, 0),
            get: Get::new(&keys, random(slot, 1), false),
            stale: Get::new(&keys, random(slot, 2), true),
            put: Put::new(&keys, &values, random(slot, 3)),
            update: Update::new(&known, &values, random(slot, 4), slot, plan.slots()),
            page: List::new(page, path::RANGE, Some((keys.clone(), random(slot, 5)))),
            list: List::new(all.clone(), path::RANGE_STREAM, None),
            count: Count {
                range: all.clone(),
                starts: None,
                newest: None,
                random: random(slot, 6),
                last: Rc::clone(&last),
            },
            drawn: mixture::Kind::Get,
        }
    };
    let extra = || BTreeMap::from([("compares_failed", known.compares_failed())]);
    measure("mixed", load, &plan, make, extra).await
}

pub(super) async fn fill(args: &FillArgs) -> Result<bool, Failure> {
    let load = &args.load;
    let (keys, values) = (load.keys()?, load.values());
    let next = Rc::new(Cell::new(0));
    let make = |slot| Fill {
        is_scattered: args.scattered,
        ..Fill::new(&keys, &values, slot_random(load.seed, slot), args.keys_per_txn, &next)
    };
    let whole = load.keys.div_ceil(args.keys_per_txn);
    let plan = load.plan(Some(whole));
    if plan.limit != Limit::Operations(whole) || load.warm_up.is_some() {
        return Err(Failure::Usage(
            "load writes every key once: give --keys, no --total, --seconds or --warm-up".to_owned(),
        ));
    }
    measure("load", load, &plan, make, || BTreeMap::from([("keys", next.get() as i64)])).await
}

/// Drives a load between two samples of this process and the server's and prints the report; `extra` is asked at the end.
async fn measure<W: Work + 'static>(
    name: &'static str,
    args: &LoadArgs,
    plan: &Plan,
    mut make: impl FnMut(usize) -> W,
    extra: impl FnOnce() -> BTreeMap<&'static str, i64>,
) -> Result<bool, Failure> {
    let connections = driver::connect(plan).await?;
    if let Some(seconds) = args.warm_up {
        let limit = Limit::Time(Duration::from_secs_f64(seconds));
        // With numbers that no slot draws afterwards: what was written in an order is not written again in the same.
        let others = |slot| make(slot + plan.slots());
        driver::drive(&Plan { limit, ..plan.clone() }, &connections, others).await?;
    }
    let meter = Meter::start(args.server_pid.as_ref())?;
    let tally = driver::drive(plan, &connections, make).await?;
    let used = meter.stop()?;
    let report = Report::new(name, plan, args.row_bytes(), &tally, &used, extra());
    print(&report, args.json, Report::text)?;
    Ok(report.errors == 0)
}
