//! Reduces cross-thread wake-ups when a shard's requests use peer connections (links) that run on other
//! threads.
//!
//! Waking a task on another thread costs a system call. A request that called a link directly would cost two:
//! one to wake the link, and one to wake the request when its response arrives. Instead, requests queue their
//! calls for a relay: a task on their own shard that runs after the shard's other ready tasks. The relay
//! passes the calls to the links in one burst. For a burst of responses, other threads wake only the relay.
//!
//! The relay's queue holds a few jobs for each request in progress, and the router limits the number of those
//! requests.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use bytes::Bytes;
use parking_lot::RwLock;
use sorted::VecMap;
use tokio::sync::mpsc;

use super::link::{Call, CallError, Link};

/// The relays of the shards that have clients, by shard number.
#[derive(Default)]
pub struct Relays(RwLock<VecMap<usize, Relay>>);

/// A handle to a shard's relay task, which batches the shard's peer requests to reduce cross-thread wake-ups.
/// `None` if the member has only one shard, which runs the links itself.
#[derive(Clone)]
pub struct Relay(Option<mpsc::UnboundedSender<Job>>);

enum Job {
    Send(Link, Call),
    Wake(Waker),
}

/// A waker that wakes its task through the shard's relay, so that other threads need to wake only the relay.
struct Relayed {
    jobs: mpsc::UnboundedSender<Job>,
    task: Waker,
}

impl Relays {
    /// Adds the relay of `shard`. Returns the task that the shard must run for as long as it runs requests.
    pub fn add(&self, shard: usize) -> impl Future<Output = ()> + Send + use<> {
        let (relay, task) = Relay::new();
        self.0.write().insert(shard, relay);
        task
    }

    /// The relay of a shard that was added.
    pub fn of(&self, shard: usize) -> Relay {
        let relays = self.0.read();
        if relays.len() > 1 { relays[&shard].clone() } else { Relay(None) }
    }
}

impl Relay {
    fn new() -> (Relay, impl Future<Output = ()> + Send + use<>) {
        let (jobs, mut queued) = mpsc::unbounded_channel();
        let run = async move {
            let mut jobs = Vec::new();
            while queued.recv_many(&mut jobs, usize::MAX).await > 0 {
                for job in jobs.drain(..) {
                    match job {
                        Job::Send(link, call) => link.enqueue(call),
                        Job::Wake(task) => task.wake(),
                    }
                }
            }
        };
        (Relay(Some(jobs)), run)
    }

    /// Sends a request through the shard's relay, and waits for its response; see [`Link::call`].
    pub async fn call(&self, link: Link, kind: u8, body: Vec<Bytes>) -> Result<Bytes, CallError> {
        let (call, answer) = Call::new(kind, body);
        match &self.0 {
            Some(jobs) => jobs.send(Job::Send(link, call)).map_err(|_| CallError::Unsent)?,
            None => link.enqueue(call),
        }
        self.wait(answer).await.unwrap_or(Err(CallError::Unanswered))
    }

    /// Waits for `event`, and routes the wake-up through the relay. For events that another thread signals to
    /// many requests at once.
    pub async fn wait<T>(&self, event: impl Future<Output = T>) -> T {
        let mut event = pin!(event);
        poll_fn(|context| {
            let Some(jobs) = &self.0 else { return event.as_mut().poll(context) };
            let waker = Waker::from(Arc::new(Relayed { jobs: jobs.clone(), task: context.waker().clone() }));
            event.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }
}

impl Wake for Relayed {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.jobs.send(Job::Wake(self.task.clone())).is_err() {
            // The shard has ended.
            self.task.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::oneshot;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn poll(task: std::pin::Pin<&mut impl Future>, wakes: &Arc<Wakes>) -> bool {
        task.poll(&mut Context::from_waker(&Arc::clone(wakes).into())).is_ready()
    }

    #[test]
    fn a_burst_of_responses_wakes_the_relay_once() {
        let (relay, run) = Relay::new();
        let (of_relay, of_requests) = (Arc::<Wakes>::default(), Arc::<Wakes>::default());
        let counts = || [&of_relay, &of_requests].map(|wakes| wakes.0.load(Ordering::Relaxed));
        let mut run = pin!(run);
        let (responders, mut requests): (Vec<_>, Vec<_>) = (0..50)
            .map(|_| oneshot::channel::<()>())
            .map(|(responder, response)| (responder, Box::pin(relay.wait(response))))
            .unzip();
        assert!(!poll(run.as_mut(), &of_relay));
        assert!(!requests.iter_mut().any(|request| poll(request.as_mut(), &of_requests)));
        responders.into_iter().for_each(|responder| responder.send(()).expect("the request waits"));
        assert_eq!(counts(), [1, 0]);
        assert!(!poll(run.as_mut(), &of_relay));
        assert_eq!(counts(), [1, 50]);
        assert!(requests.iter_mut().all(|request| poll(request.as_mut(), &of_requests)));
    }
}
