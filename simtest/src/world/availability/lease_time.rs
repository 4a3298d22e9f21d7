//! A phase that checks both bounds of a lease, on disks as slow as 1.5 election timeouts, with a stall or a
//! pause.
//!
//! One lease has a key and no holder: it must end after its TTL, and within [`Bounds::lease_delay_ms`] of
//! that. Each member also has a holder, which renews a short lease there without waiting for responses, and
//! turns to all members only if its own fails. Those leases must stay.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::FAST;
use crate::checkers::availability::Bounds;
use crate::client::balancer::Balancer;
use crate::model::refuse;
use crate::op::{Answer, Put, Range, Request};
use crate::world::dice::Dice;
use crate::world::plan::Times;
use crate::world::process::Process;
use crate::world::system::now_ms;
use crate::world::{Access, END_MS, Plan, World};

/// The id of the lease that nobody renews. The holders' leases have the following ids.
const ORPHAN: i64 = 1 << 49;
const ORPHAN_TTL_SECONDS: u64 = 10;
const HELD_TTL_SECONDS: i64 = 4;
const KEY: Bytes = Bytes::from_static(b"m/orphan");
/// The interval of renewals, and of the reads of the orphan's key.
const INTERVAL_MS: u64 = 1_000;
const PUT_INTERVAL: Duration = Duration::from_millis(200);

/// The conditions of the phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct LeasePhase {
    /// The disk latency of each member, starting at the home leader. Further members have fast disks.
    disks: Vec<Times>,
    interruption: Option<Interruption>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Interruption {
    /// Whether processes are paused. Otherwise their disks stall.
    pauses: bool,
    /// The affected member, counted from the home leader; `None` for all members.
    member: Option<usize>,
    at_ms: u32,
    ms: u32,
}

/// The observations that the world and the clients share. Each time is 0 until its event has happened.
#[derive(Default)]
struct Observed {
    requested_ms: AtomicU64,
    ready_ms: AtomicU64,
    ended_ms: AtomicU64,
    /// A member that is paused while others run.
    paused: Mutex<Option<usize>>,
    is_over: AtomicBool,
    /// The leases that exist at the end.
    leases: Mutex<Option<Vec<i64>>>,
}

impl LeasePhase {
    /// Draws the lease phase for `plan`. Half of the worlds with faults have one.
    pub(super) fn draw(plan: &Plan) -> Option<LeasePhase> {
        let mut dice = Dice::new(plan.seed).apart(21);
        let mut disk = || {
            let max_ms = dice.pick(&[0, 300, 700, 1_000, 1_500]);
            Times { min_ms: dice.pick(&[0, max_ms]), max_ms }
        };
        let own = Vec::from_iter((0..plan.members).map(|_| disk()));
        let disks = if dice.one_in(2) { vec![own[0]; plan.members] } else { own };
        let interruption = (!dice.one_in(3)).then(|| Interruption {
            pauses: dice.one_in(2),
            member: dice.pick(&[None, Some(0), Some(1)]),
            at_ms: dice.between(0, 9_000) as u32,
            ms: dice.pick(&[1_500, 5_000, 14_000]),
        });
        (dice.one_in(2) && !plan.faults.is_empty()).then_some(LeasePhase { disks, interruption })
    }

    pub(super) fn is_valid(&self) -> bool {
        self.disks.iter().all(|disk| disk.min_ms <= disk.max_ms && disk.max_ms <= super::plan::DELAY_MS_MAX)
    }
}

impl World {
    /// Runs the phase. All members are stopped before and after it.
    pub(in crate::world) fn check_lease_time(&mut self, phase: &LeasePhase) -> Result<(), String> {
        self.trace.event("world", format_args!("lease time: {phase:?}"));
        let defaults = self.restart_members(FAST, None, |_| {})?;
        self.until_restarted(|_| Some(()))?;
        let (members, observed) = (self.members.len(), Arc::new(Observed::default()));
        self.clients =
            Process::start(self.now_ms, run_clients(self.access.clone(), members, observed.clone()));
        let leader = self.until("the leases are granted", |world| {
            world.home_leader().filter(|_| observed.ready_ms.load(Relaxed) > 0)
        })?;
        let bounds = Bounds {
            members: members as u64,
            has_groups: self.plan.groups > 1 || self.plan.sets > 1,
            has_sets: self.plan.sets > 1,
            round_trip_ms: 2,
            sync_ms: phase.disks.iter().map(|disk| disk.max_ms).max().unwrap_or(0),
            connect_ms: 0,
        };
        self.time_orphan(phase, leader, bounds, defaults.election_ms, &observed)?;

        self.limit_ms = self.now_ms + END_MS;
        self.members.iter_mut().for_each(|member| member.set_disk_times(FAST.1));
        observed.is_over.store(true, Relaxed);
        let leases = self.until("the leases are listed", |_| observed.leases.lock().take())?;
        if let Some(member) = (0..members).find(|member| !leases.contains(&held_at(*member))) {
            return Err(format!("a lease expired although it was renewed at member {member}"));
        }
        self.coverage.count("leases_timed");
        self.coverage.count_if("leases_timed_on_slow_disks", bounds.sync_ms >= defaults.election_ms);
        self.stop_members()
    }

