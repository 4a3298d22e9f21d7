//! A run as one value: what it is made from, plain data that can be written down, changed and run again.
//!
//! Operations are numbers. A client makes its next request from the next number and from what the clients have learnt by
//! then ("the revision that this key was last heard to have"), so a plan with an operation or a fault less still asks for
//! what makes sense.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::LASTING_ROT_MS;
use super::dice::Dice;
use super::network::Delays;
use crate::workload::Profile;

/// See the module's text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Where everything that is drawn in the run comes from.
    pub seed: u64,
    /// Members of the cluster.
    #[serde(default = "one")]
    pub members: usize,
    /// How many of them are added once the cluster is there; the last ones.
    #[serde(default)]
    pub joiners: usize,
    /// Raft groups of the cluster.
    #[serde(default = "one_group")]
    pub groups: u32,
    /// Replica sets, each of three members. With `joiners`, all but the first are added.
    #[serde(default = "one_group", skip_serializing_if = "is_one")]
    pub sets: u32,
    /// When the first of those is added, milliseconds from the beginning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grows_at_ms: Option<u64>,
    /// When the last set starts to drain, milliseconds from the beginning, if it does. It is removed afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shrinks_at_ms: Option<u64>,
    /// Whether somebody moves ranges between them all the time.
    #[serde(default)]
    pub moves_ranges: bool,
    /// Whether clients run the recovery workload instead of `profile`: serializable reads, backups and changes of permissions.
    #[serde(default)]
    pub recovers: bool,
    /// Whether a small admission policy is set, and further clients flood the members and send heartbeats. Not with `recovers`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub noisy: bool,
    /// Whether members compress values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compresses: bool,
    /// What clients ask.
    pub profile: Profile,
    /// The operations of each client.
    pub clients: Vec<Vec<u64>>,
    /// Clients that watch.
    pub watchers: u32,
    /// Clients that keep leases.
    #[serde(default)]
    pub keepers: u32,
    /// Longest pause of a client between two operations, milliseconds.
    pub pause_max_ms: u64,
    /// When clients ask no more, whatever they have left, milliseconds from the beginning.
    pub duration_ms: u64,
    /// Delays of the network.
    pub network: Delays,
    /// How long the disk takes for a step of the storage.
    pub disk: Times,
    /// Sizes in the engine.
    pub sizes: Sizes,
    /// Largest write that members take, bytes; without it, the program's own.
    #[serde(default)]
    pub request_bytes_max: Option<usize>,
    /// Bytes that members may hold, if clients shall be able to use that up. It must come free then.
    #[serde(default)]
    pub quota_bytes: Option<u64>,
    /// What goes wrong, by time.
    pub faults: Vec<Timed>,
    /// When all that is wrong is put right, milliseconds from the beginning. Afterwards everything must heal.
    pub calm_ms: u64,
    /// From when on the disk only says that it syncs, milliseconds from the beginning, if it does that. Then the run ends
    /// with a power cut, and the member must refuse what is left, or serve what was really synced at least.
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

/// A fault, its time and its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed {
    /// When it comes, milliseconds from the beginning.
    pub at_ms: u64,
    /// Whom it hits: members count from 0.
    #[serde(default)]
    pub member: usize,
    /// What it is.
    pub fault: Fault,
}

