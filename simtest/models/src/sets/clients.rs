//! The clients: what they send, and their requests that have not ended.

use super::cluster::Cluster;
use super::entry::{REPLICAS, SETS, groups_of};
use super::home::HomeLeader;
use super::read::Read;
use super::watch::Stream;
use crate::entry::{KEYS, LEASES, MemberId};
use crate::request::{Action, Command, Request, Write};
use crate::set::Set;

/// Clients send no more while this many writes, reads or transactions are pending.
const PENDING_MAX: usize = 4;

/// The mix of requests and faults in a run. Rates are per 10,000 steps.
#[derive(Default)]
pub(super) struct Mix {
    pub(super) writes: u32,
    pub(super) revokes: u32,
    pub(super) moves: u32,
    pub(super) compactions: u32,
    pub(super) faults: u32,
    /// The percentage of puts that have a lease.
    pub(super) leased_percent: u32,
    /// The percentage of steps that reads, watches and revocations skip.
    pub(super) delayed_percent: u32,
    /// For each member, the share of its steps that it misses.
    pub(super) slow_percent: [u32; SETS * REPLICAS],
    /// The second half of the run drains and removes the last set.
    pub(super) shrinks: bool,
}

impl Mix {
    pub(super) fn draw(rng: &mut fastrand::Rng) -> Mix {
        let mut among = |rates: [u32; 3]| rates[rng.usize(..3)];
        Mix {
            writes: among([25, 100, 400]),
            revokes: among([0, 20, 100]),
            moves: among([30, 100, 200]),
            compactions: among([5, 30, 150]),
            faults: among([5, 30, 90]),
            leased_percent: among([0, 40, 90]),
            delayed_percent: among([0, 50, 92]),
            slow_percent: std::array::from_fn(|_| among([0, 0, 80])),
            shrinks: among([0, 0, 1]) == 1,
        }
    }
}

#[derive(Default)]
pub(super) struct Clients {
    /// The writes that no evaluator has accepted yet.
    pub(super) writes: Vec<Request>,
    pub(super) reads: Vec<Read>,
    pub(super) stream: Stream,
}

impl Clients {
    pub(super) fn send_requests(
        &mut self,
        cluster: &mut Cluster,
        home: &mut HomeLeader,
        mix: &Mix,
        is_shrinking: bool,
    ) {
        let has_room = home.across.len() + home.requests.len() < PENDING_MAX;
        if cluster.happens(mix.writes) && has_room && self.writes.len() < PENDING_MAX {
            let write = any_write(cluster, mix);
            self.send_write(cluster, write);
        }
        if cluster.happens(150) && self.reads.len() < PENDING_MAX {
            let keys = cluster.some_keys();
            let age = cluster.probe.rng.u32(..8).saturating_sub(4);
            if let Some(gateway) = cluster.any_member() {
                self.reads.push(Read::new(gateway, keys, cluster.probe.chance(50), cluster.logs.last(), age));
            }
        }
        if cluster.happens(20) {
            self.stream.request_progress(cluster.logs.last());
        }
        let lease = cluster.probe.rng.usize(..LEASES);
        if cluster.happens(50 + 5 * mix.revokes) {
            home.submit(cluster, Command::Grant(lease));
        }
        if cluster.happens(mix.revokes) && has_room {
            home.submit(cluster, Command::Revoke(lease));
        }
        if cluster.happens(3) && has_room {
            let keys = Cluster::all_keys() - Set::of(cluster.probe.rng.usize(..KEYS));
            home.submit(cluster, Command::Permit(keys));
        }
        if cluster.happens(mix.compactions) {
            home.submit(cluster, Command::Compact);
        }
        if cluster.happens(mix.moves) {
            let drained = if is_shrinking { groups_of(SETS - 1) } else { Set::EMPTY };
            let keys = cluster.some_keys() | cluster.checker.state.keys_of(drained);
            let group = cluster.probe.pick(cluster.checker.state.groups() - drained).unwrap_or(0);
            home.submit(cluster, Command::Move(keys, group));
        }
        if cluster.happens(30) {
            let set = if is_shrinking { SETS - 1 } else { cluster.probe.rng.usize(1..SETS) };
            home.set_changes.push((set, !is_shrinking));
        }
    }

    fn send_write(&mut self, cluster: &mut Cluster, write: Write) {
        let request = cluster.request(Command::Write(write));
        self.writes.push(request);
    }

    pub(super) fn send_put(&mut self, cluster: &mut Cluster, keys: Set) {
        self.send_write(
            cluster,
            Write { keys, if_modified: None, action: Action::Put(None), by_user: false },
        );
    }

    /// Ends the reads at a member, and resumes the watches there.
    pub(super) fn disconnect(&mut self, id: MemberId) {
        self.reads.retain(|read| read.gateway != id);
        if self.stream.gateway == id {
            self.stream.resume(id);
        }
    }
}

fn any_write(cluster: &mut Cluster, mix: &Mix) -> Write {
    let keys =
        if cluster.probe.chance(65) { Set::of(cluster.probe.rng.usize(..KEYS)) } else { cluster.some_keys() };
    let first = keys.first().and_then(|key| cluster.checker.plain.rows[key]);
    let action = match cluster.probe.rng.u32(..10) {
        0 | 1 => Action::Delete,
        2 => Action::PutKeepingLease,
        _ => Action::Put(cluster.probe.chance(mix.leased_percent).then(|| cluster.probe.rng.usize(..LEASES))),
    };
    let if_modified = cluster.probe.chance(25).then(|| first.map_or(0, |row| row.modified));
    Write { keys, if_modified, action, by_user: cluster.probe.chance(20) }
}
