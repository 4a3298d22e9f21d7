//! The entry point of admission control: classifies each request, and applies the memory budget, the rate
//! limits and the queue for its kind. It counts every rejection.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::fair_queue::Flow;
use super::memory::{Memory, MemoryCharge};
use super::pressure::Pressure;
use super::profile::{Profile, user_of};
use super::rate::Buckets;
use super::stats::Stats;
use super::turns::{Lanes, Pacer, Turns};
use super::window::{Permit, Sizes, Window};
use crate::replica::AppliedState;
use crate::types::auth::{Access, Caller};
use crate::types::policy::{Class, ClassStats, Client, Keys, Method, Policy};
use crate::types::{Command, Counters, Error, Result};

/// Marks the source IDs of users, so that they cannot collide with those of hosts.
const USER_SOURCE: u64 = 1 << 63;

/// The fraction of a busy shard's time that lagging watchers get. Reading a change costs less than writing
/// it, so half is enough to catch up.
const WATCH_SHARE: f64 = 0.5;

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) client: Client,
}

impl Sender<'_> {
    /// The sender for requests that another member makes on behalf of its clients. Within a class, that
    /// member gets the same share as one local host or user.
    pub(crate) fn peer(member: u64) -> Self {
        Sender { caller: &Caller::Member, client: Client { host: member, connection: member } }
    }
}

/// Admission control for one member.
pub(crate) struct Gate {
    applied: Arc<AppliedState>,
    /// How long a queued write may wait without any other write succeeding, before it is shed.
    timeout: Duration,
    buckets: Buckets,
    memory: OnceLock<Arc<Memory>>,
    window: Window,
    stats: Arc<Stats>,
}

impl Gate {
    pub(crate) fn new(applied: Arc<AppliedState>, timeout: Duration) -> Self {
        Gate {
            applied,
            timeout,
            buckets: Buckets::default(),
            memory: OnceLock::new(),
            window: Window::default(),
            stats: Arc::default(),
        }
    }

