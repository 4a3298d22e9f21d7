//! A member's simulated machine: its disk, its process, and a supervisor that restarts the process.

use std::sync::Arc;

use raft::{Origin, Store};
use server_base::settings::Settings;
use server_member::serve::End;

use super::availability::Layout;
use super::coverage::Coverage;
use super::dice::Dice;
use super::disk::{Cut, Machine, Ordered, Rot, is_needed_to_open};
use super::installs::OldStore;
use super::member::{self, Duties, Told, Wire};
use super::network::{Host, Network};
use super::plan::{Outage, Times};
use super::process::Process;
use super::repairable;
use super::sets;
use super::trace::Trace;

/// The delay before a process that exited by itself is restarted.
const RESTART_MS: u64 = 500;

/// A downtime or pause that only the world ends, as by [`Computer::start_at`].
pub(super) const FOREVER_MS: u64 = u32::MAX as u64;

pub(super) struct Computer {
    pub(super) host: Host,
    pub(super) disk: Machine,
    settings: Settings,
    pub(super) duties: Duties,
    /// Whether the machine is permanently off.
    is_dismantled: bool,
    running: Option<Running>,
    /// When the next process starts, if none runs.
    start_ms: Option<u64>,
    /// How long a step of the disk takes.
    disk_times: Times,
    is_disk_stalled: bool,
    /// The injected bit flips that the world has not undone yet.
    rots: Vec<Rot>,
    /// The files whose rot was undone during the rebuild of a member without peers. It resumes the rebuild without opening
    /// its store, so it still rejects that store once, and names the corruption that it had found.
    mended_in_rebuild: Vec<String>,
    /// Whether the disk has lost data that it had reported as synced.
    forgot: bool,
    /// Whether the member has lost its disk, and still has its old ID.
    is_wiped: bool,
    /// Whether the member's `IDENTITY` may be corrupt, which excuses an exit that names that file.
    has_corrupt_identity: bool,
    /// The error with which the last process exited, if any.
    refusal: Option<String>,
    /// Whether the member is being removed from the cluster. It is then expected to exit, and is not
    /// restarted.
    leaves: bool,
    /// Whether the member has given up its store, and does not serve from a new one yet.
    is_copying: bool,
    /// The store that the member gave up. It is kept until the new store has been checked against it.
    old_store: Option<OldStore>,
    /// The time until which the process is paused.
    paused_ms: u64,
    starts: u64,
    /// How often the member has given up its store.
    rebuilds: u64,
    dice: Dice,
    network: Network,
    trace: Trace,
}

struct Running {
    process: Process,
    wire: Arc<Wire>,
    /// The downtime after a clean shutdown; `None` if no shutdown was requested.
    down_ms: Option<u64>,
}

impl Computer {
    /// A machine that starts at once if its member `founds` the cluster.
    pub(super) fn new(
        host: Host,
        founds: bool,
        settings: Settings,
        disk_times: Times,
        dice: Dice,
        network: Network,
        trace: Trace,
    ) -> Computer {
        Computer {
            host,
            disk: Machine::new(network.clone(), host, trace.clone()),
            settings,
            duties: Duties::default(),
            is_dismantled: false,
            running: None,
            start_ms: founds.then_some(0),
            disk_times,
            is_disk_stalled: false,
            rots: Vec::new(),
            mended_in_rebuild: Vec::new(),
            forgot: false,
            is_wiped: false,
            has_corrupt_identity: false,
            refusal: None,
            leaves: false,
            is_copying: false,
            old_store: None,
            paused_ms: 0,
            starts: 0,
            rebuilds: 0,
            dice,
            network,
            trace,
        }
    }

