//! The description of a run, as plain data that can be saved, edited and replayed.
//!
//! Each operation is stored as a seed. A client generates its request from that seed and from the responses
//! so far, such as a key's last seen revision. So the requests still make sense after an operation or a fault
//! is removed from the plan.
//!
//! Beside the faults of single members, some seeds add one of these scenarios:
//! * Blackout: all members stop, crash or lose power at once. At first, only a minority returns.
//! * Readers: a client stays at each member, so that a deposed leader gets linearizable reads.
//! * Recovery: during blackouts, clients enable authentication, revoke permissions and probe each member.
//!   `checkers::recovery` has the rules.
//! * Torn frames: a power loss keeps only a part of a frame that was not synced yet.
//! * Lasting rot: a current value in a sealed segment or run is corrupt. A scrub must find it, and a peer
//!   must repair it.
//! * Ignored syncs: a single member's disk only pretends to sync, and then loses power. `remains` has the
//!   rules.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::LASTING_ROT_MS;
use super::dice::Dice;
use super::network::Delays;
use crate::workload::Profile;

/// The cluster, workload and faults of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The seed of all randomness in the run.
    pub seed: u64,
    /// Number of members, including `joiners`.
    #[serde(default = "one")]
    pub members: usize,
    /// Number of members that join after the cluster has started. They are the last ones.
    #[serde(default)]
    pub joiners: usize,
    /// The initial number of raft groups.
    #[serde(default = "one_group")]
    pub groups: u32,
    /// Number of replica sets, each with three members. With `joiners`, all sets but the first join later.
    #[serde(default = "one_group", skip_serializing_if = "is_one")]
    pub sets: u32,
    /// When the first additional set joins, in milliseconds from the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grows_at_ms: Option<u64>,
    /// When the last set starts to drain, milliseconds from the beginning, if it does. It is removed
    /// afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shrinks_at_ms: Option<u64>,
    /// Whether ranges are continually moved between raft groups.
    #[serde(default)]
    pub moves_ranges: bool,
    /// Whether clients run the recovery workload instead of `profile`: serializable reads, backups and
    /// changes of permissions.
    #[serde(default)]
    pub recovers: bool,
    /// Whether a small admission policy is set, and further clients flood the members and send heartbeats.
    /// Not with `recovers`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub noisy: bool,
    /// Whether members compress values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compresses: bool,
    /// The request mix of the clients.
    pub profile: Profile,
    /// For each client, the seeds of its operations.
    pub clients: Vec<Vec<u64>>,
    /// Number of watch clients.
    pub watchers: u32,
    /// Number of clients that keep leases alive.
    #[serde(default)]
    pub keepers: u32,
    /// Longest pause of a client between two operations, milliseconds.
    pub pause_max_ms: u64,
    /// When clients stop, even with operations left, in milliseconds from the start.
    pub duration_ms: u64,
    /// The network's latency outside of faults.
    pub network: Delays,
    /// The disk latency of one storage step, outside of faults.
    pub disk: Times,
    /// The sizes of the engine's segments, memtable and caches.
    pub sizes: Sizes,
    /// The request size limit in bytes; `None` for the server's default.
    #[serde(default)]
    pub request_bytes_max: Option<usize>,
    /// A storage quota in bytes that the clients can exhaust. Deleting and compacting all keys must free it.
    #[serde(default)]
    pub quota_bytes: Option<u64>,
    /// The faults to inject, in order of time.
    pub faults: Vec<Timed>,
    /// When all faults end, in milliseconds from the start. The cluster must then recover.
    pub calm_ms: u64,
    /// When the disk starts to ignore syncs, if ever, in milliseconds from the start. The run then ends with
    /// a power cut, after which the member must either refuse to start or serve at least what was really
    /// synced.
    pub lies_from_ms: Option<u64>,
}

fn one() -> usize {
    1
}

fn one_group() -> u32 {
    1
}

fn is_one(count: &u32) -> bool {
    *count == 1
}

/// A fault scheduled for one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed {
    /// When the fault begins, in milliseconds from the start.
    pub at_ms: u64,
    /// The affected member, counted from 0.
    #[serde(default)]
    pub member: usize,
    /// The fault to inject.
    pub fault: Fault,
}