    /// Applies the phase's conditions until the interruption is over and the orphan has ended.
    fn time_orphan(
        &mut self,
        phase: &LeasePhase,
        (leader, mut term): (usize, u64),
        bounds: Bounds,
        election_ms: u64,
        observed: &Observed,
    ) -> Result<(), String> {
        let (members, start_ms, ttl_ms) = (self.members.len(), self.now_ms, 1_000 * ORPHAN_TTL_SECONDS);
        for (rank, disk) in phase.disks.iter().take(members).enumerate() {
            self.members[(leader + rank) % members].set_disk_times(*disk);
        }
        let (from_ms, length_ms) =
            phase.interruption.map_or((0, 0), |it| (it.at_ms.into(), u64::from(it.ms)));
        let mut outages = u64::from(length_ms > 0);
        loop {
            let elapsed_ms = self.now_ms - start_ms;
            if let Some(it) =
                phase.interruption.filter(|_| [from_ms, from_ms + length_ms].contains(&elapsed_ms))
            {
                let (begins, only) = (
                    elapsed_ms < from_ms + length_ms,
                    it.member.map(|rank| (leader + rank % members) % members),
                );
                self.trace.event("fault", format_args!("{it:?}, member {only:?}, begins: {begins}"));
                *observed.paused.lock() = only.filter(|_| begins && it.pauses);
                for member in only.map_or(0..members, |only| only..only + 1) {
                    if it.pauses {
                        self.members[member].pause_until(start_ms + from_ms + length_ms);
                    } else {
                        self.members[member].set_disk_stalled(begins);
                    }
                }
            }
            if let Some((_, newer)) = self.home_leader().filter(|(_, newer)| *newer > term) {
                (outages, term) = (outages + newer - term, newer);
            }
            let bound_ms = ttl_ms + length_ms + bounds.lease_delay_ms(election_ms, outages) + INTERVAL_MS;
            match observed.ended_ms.load(Relaxed) {
                0 if elapsed_ms > bound_ms => {
                    return Err(format!("a lease of {ttl_ms} ms did not expire within {bound_ms} ms"));
                }
                0 => {}
                ended_ms if ended_ms < observed.requested_ms.load(Relaxed) + ttl_ms => {
                    return Err(format!("a lease of {ttl_ms} ms expired early, at {ended_ms} ms"));
                }
                _ if elapsed_ms >= from_ms + length_ms => return Ok(()),
                _ => {}
            }
            self.tick()?;
        }
    }
}

fn held_at(member: usize) -> i64 {
    ORPHAN + 1 + member as i64
}

async fn run_clients(access: Access, members: usize, observed: Arc<Observed>) {
    let endpoints: Arc<[Balancer]> = (0..members).map(|member| access.balancer(&[member])).collect();
    let put = |key, lease| Request::Put(Put { key, lease, ..Put::default() });
    let read = |serializable| Request::Range(Range { key: KEY, serializable, ..Range::default() });
    for (member, endpoint) in endpoints.iter().enumerate() {
        retry(endpoint, put(KEY, 0)).await;
        retry(endpoint, Request::Grant { id: held_at(member), ttl: HELD_TTL_SECONDS }).await;
        tokio::spawn(hold(member, endpoints.clone(), observed.clone()));
    }
    observed.requested_ms.store(now_ms(), Relaxed);
    retry(&endpoints[0], Request::Grant { id: ORPHAN, ttl: ORPHAN_TTL_SECONDS as i64 }).await;
    retry(&endpoints[0], put(KEY, ORPHAN)).await;
    observed.ready_ms.store(now_ms(), Relaxed);

    let puts_per_read = (u128::from(INTERVAL_MS) / PUT_INTERVAL.as_millis()) as usize;
    for step in (0..).take_while(|_| !observed.is_over.load(Relaxed)) {
        send(&endpoints[step % members], put(format!("a/load/{step}").into(), 0), drop).await;
        for endpoint in endpoints.iter().filter(|_| step % puts_per_read == 0) {
            let observed = observed.clone();
            let note_end = move |response| {
                if matches!(response, Some(Answer::Range(range)) if range.kvs.is_empty()) {
                    _ = observed.ended_ms.compare_exchange(0, now_ms(), Relaxed, Relaxed);
                }
            };
            send(endpoint, read(true), note_end).await;
        }
        sleep(PUT_INTERVAL).await;
    }
    if let Some(Answer::Leases { ids, .. }) = retry(&endpoints[0], Request::Leases).await {
        *observed.leases.lock() = Some(ids);
    }
}

/// Renews the lease of `member`'s holder for ever.
async fn hold(member: usize, endpoints: Arc<[Balancer]>, observed: Arc<Observed>) {
    let has_failed = Arc::new(AtomicBool::new(false));
    loop {
        let is_lost = endpoints[member].ready_count() == 0 || *observed.paused.lock() == Some(member);
        let turns_to_all = has_failed.swap(false, Relaxed) || is_lost;
        for endpoint in if turns_to_all { &endpoints[..] } else { &endpoints[member..=member] } {
            let has_failed = has_failed.clone();
            let note_failure =
                move |response: Option<_>| _ = has_failed.fetch_or(response.is_none(), Relaxed);
            send(endpoint, Request::KeepAlive { id: held_at(member) }, note_failure).await;
        }
        sleep(Duration::from_millis(INTERVAL_MS)).await;
    }
}

/// Sends a request if the endpoint is connected, and does not wait for the response.
async fn send(endpoint: &Balancer, request: Request, then: impl FnOnce(Option<Answer>) + Send + 'static) {
    if endpoint.ready_count() > 0 {
        let (_, mut client) = endpoint.pick().await;
        tokio::spawn(async move { then(client.ask(&request).await.ok()) });
    }
}

/// Repeats a request until it succeeds. `None` if an earlier attempt has granted the lease.
async fn retry(endpoint: &Balancer, request: Request) -> Option<Answer> {
    loop {
        match endpoint.pick().await.1.ask(&request).await {
            Err(error) if error != refuse::lease_exists() => sleep(PUT_INTERVAL).await,
            result => return result.ok(),
        }
    }
}