    /// Runs the process for one tick, and handles its exit or crash.
    ///
    /// # Errors
    /// If it exited without an injected fault to explain that, members have diverged, or an install lost
    /// data.
    pub(super) fn tick(&mut self, now_ms: u64, coverage: &mut Coverage) -> Result<(), String> {
        if self.start_ms.is_some_and(|at| at <= now_ms) && !self.is_dismantled {
            self.start(now_ms);
        }
        if self.paused_ms > now_ms {
            return Ok(());
        }
        let Some(running) = &self.running else { return Ok(()) };
        // Tag each log line with the member's number.
        tracing::error_span!("member", n = self.host - 1).in_scope(|| running.process.tick(now_ms));
        if running.wire.told.lock().differ > 0 {
            return Err("the leader found that members have not the same".to_owned());
        }
        if *running.wire.served.lock() {
            self.is_copying = false;
            self.mended_in_rebuild.clear();
        }
        if let Some(old) = self.old_store.take_if(|_| OldStore::is_replaced(&*self.disk.contents()))
            && self.rots.is_empty()
        {
            old.check(&*self.disk.contents(), &self.settings.engine, coverage)?;
        }
        if let Some(end) = self.disk.ended() {
            self.end(end, now_ms, coverage);
            return Ok(());
        }
        let Some(ended) = running.wire.ended.lock().take() else { return Ok(()) };
        let down_ms = running.down_ms;
        self.trace.event("member", format_args!("{} ended: {ended:?}", self.host - 1));
        // A member may learn of its removal during startup, and exit with an error.
        let excused = self.disk.failures() > 0 || !self.rots.is_empty() || self.forgot || self.leaves;
        match (ended, down_ms) {
            // Restart at once for the install, unless a shutdown was requested meanwhile.
            (Ok(End::Behind), down_ms) => {
                coverage.count("installs");
                coverage.count_if("installs_in_a_later_set", self.is_in_a_later_set());
                self.is_copying = true;
                self.rebuilds += 1;
                self.old_store = OldStore::read(&*self.disk.contents(), &self.settings.engine, coverage);
                self.leave(now_ms + down_ms.unwrap_or(1));
            }
            (Ok(End::Over), _) if self.leaves => {
                coverage.count("members_told_to_go");
                self.leave(now_ms);
                self.start_ms = None;
            }
            (Ok(End::Over), Some(down_ms)) => {
                coverage.count("stops");
                self.leave(now_ms + down_ms);
            }
            (Err(error), _) if excused || self.is_about_identity(&error.to_string()) => {
                self.note_refusal(&error.to_string(), coverage);
                self.leave(now_ms + RESTART_MS);
            }
            (Err(error), _) if self.mended_in_rebuild.iter().any(|file| error.to_string().contains(file)) => {
                coverage.count("mended_rot_refused");
                self.mended_in_rebuild.clear();
                self.leave(now_ms + RESTART_MS);
            }
            (ended, _) => return Err(format!("the member ended by itself: {ended:?}")),
        }
        Ok(())
    }

    fn start(&mut self, now_ms: u64) {
        self.start_ms = None;
        self.starts += 1;
        self.trace.event("member", format_args!("{} start {}", self.host - 1, self.starts));
        self.network.light(self.host);
        let wire = Wire::new(self.disk_times);
        wire.is_disk_stalled.send_replace(self.is_disk_stalled);
        let start = member::Start {
            settings: self.settings.clone(),
            disk: self.disk.mount(),
            network: self.network.clone(),
            host: self.host,
            seed: self.dice.draw(),
            wire: Arc::clone(&wire),
            duties: self.duties.clone(),
        };
        let process = Process::start(now_ms, member::run(start));
        self.running = Some(Running { process, wire, down_ms: None });
    }

    /// Handles a crash that was injected at a disk operation.
    fn end(&mut self, end: Ordered, now_ms: u64, coverage: &mut Coverage) {
        let Ordered { cut, down_ms, .. } = end;
        let served = self.has_served();
        self.leave(now_ms + down_ms);
        coverage.count(match cut {
            Cut::Power => "power_cuts",
            Cut::Kill => "kills",
        });
        coverage.count_if("ends_in_recovery", !served);
        coverage.count_if("ends_in_a_flush_or_merge", self.disk.is_making_table());
        match cut {
            Cut::Power => self.crash(coverage),
            Cut::Kill => self.trace.event("member", format_args!("{} killed", self.host - 1)),
        }
    }

    fn crash(&mut self, coverage: &mut Coverage) {
        let damage = self.disk.crash(self.dice.draw());
        self.trace.event("member", format_args!("{} power cut: {damage:?}", self.host - 1));
        coverage.count_if("power_cuts_with_unsynced_data", damage.unsynced_bytes > 0);
        coverage.count_if("torn_frames", damage.torn_frame);
    }

    /// Kills the process, if there is one, and schedules the next start for `start_ms`.
    fn leave(&mut self, start_ms: u64) {
        self.network.kill(self.host, false);
        if let Some(running) = self.running.take() {
            running.process.kill();
        }
        self.disk.unmount();
        self.start_ms = Some(start_ms);
    }

    fn note_refusal(&mut self, reason: &str, coverage: &mut Coverage) {
        self.refusal = Some(reason.to_owned());
        coverage.count("ends_by_itself");
        let named = self.rots.iter().find(|rot| reason.contains(&rot.file));
        coverage.count_if("rot_refused_by_name", named.is_some());
        coverage.count_if("data_rot_refused_by_name", named.is_some_and(|rot| !is_needed_to_open(&rot.file)));
    }