/// A fault that can be injected at a member. `after` counts its disk operations from the fault's scheduled
/// time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// The machine loses power at a mutating disk operation.
    PowerCut {
        /// Minimum number of mutating operations before the cut. Some cuts then wait for a frame that they
        /// can tear.
        after: u64,
        /// Whether to count only operations while a table is written, so that the cut interrupts a flush or
        /// merge.
        in_table: bool,
        /// The downtime before the restart, in milliseconds.
        down_ms: u64,
    },
    /// The process is killed at a mutating disk operation.
    Kill {
        /// Number of mutating operations before the kill.
        after: u64,
        /// The downtime before the restart, in milliseconds.
        down_ms: u64,
    },
    /// The process is stopped cleanly.
    Stop {
        /// The downtime before the restart, in milliseconds.
        down_ms: u64,
    },
    /// The process is suspended, and sees its clocks jump when it resumes.
    Pause {
        /// The length of the pause, in milliseconds.
        ms: u64,
    },
    /// A write fails after a part of it is done.
    FailWrite {
        /// Number of writes that succeed before the failure.
        after: u64,
    },
    /// One sync of a file or of the directory returns an I/O error.
    FailSync {
        /// Number of syncs that succeed before the failure.
        after: u64,
    },
    /// One read of a file returns an I/O error.
    FailRead {
        /// Number of reads that succeed before the failure.
        after: u64,
    },
    /// The disk's latency rises temporarily.
    SlowDisk {
        /// How long the disk stays slow, in milliseconds.
        ms: u64,
        /// The latency of a storage step during the fault.
        times: Times,
    },
    /// The disk temporarily runs out of space, as if another program had filled it.
    FullDisk {
        /// How long the disk stays full, in milliseconds.
        ms: u64,
        /// The free space that remains, in bytes.
        room_bytes: u64,
    },
    /// Bits in a file flip. The world restores them later, while the machine is off.
    Rot {
        /// Number of bits to flip.
        bits: u64,
        /// Milliseconds until the bits are restored. Rot of 6 s or more hits a value that a peer can repair
        /// meanwhile.
        ms: u64,
        /// Whether to restart the process at once, so that recovery may read the corrupt file.
        restart: bool,
    },
    /// The wall clock jumps, the monotonic one does not.
    WallClock {
        /// The size of the jump in milliseconds; negative for a jump back.
        by_ms: i64,
    },
    /// Traffic between the clients and the member is held up in one direction, and delivered afterwards.
    Cut {
        /// Whether traffic to the member is blocked, rather than traffic from it.
        to_member: bool,
        /// How long the link is cut, in milliseconds.
        ms: u64,
    },
    /// The member is partitioned from its peers, in one direction or both.
    Apart {
        /// Whether traffic from peers to the member is blocked.
        deaf: bool,
        /// Whether traffic from the member to its peers is blocked.
        mute: bool,
        /// How long the partition lasts, in milliseconds.
        ms: u64,
    },
    /// The latency and packet loss of the whole network change temporarily.
    SlowNetwork {
        /// How long the network stays slow, in milliseconds.
        ms: u64,
        /// The latency and packet loss during the fault.
        delays: Delays,
    },
    /// Every connection of the member breaks.
    Reset,
    /// The operator removes the member, adds it again, and starts it with an empty disk. Skipped while
    /// another member has no data.
    Replace {
        /// Whether the disk is lost first. The member then restarts empty under its old identity, before it
        /// is removed.
        lost: bool,
        /// Whether the new member is added as a learner, and promoted later.
        learner: bool,
        /// Milliseconds between the removal and the addition.
        away_ms: u64,
    },
    /// All members go down at once. A minority that includes this member restarts immediately, and the rest
    /// later.
    Blackout {
        /// Whether the members are stopped, are killed, or lose power.
        outage: Outage,
        /// How long the majority is down.
        down_ms: u64,
    },
    /// The member's replica set is partitioned from the other sets, in one direction or both.
    SetApart {
        /// Whether traffic into the set is blocked.
        deaf: bool,
        /// Whether traffic out of the set is blocked.
        mute: bool,
        /// How long the partition lasts, in milliseconds.
        ms: u64,
    },
    /// A crash as soon as a range moves between sets. Within the affected set, it hits the member at the same
    /// position as this one.
    CrashInMove {
        /// The victim's role in the move.
        role: MoveRole,
        /// Whether the victim is stopped, is killed, or loses power.
        outage: Outage,
        /// How long the victim is down.
        down_ms: u64,
    },
}