/// What can go wrong with a member. A count of operations is of those that its disk is asked for from then on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// The machine loses its power at an operation that changes something on its disk.
    PowerCut {
        /// Such operations before that one, at least: some cuts then wait for a frame that they can tear.
        after: u64,
        /// Whether only those count that come while a table is made: the end is then inside a flush or a merge.
        in_table: bool,
        /// How long it is down.
        down_ms: u64,
    },
    /// The process is killed at such an operation.
    Kill {
        /// Such operations before that one.
        after: u64,
        /// How long it is down.
        down_ms: u64,
    },
    /// The process is stopped cleanly.
    Stop {
        /// How long it is down.
        down_ms: u64,
    },
    /// The process stands still, and then finds that the clocks have jumped.
    Pause {
        /// For how long.
        ms: u64,
    },
    /// A write fails after a part of it is done.
    FailWrite {
        /// Writes before that one.
        after: u64,
    },
    /// A sync fails.
    FailSync {
        /// Syncs before that one.
        after: u64,
    },
    /// A read fails.
    FailRead {
        /// Reads before that one.
        after: u64,
    },
    /// The disk is slow.
    SlowDisk {
        /// For how long.
        ms: u64,
        /// What a step of the storage takes then.
        times: Times,
    },
    /// Others fill the disk, and clear it later.
    FullDisk {
        /// For how long.
        ms: u64,
        /// Bytes that they leave.
        room_bytes: u64,
    },
    /// Bits of a file change by themselves; later the disk is repaired while the machine is off.
    Rot {
        /// How many.
        bits: u64,
        /// Until the repair. Rot of 6 s or more hits a value that a peer can repair meanwhile.
        ms: u64,
        /// Whether the process is started anew at once, so that it looks at what it has.
        restart: bool,
    },
    /// The wall clock jumps, the monotonic one does not.
    WallClock {
        /// By so much; back if below 0.
        by_ms: i64,
    },
    /// Nothing arrives in one direction between clients and the member; it comes late.
    Cut {
        /// Whether it is the direction to the member.
        to_member: bool,
        /// For how long.
        ms: u64,
    },
    /// The member and the others do not hear each other, or one side does not hear the other.
    Apart {
        /// Whether nothing comes to it.
        deaf: bool,
        /// Whether nothing comes from it.
        mute: bool,
        /// For how long.
        ms: u64,
    },
    /// The network has other delays and losses.
    SlowNetwork {
        /// For how long.
        ms: u64,
        /// Those.
        delays: Delays,
    },
    /// Every connection of the member breaks.
    Reset,
    /// Somebody replaces the member: removes it, adds it again, and starts it with an empty disk. Passed over while another
    /// one has no data.
    Replace {
        /// Whether that is because its disk was lost. It comes back without its data first, as the member that it was.
        lost: bool,
        /// Whether it is added as a learner, and promoted later.
        learner: bool,
        /// How long the cluster is without it.
        away_ms: u64,
    },
    /// All members go down at once. This one comes back at once, with as many others as make a minority; the rest later.
    Blackout {
        /// How they go down.
        outage: Outage,
        /// How long the majority is down.
        down_ms: u64,
    },
    /// As `Apart`, for the member's whole replica set and the other sets.
    SetApart {
        /// Whether nothing comes to it.
        deaf: bool,
        /// Whether nothing comes from it.
        mute: bool,
        /// For how long.
        ms: u64,
    },
    /// A crash as soon as a range moves between sets. In a set it hits the member with the same place as this one.
    CrashInMove {
        /// Whom it hits.
        role: MoveRole,
        /// How.
        outage: Outage,
        /// How long the victim is down.
        down_ms: u64,
    },
}

/// Who takes part in a move between replica sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveRole {
    /// The leader of the home group.
    HomeLeader,
    /// A member of the set that releases the keys.
    Source,
    /// A member of the set that adopts them.
    Target,
    /// All members of that set.
    WholeTarget,
}

/// How members go down in a blackout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    /// They are stopped cleanly.
    Stop,
    /// They are killed.
    Kill,
    /// Their machines lose power.
    Power,
}

/// A span of time that is drawn anew each time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    /// At least, milliseconds.
    pub min_ms: u64,
    /// At most, milliseconds.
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

/// Simulated time in which clients ask, milliseconds.
const DURATION_MS: u64 = 60_000;
/// When faults end in a plan that has some, milliseconds.
const CALM_MS: u64 = 40_000;
/// Clients that ask.
const CLIENTS: u64 = 6;
/// More operations than a client gets done.
const OPERATIONS: u64 = 1_500;