    /// Schedules a power cut after `after` disk operations. Most frames fit into a sector and cannot tear, so
    /// unless `in_table` is set, half the cuts then wait for a longer frame.
    pub(super) fn order_power_cut(&mut self, after: u64, in_table: bool, down_ms: u64) {
        let in_frame = !in_table && self.dice.apart(after).one_in(2);
        self.disk.order(Ordered { in_table, in_frame, ..Ordered::new(Cut::Power, after, down_ms) });
    }

    /// Crashes now, if the crash `end` still waits for its disk operation.
    pub(super) fn force_crash(&mut self, end: Ordered, now_ms: u64, coverage: &mut Coverage) {
        if !self.disk.withdraw(end) {
            return;
        }
        if self.is_off() {
            self.start_ms = self.start_ms.map(|at| at.max(now_ms + end.down_ms));
        } else {
            self.network.kill(self.host, end.cut == Cut::Power);
            self.end(end, now_ms, coverage);
        }
    }

    /// Requests a clean shutdown, followed by `down_ms` of downtime.
    pub(super) fn stop(&mut self, down_ms: u64) {
        if let Some(running) = &mut self.running {
            running.down_ms = Some(down_ms);
            running.wire.stop.set(true);
        }
    }

    /// Starts a stopped member with the settings that `reset` leaves. It restores the default policies.
    pub(super) fn restart_with_defaults(
        &mut self,
        now_ms: u64,
        layout: Option<Arc<Layout>>,
        reset: impl FnOnce(&mut Settings),
    ) {
        reset(&mut self.settings);
        self.duties =
            Duties { resets_policies: true, layout, sets: self.duties.sets.take(), ..Duties::default() };
        self.start_ms = Some(now_ms);
    }

    /// Ends the downtime of a member that is off.
    pub(super) fn start_at(&mut self, start_ms: u64) {
        assert!(self.is_off(), "member {} is running", self.host - 1);
        self.start_ms = Some(start_ms);
    }

    /// Starts the member now, if it is waiting for a later start.
    pub(super) fn end_downtime(&mut self, now_ms: u64) {
        self.start_ms = self.start_ms.map(|at| at.min(now_ms));
    }

    /// The store of the running process, once it is open.
    pub(super) fn store(&self) -> Option<Store> {
        self.running.as_ref()?.wire.store.lock().clone()
    }

    pub(super) fn set_corrupt_identity(&mut self, is_corrupt: bool) {
        (self.has_corrupt_identity, self.refusal) = (is_corrupt, None);
    }

    /// Whether a process has exited because of its corrupt `IDENTITY`.
    pub(super) fn has_rejected_identity(&self) -> bool {
        self.refusal().is_some_and(|reason| self.is_about_identity(reason))
    }

    fn is_about_identity(&self, reason: &str) -> bool {
        self.has_corrupt_identity && reason.contains("IDENTITY")
    }

    /// Whether the current process has started to accept clients.
    pub(super) fn has_served(&self) -> bool {
        self.running.as_ref().is_some_and(|running| *running.wire.served.lock())
    }

    /// Takes the machine down in a blackout, for `down_ms` at least.
    pub(super) fn black_out(&mut self, outage: Outage, now_ms: u64, down_ms: u64, coverage: &mut Coverage) {
        self.paused_ms = 0;
        match (&self.running, outage) {
            (None, _) => self.start_ms = self.start_ms.map(|at| at.max(now_ms + down_ms)),
            (Some(_), Outage::Stop) => self.stop(down_ms),
            (Some(_), Outage::Kill) => {
                self.leave(now_ms + down_ms);
                self.trace.event("member", format_args!("{} killed", self.host - 1));
            }
            (Some(_), Outage::Power) => {
                self.leave(now_ms + down_ms);
                self.crash(coverage);
            }
        }
    }

    /// Cuts the power of a disk that has ignored syncs. Anything written since it began to may be lost.
    pub(super) fn forget(&mut self, now_ms: u64, coverage: &mut Coverage) {
        self.forgot = true;
        self.refusal = None;
        self.leave(now_ms + RESTART_MS);
        self.disk.set_lying(false);
        self.crash(coverage);
    }

    /// Marks the member as leaving the cluster, so that its exit is expected.
    pub(super) fn part(&mut self) {
        self.leaves = true;
    }

    /// Replaces the disk with an empty one. If `returns` is set, the member restarts under its old name.
    pub(super) fn lose_disk(&mut self, now_ms: u64, returns: bool) {
        self.leave(now_ms + RESTART_MS);
        self.take_new_disk();
        self.is_wiped = true;
        if !returns {
            self.start_ms = None;
        }
    }