/// A participant in a move between replica sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveRole {
    /// The leader of the home group.
    HomeLeader,
    /// A member of the set that releases the keys.
    Source,
    /// A member of the set that adopts the keys.
    Target,
    /// All members of the set that adopts the keys.
    WholeTarget,
}

/// How members go down in a blackout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    /// The processes shut down cleanly.
    Stop,
    /// The processes are killed. Unsynced writes survive.
    Kill,
    /// The machines lose power, and may lose unsynced writes.
    Power,
}

/// The range from which a latency is drawn for each operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    /// The minimum latency in milliseconds.
    pub min_ms: u64,
    /// The maximum latency in milliseconds, inclusive.
    pub max_ms: u64,
}

/// Sizes in the engine, small enough that a run sees many segments and merges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names of the settings")]
pub struct Sizes {
    pub segment_bytes: u32,
    pub tail_bytes: u64,
    pub memtable_bytes: u64,
    pub block_cache_bytes: u64,
}

/// How long the clients send requests, in simulated time.
const DURATION_MS: u64 = 60_000;
/// When faults end in a plan that has some, milliseconds.
const CALM_MS: u64 = 40_000;
/// Number of closed-loop clients.
const CLIENTS: u64 = 6;
/// The operations planned for each client, more than it usually has time for.
const OPERATIONS: u64 = 1_500;

impl Plan {
    /// Generates a plan with faults from `seed`, for a cluster of `members` members.
    #[must_use]
    pub fn new(seed: u64, members: usize) -> Plan {
        let mut dice = Dice::new(seed).apart(4);
        let mut faults: Vec<Timed> = (0..dice.between(3, 12))
            .map(|_| Timed {
                at_ms: dice.between(1_000, CALM_MS - 5_000),
                member: 0,
                fault: fault(&mut dice),
            })
            .collect();
        if members > 1 {
            let last = members as u64 - 1;
            for timed in &mut faults {
                timed.member = dice.between(0, last) as usize;
            }
            faults.extend((0..dice.between(2, 8)).map(|_| Timed {
                at_ms: dice.between(1_000, CALM_MS - 5_000),
                member: dice.between(0, last) as usize,
                fault: apart(&mut dice),
            }));
            if dice.one_in(2) {
                // Long enough for the peers to purge log entries that this member needs.
                faults.push(Timed {
                    at_ms: dice.between(1_000, 10_000),
                    member: dice.between(0, last) as usize,
                    fault: Fault::Stop { down_ms: dice.between(10_000, 25_000) },
                });
            }
            for _ in 0..dice.between(0, 2) {
                faults.push(Timed {
                    at_ms: dice.between(1_000, CALM_MS - 5_000),
                    member: dice.between(0, last) as usize,
                    fault: Fault::Replace {
                        lost: dice.one_in(2),
                        learner: dice.one_in(2),
                        away_ms: dice.between(0, 3_000),
                    },
                });
            }
        }
        // Sometimes start with a single member, to cover a leader that gains followers during its term.
        let joiners = if members > 1 && dice.one_in(4) { members - 1 } else { 0 };
        if members > 1 && seed.is_multiple_of(2) {
            // The blackouts last long enough for the minority to give up waiting for a quorum, and to take
            // clients.
            faults.extend([4_000, 22_000].map(|from_ms| Timed {
                at_ms: dice.between(from_ms, from_ms + 6_000),
                member: dice.between(0, members as u64 - 1) as usize,
                fault: Fault::Blackout {
                    outage: dice.pick(&[Outage::Stop, Outage::Kill, Outage::Power, Outage::Power]),
                    down_ms: dice.between(7_000, 10_000),
                },
            }));
        }
        if members > 1 && !seed.is_multiple_of(2) {
            // The corruption comes late, so that segments are sealed; a blackout would leave no peer to
            // repair it from.
            faults.push(Timed {
                at_ms: dice.between(CALM_MS / 2, CALM_MS - LASTING_ROT_MS),
                member: dice.between(0, members as u64 - 1) as usize,
                fault: Fault::Rot { bits: dice.pick(&[1, 8]), ms: LASTING_ROT_MS, restart: false },
            });
        }
        faults.sort_by_key(|timed| timed.at_ms);
        // Only a single member's disk ignores syncs. No peer can restore what it loses.
        let lies = members == 1 && dice.one_in(8);
        let lies_from_ms = lies.then(|| DURATION_MS - dice.pick(&[1, 30, 1_000, 10_000]));
        let mut plan = Plan { joiners, faults, calm_ms: CALM_MS, lies_from_ms, ..Plan::calm(seed, members) };
        if plan.has_readers() && joiners == 2 {
            // Isolates the founder once both have joined, in the term in which it led alone. An earlier fault
            // could end that term.
            let (at_ms, ms) = (9_000, 8_000);
            plan.faults.retain(|timed| timed.at_ms > at_ms + ms);
            let fault = Fault::Apart { deaf: true, mute: true, ms };
            plan.faults.insert(0, Timed { at_ms, member: 0, fault });
        }
        if Plan::is_recovery(seed, members) {
            // The clients of a recovery world log in once, and never compact.
            plan.faults.retain(|timed| !matches!(timed.fault, Fault::WallClock { .. }));
            plan = Plan {
                recovers: true,
                clients: Vec::new(),
                watchers: 0,
                keepers: 0,
                quota_bytes: None,
                ..plan
            };
        }
        plan
    }