    /// Waits until a command may be sent to its evaluator. The permit, if there is one, must be held until
    /// the response.
    ///
    /// # Errors
    /// [`Error::TooManyRequests`] if the command is shed.
    pub(crate) async fn admit_command(
        &self,
        command: &Command,
        sender: Sender<'_>,
        lanes: &Lanes,
    ) -> Result<Option<Permit<'_>>> {
        let Some(profile) = Profile::of_command(command) else { return Ok(None) };
        let (flow, sizes) = {
            let policy = self.applied.policy();
            let memory = self.memory.get().map_or(u64::MAX, |memory| memory.bytes_max as u64);
            (
                self.flow(&policy, &profile, sender)?,
                Sizes { window: policy.write_window_bytes, queue: policy.queue_bytes.min(memory) },
            )
        };
        if flow.class == Class::System {
            lanes.note_heartbeat();
        }
        let counters = self.stats.of(flow.class);
        // Renewals are polled by their response stream, so a client that stops reading would never return
        // their permits.
        let mut permit = (!matches!(command, Command::LeaseRenew(_)))
            .then(|| self.window.enter(flow, profile.cost, sizes));
        // Boxed, so that the future of a write that need not wait stays small.
        if let Some(permit) = permit.as_mut().filter(|permit| permit.is_queued())
            && !Box::pin(permit.wait(self.timeout, counters)).await
        {
            return Err(self.shed(flow.class));
        }
        Counters::add(&counters.served, 1);
        Ok(permit)
    }

    /// Admits a read. Returns the pacer for its steps on the shard of `lanes`, unless it is a point read.
    ///
    /// # Errors
    /// [`Error::TooManyRequests`] if it is shed.
    pub(crate) fn admit_read(
        &self,
        profile: &Profile<'_>,
        sender: Sender<'_>,
        lanes: &Lanes,
    ) -> Result<Option<Pacer>> {
        let flow = self.flow(&self.applied.policy(), profile, sender)?;
        let is_long = profile.method != Method::Get;
        if is_long && lanes.long_reads.is_full(flow.class) {
            return Err(self.shed(flow.class));
        }
        Counters::add(&self.stats.of(flow.class).served, 1);
        Ok(is_long.then(|| self.pacer_in(&lanes.long_reads, flow)))
    }

    /// The pacer for a long read that is never shed.
    pub(crate) fn pacer(&self, method: Method, sender: Sender<'_>, lanes: &Lanes) -> Pacer {
        let flow = flow_of(&self.applied.policy(), &Profile::without_keys(method), sender);
        Counters::add(&self.stats.of(flow.class).served, 1);
        self.pacer_in(&lanes.long_reads, flow)
    }

    /// The pacer for the lagging watchers of a stream. The policy's rules classify only a replay
    /// (`is_replay`); a live watch is always in class `default`.
    pub(crate) fn watch_pacer(&self, is_replay: bool, sender: Sender<'_>, lanes: &Lanes) -> Pacer {
        let policy = self.applied.policy();
        let mut flow = flow_of(&policy, &Profile::without_keys(Method::Watch), sender);
        if !is_replay {
            (flow.class, flow.weight) = (Class::Default, policy.weights.of(Class::Default));
        }
        Counters::add(&self.stats.of(flow.class).served, 1);
        Pacer::new(Arc::clone(&lanes.watches), Arc::clone(&self.stats), flow, WATCH_SHARE)
    }

    /// Sets the memory budget, unless it is already set.
    pub(crate) fn limit_memory(&self, bytes: usize) {
        self.memory.get_or_init(|| Memory::new(bytes, Arc::clone(&self.stats)));
    }

    pub(crate) fn charge(&self, client: Client) -> Option<MemoryCharge> {
        Some(self.memory.get()?.charge(client.connection))
    }

    /// Charges optional work to the memory budget, if there is one.
    ///
    /// # Errors
    /// [`Error::TooManyRequests`] if memory is short. That counts as no rejection.
    pub(crate) fn charge_spare(&self, bytes: usize) -> Result<Option<MemoryCharge>> {
        self.memory.get().map(|memory| memory.charge_spare(bytes)).transpose()
    }

    /// Counts a request as shed that passed admission but was then rejected by a full queue.
    pub(crate) fn note_shed(&self, profile: Option<Profile<'_>>, caller: &Caller) {
        self.shed(profile.map_or(Class::Default, |profile| profile.class(&self.applied.policy(), caller)));
    }

    pub(crate) fn note_heartbeat_backlog(&self, age: Duration) {
        self.window.note_heartbeat_backlog(age);
    }

    /// Whether heartbeats have recently waited for the CPU. Optional background work should then wait.
    pub(crate) fn are_heartbeats_late(&self) -> bool {
        self.window.are_heartbeats_late()
    }

    pub(crate) fn pressure(&self) -> &Arc<Pressure> {
        &self.window.pressure
    }

    pub(crate) fn stats(&self) -> Vec<ClassStats> {
        self.stats.read()
    }

    fn pacer_in(&self, turns: &Arc<Turns>, flow: Flow) -> Pacer {
        let writes = self.applied.policy().weights.of(Class::Default);
        let share = f64::from(flow.weight) / f64::from(flow.weight + writes);
        Pacer::new(Arc::clone(turns), Arc::clone(&self.stats), flow, share)
    }

    /// Classifies a request, and applies the memory budget and the rate limits.
    fn flow(&self, policy: &Policy, profile: &Profile<'_>, sender: Sender<'_>) -> Result<Flow> {
        let flow = flow_of(policy, profile, sender);
        if let Some(memory) = self.memory.get() {
            memory.take(flow.class, flow.connection, 0)?;
        }
        let is_limited = !policy.rate_limits.is_empty()
            && matches!(profile.method, Method::Get | Method::List | Method::Write)
            && self.spends_tokens(sender.caller);
        if is_limited && !self.take_tokens(policy, profile, sender.caller) {
            Counters::add(&self.stats.of(flow.class).rate_limited, 1);
            return Err(Error::TooManyRequests);
        }
        Ok(flow)
    }

    /// Takes a token from each matching rate limit. Keys that the caller has no permission for do not count,
    /// or any user could empty the bucket of any prefix.
    fn take_tokens(&self, policy: &Policy, profile: &Profile<'_>, caller: &Caller) -> bool {
        let auth = self.applied.auth().read();
        let is_permitted = |(key, range_end): &Keys<'_>| {
            [Access::Read, Access::Write]
                .into_iter()
                .any(|access| auth.check_keys(caller, access, key, range_end).is_ok())
        };
        let keys: Vec<Keys<'_>> = profile.keys().iter().copied().filter(is_permitted).collect();
        self.buckets.take(&policy.rate_limits, &keys, user_of(caller))
    }

    /// Whether the caller is subject to rate limits. The member's own health checks are not. Nor are requests
    /// that authentication will reject, or any client could empty a bucket.
    fn spends_tokens(&self, caller: &Caller) -> bool {
        match caller {
            Caller::User { .. } => true,
            Caller::Nobody => !self.applied.auth().is_enabled(),
            Caller::Impostor | Caller::Member => false,
        }
    }

    fn shed(&self, class: Class) -> Error {
        Counters::add(&self.stats.of(class).shed, 1);
        Error::TooManyRequests
    }
}

fn flow_of(policy: &Policy, profile: &Profile<'_>, Sender { caller, client }: Sender<'_>) -> Flow {
    let class = profile.class(policy, caller);
    let source = user_of(caller)
        .map_or(client.host & !USER_SOURCE, |name| u64::from(crc32fast::hash(name.as_bytes())) | USER_SOURCE);
    Flow { class, weight: policy.weights.of(class), source, connection: client.connection }
}
