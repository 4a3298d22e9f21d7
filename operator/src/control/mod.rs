//! The controller: watches the cluster, calls the pure decision functions, and applies their results.
//!
//! ```text
//! watches ──▶ Store ──▶ Queue ──▶ workers ──┬─ Key::All: steer  ──▶ NodeDrains, admission, status    (all)
//!                                           └─ Key::Drain: step ──▶ lock, evict, terminate, unlock   (one)
//! ```
//!
//! Reconciliation is level-triggered: every write is derived from the API server's current state. So a write
//! may fail or be repeated, and the process may crash between any two. Each write is conditional on the
//! resource version that it was derived from.
//!
//! The whole controller runs in one task, and stops when it is dropped.
//!
//! INVARIANTS
//! * One worker admits drains, one at a time, and each admission is in the cache before the next.
//! * If the response to a write is lost, that object is read again before another drain is admitted.
//! * No voluntary drain starts or advances while the cache of a watched kind is stale.
//! * Work for a machine with a termination deadline is never on hold (`hold`).

mod all;
mod attempts;
mod hold;
mod kinds;
mod one;
mod store;
mod target;
mod terminate;
mod watch;
mod write;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use jiff::{RoundMode, SignedDuration, Timestamp, TimestampRound, Unit};
use kube::Client;
use tokio::time::Instant;
use workqueue::{Limits as QueueLimits, Queue};

use crate::api::{NodeDrain, NodeMigration, NodePolicy};
use crate::cluster::{Attachment, Node, Pdb, Pod, Volume};
use crate::error_budget::{ErrorBudgets, Scope};
use crate::hands::Answer;
use crate::metrics::Metrics;
use crate::provider::Providers;
use crate::report::Report;
use crate::steer::Limits;
use store::Store;

/// Maximum number of drains that are reconciled concurrently. A slow webhook or provider occupies one worker
/// for each drain that it affects.
const WORKERS: usize = 64;

/// Delay between a change and the cluster-wide reconciliation, so that several changes are batched.
const GATHER: Duration = Duration::from_secs(1);

/// Maximum interval between cluster-wide reconciliations.
const RESYNC: Duration = Duration::from_secs(300);

/// A replica is unready once its cache of any resource kind has been stale this long. Recovery from a single
/// failed watch takes less.
const STALE_MAX: Duration = Duration::from_secs(10);

/// A unit of work in the queue.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Key {
    /// The cluster-wide reconciliation: policies, migrations, and the admission of drains.
    All,
    /// The reconciliation of the NodeDrain with this name.
    Drain(String),
}

/// The time source: the system clock, or a test's.
pub type Clock = Rc<dyn Fn() -> Timestamp>;

/// Carries out policies, migrations and drains.
pub struct Controller {
    client: Client,
    clock: Clock,
    limits: Limits,
    providers: Providers,
    report: Report,
    metrics: Rc<Metrics>,
    store: Store,
    queue: Queue<Key>,
    /// Drains whose last write failed, and may or may not have been applied.
    uncertain: RefCell<BTreeSet<String>>,
    errors: RefCell<ErrorBudgets>,
    attempts: RefCell<attempts::ByDrain>,
    /// The names of the configured providers; `None` unless `with_provider_names` was called.
    provider_names: Option<BTreeSet<String>>,
    /// The node UIDs and pods that have already been reported as blocking a drain.
    blocking: RefCell<BTreeSet<(String, String)>>,
    /// When a worker last got a response or finished a reconciliation.
    worked_at: Cell<Instant>,
}

/// The reason why a reconciliation must be retried.
#[derive(Debug)]
enum Trouble {
    /// The object was changed concurrently. A watch event for that will arrive soon.
    Stale,
    /// This request is not allowed. It is retried with backoff, and not charged to an error budget.
    Denied(String),
    /// The API server or a provider failed. The request is retried with backoff.
    Failed(String),
}

impl Trouble {
    /// Classifies the outcome of a write to a node.
    fn of(answer: Answer) -> Result<(), Self> {
        match answer {
            Answer::Accepted => Ok(()),
            Answer::Gone | Answer::Refused(_) => Err(Self::Stale),
            Answer::Denied(reason) => Err(Self::Denied(reason)),
            Answer::Failed(reason) => Err(Self::Failed(reason)),
        }
    }
}