    /// Gives the plan `groups` raft groups, with ranges that move between them.
    ///
    /// In every fourth world of a cluster one member is absent for long, and another one is killed when it
    /// returns. The third keeps the log of the groups that it leads, so the absent one catches up in those,
    /// and is one of the two members that have their last entries when it learns that it is too far behind in
    /// another.
    #[must_use]
    pub fn with_groups(self, groups: u32) -> Plan {
        let mut plan = Plan { groups, moves_ranges: groups > 1, ..self };
        if let Some(keeper) = plan.keeps_whole_log().filter(|_| !plan.faults.is_empty()) {
            let mut dice = Dice::new(plan.seed).apart(6);
            let [absent, killed] = dice.pick(&[[1, 2], [2, 1]]).map(|step| (keeper + step) % plan.members);
            let (at_ms, down_ms) = (dice.between(2_000, 4_000), dice.between(12_000, 15_000));
            let kill = Fault::Kill { after: 0, down_ms: dice.between(2_000, 5_000) };
            // The other members must write, compact and flush meanwhile, or they purge nothing.
            plan.faults.retain(|timed| timed.at_ms > at_ms + down_ms + 1_000);
            (plan.profile, plan.pause_max_ms, plan.joiners) = (Profile::Mixed, 50, 0);
            (plan.request_bytes_max, plan.quota_bytes) = (None, None);
            plan.sizes.segment_bytes = 64 << 10;
            plan.faults.push(Timed { at_ms, member: absent, fault: Fault::Stop { down_ms } });
            plan.faults.push(Timed { at_ms: at_ms + down_ms - 200, member: killed, fault: kill });
            plan.faults.sort_by_key(|timed| timed.at_ms);
        }
        plan
    }

    /// The member, counted from 0, that as leader keeps its log for lagging followers without limit; see
    /// [`Plan::with_groups`].
    pub(super) fn keeps_whole_log(&self) -> Option<usize> {
        let has_one = self.groups > 1 && self.sets == 1 && self.members > 2 && self.seed % 4 == 1;
        has_one.then(|| (self.seed / 2 % self.members as u64) as usize)
    }

    /// Whether a reader stays at each member. Most worlds have none, because its leadership confirmations
    /// keep a member from idling.
    pub(super) fn has_readers(&self) -> bool {
        self.members > 1 && self.sets == 1 && !self.noisy && self.seed % 4 == 3
    }

    /// Adds noisy clients to the plan. A recovery world gets the usual clients back, and keeps its faults.
    #[must_use]
    pub fn with_noise(self) -> Plan {
        let Plan { clients, watchers, keepers, quota_bytes, .. } =
            if self.recovers { Plan::calm(self.seed, self.members) } else { self.clone() };
        // A write window fits into a segment and into the log's tail; otherwise a commit would take a varying
        // number of disk steps.
        let sizes = Sizes {
            segment_bytes: self.sizes.segment_bytes.max(256 << 10),
            tail_bytes: 1 << 20,
            ..self.sizes
        };
        Plan { noisy: true, recovers: false, sizes, clients, watchers, keepers, quota_bytes, ..self }
    }