    /// Starts as another member of the same cluster, with an empty disk.
    pub(super) fn begin_anew(&mut self, now_ms: u64, origin: Origin) {
        self.leave(now_ms + 1);
        self.take_new_disk();
        self.settings.bootstrap = Ok(origin);
        self.leaves = false;
        self.is_wiped = false;
    }

    fn take_new_disk(&mut self) {
        self.disk = Machine::new(self.network.clone(), self.host, self.trace.clone());
        self.rots.clear();
        self.mended_in_rebuild.clear();
        self.old_store = None;
        self.is_copying = false;
    }

    /// Switches the machine off permanently.
    pub(super) fn dismantle(&mut self) {
        self.leave(0);
        self.is_copying = false;
        self.is_dismantled = true;
    }

    pub(super) fn is_wiped(&self) -> bool {
        self.is_wiped
    }

    pub(super) fn is_dismantled(&self) -> bool {
        self.is_dismantled
    }

    /// Whether this machine's member is in a replica set other than set 0.
    pub(super) fn is_in_a_later_set(&self) -> bool {
        self.duties.sets.is_some() && sets::set_of(self.host) > 0
    }

    /// Whether this machine's member has yet to join the cluster.
    pub(super) fn is_to_come(&self) -> bool {
        self.starts == 0 && self.start_ms.is_none()
    }

    /// Whether the member has given up its store, and does not serve from a new one yet.
    pub(super) fn is_copying(&self) -> bool {
        self.is_copying
    }

    pub(super) fn rebuilds(&self) -> u64 {
        self.rebuilds
    }

    /// The error with which the last process exited, if any.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    /// The status that the process last reported; the default if none runs.
    pub(super) fn told(&self) -> Told {
        self.running.as_ref().map(|running| *running.wire.told.lock()).unwrap_or_default()
    }

    pub(super) fn is_off(&self) -> bool {
        self.running.is_none()
    }

    pub(super) fn pause_until(&mut self, ms: u64) {
        self.paused_ms = ms;
    }

    /// Sets the disk latency, for the running process and later ones.
    pub(super) fn set_disk_times(&mut self, times: Times) {
        self.disk_times = times;
        if let Some(running) = &self.running {
            *running.wire.disk_times.lock() = times;
        }
    }

    /// Stalls or resumes all disk work in the background, for the running process and later ones.
    pub(super) fn set_disk_stalled(&mut self, is_stalled: bool) {
        self.is_disk_stalled = is_stalled;
        if let Some(running) = &self.running {
            running.wire.is_disk_stalled.send_replace(is_stalled);
        }
    }

    /// Flips random bits in a random file. A member without peers repairs or tolerates most corruption, so before
    /// a third of its restarts (`restarts_alone`) the file is one that makes it reject the store.
    pub(super) fn rot(&mut self, bits: u64, restarts_alone: bool, coverage: &mut Coverage) {
        let is_fatal = restarts_alone && self.dice.one_in(3);
        let rots = self.disk.rot(bits, is_fatal, &mut self.dice);
        self.note_rot(rots, coverage);
    }

    /// Flips bits in a value that a peer can repair, if the process runs and has such a value.
    pub(super) fn rot_value(&mut self, bits: u64, coverage: &mut Coverage) {
        let Some(store) = self.store() else { return };
        let values = repairable::values(store.engine(), &*self.disk.contents());
        let rots = self.disk.rot_in(values, bits, &mut self.dice);
        self.note_rot(rots, coverage);
    }

    fn note_rot(&mut self, rots: Vec<Rot>, coverage: &mut Coverage) {
        if let Some(rot) = rots.first() {
            self.trace.event("fault", format_args!("{} bits have rotted, first {rot:?}", rots.len()));
            coverage.count("rots");
        }
        self.rots.extend(rots);
    }

    /// Whether this machine's disk has corruption, for which the member may be about to discard its store.
    pub(super) fn has_rot(&self) -> bool {
        !self.rots.is_empty()
    }

    /// Powers the machine off and undoes the injected bit flips, if there are any.
    pub(super) fn repair(&mut self, now_ms: u64, is_alone: bool, coverage: &mut Coverage) {
        if self.rots.is_empty() {
            return;
        }
        coverage.count_if("rots_read", self.disk.rotten_reads() > 0);
        self.leave(now_ms + RESTART_MS);
        self.crash(coverage);
        if is_alone
            && self.disk.contents().list().is_ok_and(|names| names.iter().any(|name| name == "REBUILD"))
        {
            self.mended_in_rebuild.extend(self.rots.iter().map(|rot| rot.file.clone()));
        }
        // Undo in reverse order, so that each flip finds the surrounding bytes as it left them.
        for rot in std::mem::take(&mut self.rots).into_iter().rev() {
            self.disk.mend(&rot);
        }
    }
}