/// The delay until the next reconciliation, unless an event triggers one earlier.
type Work = Result<Option<Duration>, Trouble>;

impl Controller {
    /// Creates a controller without starting it.
    #[must_use]
    pub fn new(
        client: Client,
        clock: Clock,
        limits: Limits,
        providers: Providers,
        report: Report,
        metrics: Rc<Metrics>,
    ) -> Self {
        let retries = QueueLimits {
            delay_min: Duration::from_secs(1),
            delay_max: Duration::from_secs(300),
            ..QueueLimits::default()
        };
        let store = Store::default();
        store.expect::<Node>();
        store.expect::<Pod>();
        store.expect::<Pdb>();
        store.expect::<Volume>();
        store.expect::<Attachment>();
        store.expect::<NodePolicy>();
        store.expect::<NodeMigration>();
        store.expect::<NodeDrain>();
        Self {
            client,
            clock,
            limits,
            providers,
            report,
            metrics,
            store,
            queue: Queue::new(retries),
            uncertain: RefCell::default(),
            blocking: RefCell::default(),
            attempts: RefCell::default(),
            provider_names: None,
            errors: RefCell::new(ErrorBudgets::new(limits.errors)),
            worked_at: Cell::new(Instant::now()),
        }
    }

    /// Declares which providers are configured, so that a pool whose policy names another one is halted
    /// before any node is drained.
    #[must_use]
    pub fn with_provider_names(self, names: impl IntoIterator<Item = String>) -> Self {
        Self { provider_names: Some(names.into_iter().collect()), ..self }
    }

    /// Keeps the cache current, and writes nothing. Never returns.
    pub async fn watch(&self) {
        tokio::join!(
            self.follow::<Node>(),
            self.follow::<Pod>(),
            self.follow::<Pdb>(),
            self.follow::<Volume>(),
            self.follow::<Attachment>(),
            self.follow::<NodePolicy>(),
            self.follow::<NodeMigration>(),
            self.follow::<NodeDrain>(),
        );
    }

    async fn follow<T: kinds::Kept>(&self) {
        let kind = <T::Object as kube::Resource>::plural(&()).into_owned();
        let fail = |reason: &str| self.report.warn(&format!("cannot follow {kind}"), reason);
        watch::follow::<T>(&self.client, &self.store, |keys| self.wake(keys), fail).await;
    }

    fn wake(&self, keys: Vec<Key>) {
        for key in keys {
            match key {
                Key::All => self.queue.add_after(Key::All, GATHER),
                drain @ Key::Drain(_) => self.queue.add(drain),
            }
        }
    }

    /// Why the replica is not ready: a kind has not been listed yet, or is stale.
    pub fn trouble(&self) -> Option<String> {
        self.store.unread().map(|kind| format!("{kind} have not been read yet")).or_else(|| {
            let (since, kind) = self.store.stale().filter(|(since, _)| since.elapsed() >= STALE_MAX)?;
            Some(format!("cannot list or watch {kind} for {} s; see the log", since.elapsed().as_secs()))
        })
    }

    /// How long a reconciliation has been running without any worker making progress. Every request has a
    /// timeout, so this is normally short.
    pub fn stands_still(&self) -> Duration {
        self.queue.metrics().longest_running_processor.min(self.worked_at.get().elapsed())
    }

    fn start_request(&self, scope: &Scope) {
        self.errors.borrow_mut().start_request(scope, Instant::now());
    }

    /// Records a request's success or failure in the error budget of `scope`.
    fn heard(&self, scope: &Scope, has_answered: bool) {
        self.worked_at.set(Instant::now());
        if !self.errors.borrow_mut().note(scope, has_answered, Instant::now()) {
            return;
        }
        match (scope, has_answered) {
            (Scope::ApiServer, false) => {
                self.report.warn("the API server fails", "it is asked seldom until it answers")
            }
            (Scope::Provider(name), false) => {
                self.report
                    .warn(&format!("provider {name} fails"), "its pools begin nothing new until it answers");
            }
            (_, true) => self.report.info(&format!("{scope} answers again")),
        }
        if has_answered {
            self.wake(self.store.keys());
        }
        self.queue.add(Key::All);
    }