impl Plan {
    /// The plan that `seed` draws for a cluster of so many members.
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
                // Long enough for the others to let go of the log that it lacks.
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
        // One that leads alone, and then does not.
        let joiners = if members > 1 && dice.one_in(4) { members - 1 } else { 0 };
        if members > 1 && seed.is_multiple_of(2) {
            // Long enough for the minority to give up waiting for a quorum, and to take clients.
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
            // Late, so that segments are sealed; a blackout would leave no peer to repair it from.
            faults.push(Timed {
                at_ms: dice.between(CALM_MS / 2, CALM_MS - LASTING_ROT_MS),
                member: dice.between(0, members as u64 - 1) as usize,
                fault: Fault::Rot { bits: dice.pick(&[1, 8]), ms: LASTING_ROT_MS, restart: false },
            });
        }
        faults.sort_by_key(|timed| timed.at_ms);
        // What a lone member loses so nobody can give back to it.
        let lies = members == 1 && dice.one_in(8);
        let lies_from_ms = lies.then(|| DURATION_MS - dice.pick(&[1, 30, 1_000, 10_000]));
        let mut plan = Plan { joiners, faults, calm_ms: CALM_MS, lies_from_ms, ..Plan::calm(seed, members) };
        if plan.has_readers() && joiners == 2 {
            // Isolates the founder once both have joined, in the term in which it led alone. An earlier fault could end that term.
            let (at_ms, ms) = (9_000, 8_000);
            plan.faults.retain(|timed| timed.at_ms > at_ms + ms);
            let fault = Fault::Apart { deaf: true, mute: true, ms };
            plan.faults.insert(0, Timed { at_ms, member: 0, fault });
        }
        if Plan::is_recovery(seed, members) {
            // Its clients log in once, and never compact.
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

    /// The same world with so many raft groups, and ranges that move between them.
    ///
    /// In every fourth world of a cluster one member is absent for long, and another one is killed when it returns. The third keeps the
    /// log of the groups that it leads, so the absent one catches up in those, and is one of the two members that have their last entries
    /// when it learns that it is too far behind in another.
    #[must_use]
    pub fn with_groups(self, groups: u32) -> Plan {
        let mut plan = Plan { groups, moves_ranges: groups > 1, ..self };
        if let Some(keeper) = plan.keeps_whole_log().filter(|_| !plan.faults.is_empty()) {
            let mut dice = Dice::new(plan.seed).apart(6);
            let [absent, killed] = dice.pick(&[[1, 2], [2, 1]]).map(|step| (keeper + step) % plan.members);
            let (at_ms, down_ms) = (dice.between(2_000, 4_000), dice.between(12_000, 15_000));
            let kill = Fault::Kill { after: 0, down_ms: dice.between(2_000, 5_000) };
            // The others must write, compact and flush meanwhile, or they purge nothing.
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

    /// The member, counted from 0, that never abandons another one as leader; see [`Plan::with_groups`].
    pub(super) fn keeps_whole_log(&self) -> Option<usize> {
        let has_one = self.groups > 1 && self.sets == 1 && self.members > 2 && self.seed % 4 == 1;
        has_one.then(|| (self.seed / 2 % self.members as u64) as usize)
    }

    /// Whether a reader stays at each member. Most worlds have none, because its leadership confirmations keep a member from idling.
    pub(super) fn has_readers(&self) -> bool {
        self.members > 1 && self.sets == 1 && !self.noisy && self.seed % 4 == 3
    }

    /// The same world with noisy clients. A recovery world gets the usual clients back, and keeps its faults.
    #[must_use]
    pub fn with_noise(self) -> Plan {
        let Plan { clients, watchers, keepers, quota_bytes, .. } =
            if self.recovers { Plan::calm(self.seed, self.members) } else { self.clone() };
        // A write window fits into a segment and into the log's tail; otherwise a commit would take a varying number of disk steps.
        let sizes = Sizes {
            segment_bytes: self.sizes.segment_bytes.max(256 << 10),
            tail_bytes: 1 << 20,
            ..self.sizes
        };
        Plan { noisy: true, recovers: false, sizes, clients, watchers, keepers, quota_bytes, ..self }
    }

    /// Whether `seed` draws a recovery world. Every second world of a cluster has blackouts, and half of those are recovery worlds.
    #[must_use]
    pub fn is_recovery(seed: u64, members: usize) -> bool {
        members > 1 && seed.is_multiple_of(4)
    }

    /// The same without faults.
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
                // Most values are then read from the disk, or none.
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
    /// How much there is in it.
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

    /// What there is in it, in a line.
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

    /// Members that found the cluster.
    #[must_use]
    pub fn founders(&self) -> usize {
        self.members - self.joiners.min(self.members - 1)
    }

    /// Whether members come and go.
    #[must_use]
    pub fn changes_members(&self) -> bool {
        let replaces = |timed: &Timed| matches!(timed.fault, Fault::Replace { .. });
        self.joiners > 0 || self.shrinks_at_ms.is_some() || self.faults.iter().any(replaces)
    }

    /// Whether ranges are split, merged and moved between groups.
    pub(super) fn has_mover(&self) -> bool {
        self.moves_ranges && (self.groups > 1 || self.sets > 1)
    }

    /// When others filled the disk, from the beginning.
    #[must_use]
    pub fn full(&self) -> Vec<Range<Duration>> {
        let full = self.faults.iter().filter_map(|timed| match timed.fault {
            Fault::FullDisk { ms, .. } => Some(timed.at_ms..(timed.at_ms + ms).min(self.calm_ms)),
            _ => None,
        });
        full.map(|full| Duration::from_millis(full.start)..Duration::from_millis(full.end)).collect()
    }

    /// How many ways there are to leave something out.
    #[must_use]
    pub fn reductions(&self) -> usize {
        self.faults.len() + self.clients.len() * CUTS.len() + 7
    }

    /// The plan without a part of it: a fault, then some of a client's operations, then a watcher, a keeper, the quota, the
    /// moves of ranges, the noise, the removal of a set, the lies.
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

/// Stretches of a client's operations that are left out, in eighths: all, either half, each quarter, the ends.
const CUTS: [(usize, usize); 9] = [(0, 8), (4, 8), (0, 4), (6, 8), (4, 6), (2, 4), (0, 2), (7, 8), (0, 1)];

/// A member that loses the others.
fn apart(dice: &mut Dice) -> Fault {
    let (deaf, mute) = dice.pick(&[(true, true), (true, false), (false, true)]);
    Fault::Apart { deaf, mute, ms: dice.between(100, 8_000) }
}

/// One fault. Crashes are what a store is most likely to get wrong, so they come most often.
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