    /// Whether `seed` draws a recovery world. Every second world of a cluster has blackouts, and half of
    /// those are recovery worlds.
    #[must_use]
    pub fn is_recovery(seed: u64, members: usize) -> bool {
        members > 1 && seed.is_multiple_of(4)
    }

    /// Generates a plan without faults from `seed`.
    #[must_use]
    pub fn calm(seed: u64, members: usize) -> Plan {
        let root = Dice::new(seed);
        let mut dice = root.apart(1);
        let profile = if dice.one_in(3) { Profile::Kubernetes } else { Profile::Mixed };
        let clients = (0..CLIENTS).map(|client| {
            let mut dice = root.apart(100 + client);
            (0..OPERATIONS).map(|_| dice.draw()).collect()
        });
        Plan {
            seed,
            members,
            joiners: 0,
            groups: 1,
            sets: 1,
            grows_at_ms: None,
            shrinks_at_ms: None,
            moves_ranges: false,
            recovers: false,
            noisy: false,
            compresses: false,
            profile,
            clients: clients.collect(),
            watchers: 3,
            keepers: 1,
            pause_max_ms: dice.pick(&[50, 100, 200]),
            duration_ms: DURATION_MS,
            network: Delays { min_ms: 1, max_ms: dice.pick(&[1, 3, 10]), lost_one_in: 0 },
            disk: Times { min_ms: 0, max_ms: dice.pick(&[0, 2, 8]) },
            sizes: Sizes {
                segment_bytes: dice.pick(&[64, 256, 1024]) << 10,
                // With the smallest tail most values are read from disk, and with the largest none are.
                tail_bytes: dice.pick(&[4 << 10, 64 << 10, 1 << 20]),
                memtable_bytes: dice.pick(&[16 << 10, 64 << 10, 1 << 20]),
                block_cache_bytes: dice.pick(&[0, 256 << 10]),
            },
            request_bytes_max: dice.pick(&[None, Some(8 << 10), Some(40 << 10)]),
            quota_bytes: dice.pick(&[None, None, None, Some(1 << 20), Some(3 << 20)]),
            faults: Vec::new(),
            calm_ms: 0,
            lies_from_ms: None,
        }
    }
}

impl Plan {
    /// The measure that `shrink` minimizes. A fault weighs as much as 1,000 operations.
    #[must_use]
    pub fn size(&self) -> usize {
        let operations: usize = self.clients.iter().map(Vec::len).sum();
        let faults = self.faults.len() + usize::from(self.lies_from_ms.is_some());
        let others = self.watchers as usize
            + self.keepers as usize
            + usize::from(self.quota_bytes.is_some())
            + usize::from(self.moves_ranges)
            + usize::from(self.noisy)
            + usize::from(self.shrinks_at_ms.is_some());
        1_000 * faults + operations + others + self.clients.len()
    }

    /// A line with the numbers of faults, operations, clients and watchers.
    #[must_use]
    pub fn summary(&self) -> String {
        let operations: usize = self.clients.iter().map(Vec::len).sum();
        format!(
            "{} faults, {operations} operations of {} clients, {} watchers",
            self.faults.len(),
            self.clients.len(),
            self.watchers
        )
    }

    /// Number of members in the initial cluster.
    #[must_use]
    pub fn founders(&self) -> usize {
        self.members - self.joiners.min(self.members - 1)
    }

    /// Whether the plan adds or removes members.
    #[must_use]
    pub fn changes_members(&self) -> bool {
        let replaces = |timed: &Timed| matches!(timed.fault, Fault::Replace { .. });
        self.joiners > 0 || self.shrinks_at_ms.is_some() || self.faults.iter().any(replaces)
    }

    /// Number of members in each replica set.
    pub(super) fn set_size(&self) -> usize {
        self.members / self.sets.max(1) as usize
    }

    /// Whether ranges are split, merged and moved between groups.
    pub(super) fn has_mover(&self) -> bool {
        self.moves_ranges && (self.groups > 1 || self.sets > 1)
    }