    /// Runs the workers. Only the leader may call this, and it must drop the future when it loses leadership.
    pub async fn lead(&self) {
        while self.store.unread().is_some() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // The previous leader may have made writes that the watches have not delivered yet.
        while let Err(error) = self.read_again().await {
            self.report.warn("cannot read nodes and drains", &error);
            tokio::time::sleep(GATHER).await;
        }
        self.worked_at.set(Instant::now());
        self.queue.add(Key::All);
        join_all((0..WORKERS).map(|_| self.work())).await;
    }

    /// Runs without writing, and logs each intended change once.
    pub async fn observe(&self) {
        while self.store.unread().is_some() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let mut known = BTreeSet::new();
        self.queue.add(Key::All);
        while let Some(key) = self.queue.get().await {
            if key == Key::All {
                let steering = self.steer(self.now());
                let now: BTreeSet<String> = steering.changes.iter().map(ToString::to_string).collect();
                for change in now.difference(&known) {
                    self.report.info(&format!("would write: {change}"));
                }
                known = now;
                self.queue.add_after(Key::All, pause(steering.look_again, self.now()));
            }
            self.queue.done(&key);
        }
    }

    /// The metrics of the queue and the error budgets, in Prometheus' text format.
    pub(crate) fn metrics(&self) -> String {
        let errors = self.errors.borrow_mut().all(Instant::now());
        let errors = errors.into_iter().map(|(scope, left, _)| (scope.to_string(), left));
        crate::metrics::error_budgets(errors) + &workqueue::exposition(&[("drains", self.queue.metrics())])
    }

    async fn read_again(&self) -> Result<(), String> {
        // The watches have already reported the unreadable objects.
        let wake = |keys| self.wake(keys);
        watch::refresh::<Node>(&self.client, &self.store, &wake, &|_| {}).await?;
        watch::refresh::<NodeDrain>(&self.client, &self.store, &wake, &|_| {}).await?;
        Ok(())
    }

    async fn work(&self) {
        while let Some(key) = self.queue.get().await {
            let _done = Done { queue: &self.queue, key: &key };
            if let Some(pause) = self.hold().filter(|_| !self.has_deadline(&key)) {
                self.queue.add_after(key.clone(), pause);
                continue;
            }
            let result = match &key {
                // Boxed, so that idle workers take little memory.
                Key::All => Box::pin(self.all()).await,
                Key::Drain(name) => Box::pin(self.one(name)).await,
            };
            match result {
                Ok(again) => {
                    self.queue.forget(&key);
                    if let Some(after) = again {
                        self.queue.add_after(key.clone(), after);
                    }
                }
                Err(Trouble::Stale) => self.queue.add_after(key.clone(), GATHER),
                Err(ref trouble @ (Trouble::Denied(ref reason) | Trouble::Failed(ref reason))) => {
                    self.report.warn("will be tried again", reason);
                    self.queue.add_rate_limited(key.clone());
                    if matches!(trouble, Trouble::Failed(_)) {
                        // The queue keeps the earlier of the two times.
                        self.queue.add_after(key.clone(), hold::retry_max(self.has_deadline(&key)));
                    }
                }
            }
            self.worked_at.set(Instant::now());
        }
    }

    /// The current time, truncated to seconds like the API server's times: a pod created after a lock must
    /// not look older than the lock.
    fn now(&self) -> Timestamp {
        let seconds = TimestampRound::new().smallest(Unit::Second).mode(RoundMode::Floor);
        (self.clock)().round(seconds).expect("a second is a unit of time")
    }
}

/// A guard that marks a work queue key as done on drop, so that other workers can take the key if its worker
/// is cancelled.
struct Done<'a> {
    queue: &'a Queue<Key>,
    key: &'a Key,
}

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.queue.done(self.key);
    }
}

/// The delay until the next cluster-wide reconciliation. Never zero: a change stays due until it is written,
/// which may fail or be skipped.
fn pause(look_again: Option<Timestamp>, now: Timestamp) -> Duration {
    until(look_again, now).unwrap_or(RESYNC).clamp(GATHER, RESYNC)
}

fn until(at: Option<Timestamp>, now: Timestamp) -> Option<Duration> {
    let left = at?.duration_since(now).max(SignedDuration::ZERO);
    Duration::try_from(left).ok()
}
