//! A phase in which one member is half alive, while clients overwrite and compact more data than the others'
//! disks could hold. `checkers::retention` bounds the log that they retain for it.
//!
//! No write may be rejected for lack of space. After the fault the member must catch up, and after a mere burst
//! it must do so without a rebuild.
//!
//! A half-alive member has a slow link or a hung disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::FAST;
use super::layout::PREFIXES;
use crate::checkers::retention::{self, Bounds, Sample};
use crate::model::refuse;
use crate::op::{Answer, Put, Request};
use crate::world::dice::Dice;
use crate::world::member::TELL_MS;
use crate::world::network::Host;
use crate::world::plan::Times;
use crate::world::process::Process;
use crate::world::{Access, Delays, Plan, World};

const BOUNDS: Bounds =
    Bounds { kept_bytes: 256 << 10, written_bytes_per_second: 256 << 10, room_bytes: 6 << 20 };
const SEGMENT_BYTES: u32 = 64 << 10;
const VALUE_BYTES: u64 = 16 << 10;
/// The rate of each connection to a member with a slow link. It is below the writes of any one group.
const SLOW_BYTES_PER_SECOND: u64 = 24 << 10;
/// Time for the leaders to move to their preferred members, and for the data of earlier phases to be compacted.
const WARM_UP_MS: u64 = 3_000;
/// The length of a lasting fault, whose writes exceed the room on the disks.
const FAULT_MS: u64 = 30_000;
/// The length of a burst, whose writes exceed the limit on the retained log, and fit into half of that room.
const BURST_MS: u64 = 5_000;
const SECOND: Duration = Duration::from_secs(1);
/// The key that is written last.
const LAST: &str = "a~last";

/// The conditions of the phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct RetentionPhase {
    fault: Impairment,
    /// The affected member, counted from the one after the home leader.
    member: usize,
    /// Which of the [`PREFIXES`] gets all writes; `None` to spread them.
    prefix: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Impairment {
    /// The link carries heartbeats, but less than is written.
    SlowLink,
    /// The disk completes nothing, while the process and its network work.
    HungDisk,
    /// The writes outrun the link for a few seconds.
    Burst,
}

/// The flags that the world and the clients share.
#[derive(Default)]
pub(super) struct Signals {
    pub(super) is_over: AtomicBool,
    /// Number of acknowledged writes.
    pub(super) writes: AtomicU64,
    was_out_of_space: AtomicBool,
    pub(super) have_all_caught_up: AtomicBool,
}

impl RetentionPhase {
    /// Draws the phase for `plan`. Half of the worlds that have faults and can lose a member have one.
    pub(super) fn draw(plan: &Plan) -> Option<RetentionPhase> {
        use Impairment::{Burst, HungDisk, SlowLink};
        let mut dice = Dice::new(plan.seed).apart(22);
        let phase = RetentionPhase {
            fault: dice.pick(&[SlowLink, SlowLink, HungDisk, HungDisk, Burst]),
            member: dice.between(0, plan.members as u64) as usize,
            prefix: dice.one_in(2).then(|| dice.between(0, PREFIXES.len() as u64 - 1) as usize),
        };
        (dice.one_in(2) && !plan.faults.is_empty() && phase.is_valid(plan)).then_some(phase)
    }

    pub(super) fn is_valid(&self, plan: &Plan) -> bool {
        plan.members >= 3 && self.prefix.is_none_or(|prefix| prefix < PREFIXES.len())
    }
}

impl World {
    /// Runs the phase. All members are stopped before and after it.
    pub(in crate::world) fn check_retention(&mut self, phase: &RetentionPhase) -> Result<(), String> {
        self.trace.event("world", format_args!("retention: {phase:?}"));
        let leader = self.restart_with_short_logs(FAST, |_| {})?;
        let members = self.members.len();
        let prefixes = phase.prefix.map_or(&PREFIXES[..], |prefix| &PREFIXES[prefix..=prefix]).to_vec();
        let signals = self.start_load(leader, prefixes, 0, Dice::new(self.plan.seed).apart(23));
        let warm_ms = self.now_ms + WARM_UP_MS;
        self.wait("the warm-up ends", |world| world.now_ms >= warm_ms)?;

        let victim = (leader + 1 + phase.member % (members - 1)) % members;
        self.impair(victim, phase.fault, true);
        let begun_ms = self.now_ms;
        let end_ms = begun_ms + if phase.fault == Impairment::Burst { BURST_MS } else { FAULT_MS };
        let rebuilds = self.members[victim].rebuilds();
        while self.now_ms < end_ms {
            if self.now_ms.is_multiple_of(TELL_MS) {
                let stalled_ms = if phase.fault == Impairment::HungDisk { self.now_ms - begun_ms } else { 0 };
                self.check_disks(victim, stalled_ms)?;
            }
            self.tick()?;
        }
        if signals.was_out_of_space.load(Relaxed) {
            return Err(format!("a write was rejected for lack of space while member {victim} lagged"));
        }
        self.impair(victim, phase.fault, false);
        signals.is_over.store(true, Relaxed);
        self.wait("the lagging member catches up", |_| signals.have_all_caught_up.load(Relaxed))?;

        let rebuilds = self.members[victim].rebuilds() - rebuilds;
        if phase.fault == Impairment::Burst && rebuilds > 0 {
            return Err(format!("a burst forced member {victim} to rebuild its store"));
        }
        self.coverage.count(match phase.fault {
            Impairment::SlowLink => "retention_with_a_slow_link",
            Impairment::HungDisk => "retention_with_a_hung_disk",
            Impairment::Burst => "retention_in_a_burst",
        });
        self.coverage.count_many("retention_rebuilds", rebuilds);
        self.stop_members()
    }