    /// The periods in which a disk is full, measured from the start of the run.
    #[must_use]
    pub fn full(&self) -> Vec<Range<Duration>> {
        let full = self.faults.iter().filter_map(|timed| match timed.fault {
            Fault::FullDisk { ms, .. } => Some(timed.at_ms..(timed.at_ms + ms).min(self.calm_ms)),
            _ => None,
        });
        full.map(|full| Duration::from_millis(full.start)..Duration::from_millis(full.end)).collect()
    }

    /// The number of reductions that `reduced` offers.
    #[must_use]
    pub fn reductions(&self) -> usize {
        self.faults.len() + self.clients.len() * CUTS.len() + 7
    }

    /// Applies reduction number `way`. In order, the reductions remove a fault, some of a client's
    /// operations, a watcher, a keeper, the quota, range moves, the noise, the removal of a set, and ignored
    /// syncs.
    #[must_use]
    pub fn reduced(&self, way: usize) -> Option<Plan> {
        let mut plan = self.clone();
        if way < plan.faults.len() {
            plan.faults.remove(way);
            return Some(plan);
        }
        let way = way - plan.faults.len();
        if let Some(client) = plan.clients.get_mut(way / CUTS.len()) {
            let (from, to) = CUTS[way % CUTS.len()];
            let len = client.len();
            client.drain(len * from / 8..len * to / 8);
            return Some(plan);
        }
        match way - plan.clients.len() * CUTS.len() {
            0 => plan.watchers = plan.watchers.checked_sub(1)?,
            1 => plan.keepers = plan.keepers.checked_sub(1)?,
            2 => plan.quota_bytes = None,
            3 => plan.moves_ranges = false,
            4 => plan.noisy = false,
            5 => plan.shrinks_at_ms = None,
            _ => plan.lies_from_ms = None,
        }
        Some(plan)
    }
}

/// Stretches of a client's operations that are left out, in eighths: all, either half, each quarter, the
/// ends.
const CUTS: [(usize, usize); 9] = [(0, 8), (4, 8), (0, 4), (6, 8), (4, 6), (2, 4), (0, 2), (7, 8), (0, 1)];

/// Draws a partition of one member from its peers.
fn apart(dice: &mut Dice) -> Fault {
    let (deaf, mute) = dice.pick(&[(true, true), (true, false), (false, true)]);
    Fault::Apart { deaf, mute, ms: dice.between(100, 8_000) }
}

/// Draws a random fault. Crashes are what a store is most likely to get wrong, so they come most often.
fn fault(dice: &mut Dice) -> Fault {
    // Most operations of the disk belong to the log; a flush or a merge comes after many of them.
    let after = |dice: &mut Dice| {
        let most = dice.pick(&[3, 30, 300]);
        dice.between(0, most)
    };
    let down_ms = dice.between(10, 2_000);
    match dice.between(0, 99) {
        0..25 => Fault::PowerCut { after: after(dice), in_table: false, down_ms },
        25..35 => Fault::PowerCut { after: dice.between(0, 4), in_table: true, down_ms },
        35..50 => Fault::Kill { after: after(dice), down_ms },
        50..55 => Fault::Stop { down_ms },
        55..60 => Fault::Pause { ms: dice.pick(&[50, 1_000, 5_000]) },
        60..63 => Fault::FailWrite { after: after(dice) },
        63..67 => Fault::FailSync { after: after(dice) },
        67..70 => Fault::FailRead { after: after(dice) },
        70..75 => Fault::SlowDisk { ms: dice.between(100, 5_000), times: Times { min_ms: 20, max_ms: 400 } },
        75..83 => {
            let bits = dice.pick(&[1, 8, 64, 1_000]);
            Fault::Rot { bits, ms: dice.between(100, 5_000), restart: dice.one_in(2) }
        }
        83..85 => Fault::WallClock { by_ms: dice.pick(&[-3_600_000, -500, 500, 86_400_000]) },
        85..90 => Fault::Cut { to_member: dice.one_in(2), ms: dice.between(50, 6_000) },
        90..95 => {
            Fault::FullDisk { ms: dice.between(1_000, 8_000), room_bytes: dice.pick(&[0, 10_000, 300_000]) }
        }
        95..98 => Fault::SlowNetwork {
            ms: dice.between(100, 5_000),
            delays: Delays { min_ms: 5, max_ms: 200, lost_one_in: 20 },
        },
        _ => Fault::Reset,
    }
}
