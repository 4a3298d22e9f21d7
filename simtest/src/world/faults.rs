//! Begins the faults of the plan, and ends them.

use std::ops::RangeInclusive;

use super::disk::{Cut, Ordered};
use super::network::Host;
use super::plan::{Fault, Timed};
use super::{CLIENTS, LASTING_ROT_MS, RESTART_MS, World, sets, system};

/// The end of a fault.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    DiskTimes(usize),
    Delays,
    /// The links that a fault has cut, from one host to another.
    Cut(Vec<(Host, Host)>),
    Rot(usize),
    Full(usize),
}

impl World {
    pub(super) fn begin(&mut self, timed: &Timed) {
        let (at, is_alone) = (timed.member, self.members.len() == 1);
        let Some(member) = self.members.get_mut(at) else { return };
        let host = member.host;
        self.trace.event("fault", format_args!("member {at}: {:?}", timed.fault));
        match timed.fault {
            Fault::PowerCut { after, in_table, down_ms } => {
                member.order_power_cut(after, in_table, down_ms);
            }
            Fault::Kill { after, down_ms } => member.disk.order(Ordered::new(Cut::Kill, after, down_ms)),
            Fault::Stop { down_ms } => member.stop(down_ms),
            Fault::Pause { ms } => {
                self.coverage.count("pauses");
                member.pause_until(self.now_ms + ms);
            }
            Fault::FailWrite { after } => member.disk.fail_write_after(after),
            Fault::FailSync { after } => member.disk.fail_sync_after(after),
            Fault::FailRead { after } => member.disk.fail_read_after(after),
            Fault::SlowDisk { ms, times } => {
                member.set_disk_times(times);
                self.later(ms, End::DiskTimes(at));
            }
            Fault::Rot { bits, ms, restart } => {
                if ms >= LASTING_ROT_MS {
                    member.rot_value(bits, &mut self.coverage);
                } else {
                    member.rot(bits, restart && is_alone, &mut self.coverage);
                }
                if restart {
                    member.stop(RESTART_MS);
                }
                self.later(ms, End::Rot(at));
            }
            Fault::FullDisk { ms, room_bytes } => {
                self.coverage.count("full_disks");
                member.disk.set_room(Some(room_bytes));
                self.later(ms, End::Full(at));
            }
            Fault::WallClock { by_ms } => system::jump_wall(by_ms),
            Fault::Cut { to_member, ms } => {
                self.coverage.count("network_cuts");
                self.cut(vec![if to_member { (CLIENTS, host) } else { (host, CLIENTS) }], ms);
            }
            Fault::Apart { deaf, mute, ms } => {
                self.coverage.count("members_apart");
                self.cut(self.peer_links(host..=host, deaf, mute), ms);
            }
            Fault::SetApart { deaf, mute, ms } => {
                self.coverage.count("sets_apart");
                self.cut(self.peer_links(sets::hosts_of(sets::set_of(host)), deaf, mute), ms);
            }
            Fault::CrashInMove { role, outage, down_ms } => {
                if let Some(schedule) = &mut self.schedule {
                    schedule.crash_in_move(at, role, outage, down_ms);
                }
            }
            Fault::SlowNetwork { ms, delays } => {
                self.network.set_delays(delays);
                self.later(ms, End::Delays);
            }
            Fault::Reset => self.network.reset_all(host),
            Fault::Replace { lost, learner, away_ms } => self.replace(at, lost, learner, away_ms),
            Fault::Blackout { outage, down_ms } => {
                self.coverage.count("blackouts");
                let count = self.members.len();
                for step in 0..count {
                    let down_ms = if step < ((count - 1) / 2).max(1) { RESTART_MS } else { down_ms };
                    self.members[(at + step) % count].black_out(
                        outage,
                        self.now_ms,
                        down_ms,
                        &mut self.coverage,
                    );
                }
            }
        }
    }

    /// The links from the other members to `hosts` if `deaf`, and those back if `mute`.
    pub(super) fn peer_links(
        &self,
        hosts: RangeInclusive<Host>,
        deaf: bool,
        mute: bool,
    ) -> Vec<(Host, Host)> {
        let mut links = Vec::new();
        for outside in self.members.iter().map(|member| member.host).filter(|host| !hosts.contains(host)) {
            for inside in hosts.clone() {
                links.extend(deaf.then_some((outside, inside)));
                links.extend(mute.then_some((inside, outside)));
            }
        }
        links
    }

    /// Begins or ends a cut of each of `links`.
    pub(super) fn set_cuts(&self, links: &[(Host, Host)], cut: bool) {
        links.iter().for_each(|(from, to)| self.network.set_cut(*from, *to, cut));
    }

    /// Cuts `links` for `ms`.
    fn cut(&mut self, links: Vec<(Host, Host)>, ms: u64) {
        self.set_cuts(&links, true);
        self.later(ms, End::Cut(links));
    }

    /// Schedules the end of a fault after `ms`, or at `calm_ms` if that is earlier.
    fn later(&mut self, ms: u64, end: End) {
        let due = (self.now_ms + ms).min(self.plan.calm_ms);
        self.ends.insert((due, self.faults.len()), end);
    }

    pub(super) fn end(&mut self, end: End) {
        self.trace.event("fault", format_args!("end of {end:?}"));
        match end {
            End::Cut(links) => self.set_cuts(&links, false),
            // Faults of one kind that overlap last until the last of them ends.
            end if self.ends.values().any(|later| *later == end) => {}
            End::DiskTimes(at) => self.members[at].set_disk_times(self.plan.disk),
            End::Delays => self.network.set_delays(self.plan.network),
            End::Full(at) => self.members[at].disk.set_room(None),
            End::Rot(at) => {
                let is_alone = self.members.len() == 1;
                self.members[at].repair(self.now_ms, is_alone, &mut self.coverage);
            }
        }
    }
}