    /// Starts the members with these latencies, and the engine options that `adjust` sets. Returns the home
    /// leader once all serve.
    pub(super) fn restart_with_short_logs(
        &mut self,
        latencies: (Delays, Times),
        adjust: impl Fn(&mut engine::Options),
    ) -> Result<usize, String> {
        self.restart_members(latencies, None, |settings| {
            settings.engine.log.segment_bytes = SEGMENT_BYTES;
            settings.engine.log.prepare_after_bytes = u64::from(SEGMENT_BYTES) / 2;
            settings.kept_log_bytes = BOUNDS.kept_bytes;
            adjust(&mut settings.engine);
        })?;
        self.until_restarted(|world| world.home_leader().map(|(leader, _)| leader))
    }

    /// Starts clients of `member` that write `live_values` keys once, and keep overwriting each of
    /// `prefixes`.
    pub(super) fn start_load(
        &mut self,
        member: usize,
        prefixes: Vec<&'static str>,
        live_values: u64,
        dice: Dice,
    ) -> Arc<Signals> {
        let (access, host, signals) = (self.access.clone(), self.members[member].host, Arc::default());
        let load = Load { access, host, signals: Arc::clone(&signals), live_values };
        self.clients = Process::start(self.now_ms, load.run(prefixes, self.members.len(), dice));
        signals
    }

    /// Begins or ends the fault of `victim`, and the limit on the other members' disks.
    fn impair(&mut self, victim: usize, fault: Impairment, begins: bool) {
        self.trace.event("fault", format_args!("member {victim}: {fault:?}, begins: {begins}"));
        for (_, member) in self.members.iter().enumerate().filter(|(at, _)| *at != victim) {
            member.disk.set_room(begins.then_some(BOUNDS.room_bytes));
        }
        let victim = &mut self.members[victim];
        match fault {
            Impairment::HungDisk => victim.set_disk_stalled(begins),
            Impairment::SlowLink | Impairment::Burst => {
                self.network.set_rate(victim.host, begins.then_some(SLOW_BYTES_PER_SECOND));
            }
        }
    }

    fn check_disks(&mut self, victim: usize, stalled_ms: u64) -> Result<(), String> {
        for (at, member) in self.members.iter().enumerate().filter(|(at, _)| *at != victim) {
            let free_bytes = member.disk.contents().free_bytes().map_err(|error| error.to_string())?;
            let sample = Sample { held_bytes: member.told().log_held_bytes, free_bytes, stalled_ms };
            retention::check(BOUNDS, sample)
                .map_err(|reason| format!("member {victim} costs member {at} too much: {reason}"))?;
            self.coverage.count("retention_disks_checked");
        }
        Ok(())
    }
}

/// The clients, which all use one healthy member.
struct Load {
    access: Access,
    host: Host,
    signals: Arc<Signals>,
    /// Number of keys that are written once, at the start.
    live_values: u64,
}

impl Load {
    /// Writes until the fault is over, and then waits until each of the `members` has the last write.
    async fn run(self, prefixes: Vec<&'static str>, members: usize, mut dice: Dice) {
        // Random bytes, so that compression saves nothing.
        let mut value = || Bytes::from_iter((0..VALUE_BYTES / 8).flat_map(|_| dice.draw().to_le_bytes()));
        let pause = Duration::from_millis(
            1_000 * VALUE_BYTES * prefixes.len() as u64 / BOUNDS.written_bytes_per_second,
        );
        let writers = Vec::from_iter(prefixes.iter().map(|prefix| self.write(prefix, value(), pause)));
        let live = Vec::from_iter((0..self.live_values).map(|n| (format!("a~live/{n}"), value())));
        tokio::join!(join_all(writers), self.write_once(live), self.compact());

        let mut client = self.access.client(self.host);
        while client.set(LAST, LAST.to_owned()).await.is_err() {
            sleep(SECOND / 5).await;
        }
        for host in 1..=members {
            let mut client = self.access.client(host);
            while !matches!(timeout(SECOND, client.get(LAST, false)).await, Ok(Ok((_, value))) if value == LAST)
            {
                sleep(SECOND / 5).await;
            }
        }
        self.signals.have_all_caught_up.store(true, Relaxed);
    }

    async fn write(&self, key: &'static str, value: Bytes, pause: Duration) {
        let request = Request::Put(Put { key: key.into(), value, ..Put::default() });
        let (mut client, mut ticks) = (self.access.client(self.host), interval(pause));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.signals.is_over.load(Relaxed) {
            // Other errors are expected if the faulty member leads the key's group.
            match client.ask(&request).await {
                Ok(_) => _ = self.signals.writes.fetch_add(1, Relaxed),
                Err(error) => {
                    _ = self.signals.was_out_of_space.fetch_or(error == refuse::no_space(), Relaxed)
                }
            }
            ticks.tick().await;
        }
    }

    async fn write_once(&self, pairs: Vec<(String, Bytes)>) {
        for (key, value) in pairs {
            let request = Request::Put(Put { key: key.into(), value, ..Put::default() });
            while self.access.client(self.host).ask(&request).await.is_err() {
                sleep(SECOND / 5).await;
            }
        }
    }

    async fn compact(&self) {
        let mut client = self.access.client(self.host);
        while !self.signals.is_over.load(Relaxed) {
            if let Ok(Answer::Status(status)) = client.ask(&Request::Status).await {
                // The next round makes up for a failure.
                let _ = client.ask(&Request::Compact { revision: status.revision, physical: false }).await;
            }
            sleep(SECOND / 2).await;
        }
    }
}
