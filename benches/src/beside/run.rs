//! One run: prepares the data, then sends puts through an idle window and a window with background work.

#![allow(clippy::disallowed_methods, reason = "a load tool runs in real time")]

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::background::{Background, prepare};
use super::report::Report;
use super::spans::Spans;
use crate::cli::BesideArgs;
use crate::client::{Connection, Endpoint, Failure};
use crate::clock;
use crate::load::driver::{self, Limit, Plan};
use crate::load::payload::slot_random;
use crate::load::process::Meter;
use crate::load::work::{Put, Work};

/// Puts a second when --rate is not given.
const RATE_DEFAULT: f64 = 2000.0;
/// Length of each window when --seconds is not given.
const WINDOW_DEFAULT: Duration = Duration::from_secs(10);
/// The minimum number of concurrent calls, over all connections.
const SLOTS_MIN: usize = 64;
/// How long puts run before the idle window starts.
const WARM_UP: Duration = Duration::from_secs(1);
/// The pause after the preparation, so that the server's follow-up work ends before the idle window.
const SETTLE: Duration = Duration::from_secs(2);
/// The pause between two steps of background work.
const PAUSE: Duration = Duration::from_millis(200);
/// The interval at which the background thread is polled for completion.
const GLANCE: Duration = Duration::from_millis(5);

/// A put that is classified by whether background work was running.
struct WatchedPut {
    put: Put,
    spans: Arc<Spans>,
}

impl Work for WatchedPut {
    async fn call(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        self.put.call(connection).await
    }

    fn kind(&self, from: Instant) -> Option<&'static str> {
        Some(self.spans.kind(from))
    }
}

/// The background thread's result: the seconds that each step took.
type Pieces = Result<Vec<f64>, Failure>;

/// Spawns the background thread, which starts work after the idle window and starts no step after `until`.
fn start(
    spans: Arc<Spans>,
    endpoint: Endpoint,
    mut background: Background,
    until: Duration,
) -> std::io::Result<JoinHandle<Pieces>> {
    std::thread::Builder::new().name("background".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        tokio::task::LocalSet::new().block_on(&runtime, async {
            let mut connection = Connection::open(&endpoint).await?;
            tokio::time::sleep_until((spans.epoch + spans.idle_until).into()).await;
            let mut pieces = Vec::new();
            while clock::now() < spans.epoch + until {
                spans.begin();
                let done = background.step(&mut connection).await;
                let took = spans.end();
                if !done? {
                    break;
                }
                pieces.push(took.as_secs_f64());
                tokio::time::sleep(PAUSE).await;
            }
            Ok(pieces)
        })
    })
}

/// Prepares the data, and measures both windows.
///
/// # Errors
/// [`Failure`] if the preparation or the background work fails. Failed puts are counted in the report.
pub(crate) async fn run(args: &BesideArgs) -> Result<Report, Failure> {
    let (load, endpoint) = (&args.load, &args.load.endpoint);
    let (keys, values) = (load.keys()?, load.values());
    let background = prepare(args).await?;
    let window = load.seconds.map_or(WINDOW_DEFAULT, Duration::from_secs_f64);
    let whole = WARM_UP + window * 2;
    let plan = Plan {
        endpoint: endpoint.clone(),
        connections: load.connections.into(),
        // With fewer concurrent calls, puts would queue in this process instead of in the server.
        calls: usize::from(load.calls).max(SLOTS_MIN.div_ceil(load.connections.into())),
        limit: Limit::Time(whole),
        rate: Some(load.rate.unwrap_or(RATE_DEFAULT)),
    };
    let connections = driver::connect(&plan).await?;
    tokio::time::sleep(SETTLE).await;

    let meter = Meter::start(load.server_pid.as_ref())?;
    let spans = Arc::new(Spans::new(clock::now(), WARM_UP, window));
    let thread = start(Arc::clone(&spans), endpoint.clone(), background, whole)?;
    let make = |slot| WatchedPut {
        put: Put::new(&keys, &values, slot_random(load.seed, slot)),
        spans: Arc::clone(&spans),
    };
    let tally = driver::drive(&plan, &connections, make).await?;
    while !thread.is_finished() {
        tokio::time::sleep(GLANCE).await;
    }
    let used = meter.stop()?;
    let pieces =
        thread.join().map_err(|_| Failure::Transport("the background's thread panicked".to_owned()))??;
    Ok(Report::new(args, &plan, &tally, pieces, &used))
}
