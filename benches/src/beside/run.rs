//! One run: prepares the data, then sends puts through an idle window and a window with background work.

#![allow(clippy::disallowed_methods, reason = "a load tool runs in real time")]

use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::background::{Amount, Background, prepare};
use super::report::Report;
use super::spans::Spans;
use crate::client::wire::Framer;
use crate::client::{Connection, Endpoint, Failure};
use crate::clock;
use crate::load::driver::{self, Limit, Plan};
use crate::load::payload::{Keys, Values, slot_random};
use crate::load::process::{Meter, Processes};
use crate::load::work::{Put, Work};

/// How long puts run before the idle window starts.
const WARM_UP: Duration = Duration::from_secs(1);
/// The pause after the preparation, so that the server's follow-up work ends before the idle window.
const SETTLE: Duration = Duration::from_secs(2);
/// The pause between two steps of background work.
const PAUSE: Duration = Duration::from_millis(200);
/// The interval at which the background thread is polled for completion.
const GLANCE: Duration = Duration::from_millis(5);

/// The parameters of a run.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// The plan for the puts. The length of the windows overrides its limit.
    pub(crate) puts: Plan,
    /// Length of each window.
    pub(crate) window: Duration,
    pub(crate) amount: Amount,
    pub(crate) keys: Keys,
    pub(crate) values: Values,
    /// Seed of keys and values.
    pub(crate) seed: u64,
    pub(crate) server_pid: Option<Processes>,
}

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
pub(crate) async fn run(options: &Options) -> Result<Report, Failure> {
    let endpoint = &options.puts.endpoint;
    let background = prepare(endpoint, &options.amount).await?;
    let whole = WARM_UP + options.window * 2;
    let plan = Plan { limit: Limit::Time(whole), ..options.puts.clone() };
    let connections = driver::connect(&plan).await?;
    tokio::time::sleep(SETTLE).await;

    let meter = Meter::start(options.server_pid.as_ref())?;
    let spans = Arc::new(Spans::new(clock::now(), WARM_UP, options.window));
    let thread = start(Arc::clone(&spans), endpoint.clone(), background, whole)?;
    let values = Rc::new(options.values.clone());
    let make = |slot| WatchedPut {
        put: Put {
            keys: options.keys.clone(),
            values: (*values).clone(),
            random: slot_random(options.seed, slot),
            lease: 0,
            framer: Framer::default(),
        },
        spans: Arc::clone(&spans),
    };
    let tally = driver::drive(&plan, &connections, make).await?;
    while !thread.is_finished() {
        tokio::time::sleep(GLANCE).await;
    }
    let used = meter.stop()?;
    let pieces =
        thread.join().map_err(|_| Failure::Transport("the background's thread panicked".to_owned()))??;
    Ok(Report::new(&options.amount, &plan, &tally, pieces, &used))
}
