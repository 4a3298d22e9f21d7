//! A simulated administrator that keeps splitting, merging and moving ranges, and adds and retires raft
//! groups.
//!
//! Occasionally it makes all clients write one key while it moves that key's range rapidly from group to
//! group, or makes them attach keys to a lease while it is revoked.
//!
//! It uses the client API, and does not retry failed requests: another change follows soon.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raft::request::{OwnedRange, RangeChange};

use super::Access;
use super::coverage::Coverage;
use super::dice::Dice;
use super::process::Process;
use crate::client::Client;
use crate::workload::{Bursts, HOT_KEY};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of groups beyond those that the cluster starts with.
const GROUPS_ADDED_MAX: usize = 2;
/// How long to wait for a retirement. A slower one continues concurrently with later changes.
const RETIRE_WAIT: Duration = Duration::from_secs(1);

/// Number of consecutive moves of the hot key's range.
const HOT_MOVES: usize = 8;
/// Number of puts to the hot key around each move: two for each client.
const HOT_PUTS: u32 = 12;
/// The pause before each move of the hot key, in which its new owner starts to take writes.
const HOT_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Mover {
    process: Process,
    done: Arc<Mutex<Coverage>>,
}

impl Mover {
    /// Starts the mover for a cluster on hosts 1 to `members` that has `groups` raft groups.
    pub(super) fn start(access: &Access, members: usize, groups: u32, dice: Dice) -> Mover {
        let done = Arc::default();
        let changing = change(access.clone(), members, groups, dice, Arc::clone(&done));
        let process = Process::start(0, changing);
        Mover { process, done }
    }

    pub(super) fn tick(&self, now_ms: u64) {
        self.process.tick(now_ms);
    }

    /// Returns and resets the counts of completed changes.
    pub(super) fn done(&self) -> Coverage {
        std::mem::take(&mut self.done.lock())
    }
}

async fn change(access: Access, members: usize, groups: u32, mut dice: Dice, done: Arc<Mutex<Coverage>>) {
    let mut clients: Vec<Client> = (1..=members).map(|host| access.client(host)).collect();
    let mut ranges: Vec<OwnedRange> = Vec::new();
    let most = groups as usize + GROUPS_ADDED_MAX;
    let mut groups: Vec<u32> = (0..groups).collect();
    // The groups whose retirement was requested, and that are still listed.
    let mut retiring = BTreeSet::new();
    loop {
        tokio::time::sleep(Duration::from_millis(dice.pick(&[20, 100, 500, 1_500]))).await;
        let at = dice.between(0, clients.len() as u64 - 1) as usize;
        let client = &mut clients[at];
        if let Ok(Ok(now)) = tokio::time::timeout(RETIRE_WAIT, client.groups()).await {
            groups = now;
            let retired = retiring.extract_if(.., |group| !groups.contains(group)).count();
            done.lock().count_many("groups_retired", retired as u64);
            done.lock().count_if("back_to_one_group", retired > 0 && groups.len() == 1);
        }
        if groups.len() > 1 && dice.one_in(25) {
            let group = dice.pick(&groups[1..]);
            retiring.insert(group);
            let outcome = tokio::time::timeout(RETIRE_WAIT, client.retire_group(group)).await;
            access.trace.event("world", format_args!("retire group {group}: {outcome:?}"));
            continue;
        }
        if groups.len() < most && dice.one_in(if groups.len() == 1 { 3 } else { 10 }) {
            match tokio::time::timeout(TIMEOUT, client.add_group()).await {
                Ok(Ok(_)) => done.lock().count("groups_born"),
                failed => access.trace.event("world", format_args!("another group: {failed:?}")),
            }
            continue;
        }
        if groups.len() > 1 && dice.one_in(15) {
            let moves = move_hot_key(client, &access.bursts, &groups, &mut dice).await;
            done.lock().count_many("hot_ranges_moved", moves);
            continue;
        }
        if groups.len() > 1 && dice.one_in(15) {
            access.bursts.revoke_busy_lease();
            continue;
        }
        let change = draw(&mut dice, &ranges, &groups);
        let asked = async {
            match &change {
                None => client.ranges().await,
                Some(change) => client.change_ranges(change).await,
            }
        };
        match tokio::time::timeout(TIMEOUT, asked).await {
            Ok(Ok(now)) => {
                ranges = now;
                let mut done = done.lock();
                match change {
                    None => {}
                    Some(RangeChange::Split(_)) => done.count("ranges_split"),
                    Some(RangeChange::Merge(_)) => done.count("ranges_merged"),
                    Some(RangeChange::Move { .. }) => done.count("ranges_moved"),
                }
            }
            failed => access.trace.event("world", format_args!("{change:?}: {failed:?}")),
        }
    }
}

/// Passes the range of the hot key round the groups while the clients write it; returns how many moves
/// succeeded.
async fn move_hot_key(client: &mut Client, bursts: &Bursts, groups: &[u32], dice: &mut Dice) -> u64 {
    let first = dice.between(0, groups.len() as u64 - 1) as usize;
    let mut moves = 0;
    for &to in groups.iter().cycle().skip(first).take(HOT_MOVES) {
        bursts.put_hot_key(HOT_PUTS);
        tokio::time::sleep(HOT_PAUSE).await;
        let change = RangeChange::Move { key: HOT_KEY, to };
        if !matches!(tokio::time::timeout(TIMEOUT, client.change_ranges(&change)).await, Ok(Ok(_))) {
            break;
        }
        moves += 1;
    }
    moves
}

/// A change that makes sense for `ranges`; none while they are not known.
fn draw(dice: &mut Dice, ranges: &[OwnedRange], groups: &[u32]) -> Option<RangeChange> {
    let last = (ranges.len() as u64).checked_sub(1)?;
    let range = &ranges[dice.between(0, last) as usize];
    let is_same = |pair: &&[OwnedRange]| pair[0].group == pair[1].group;
    Some(match dice.between(0, 9) {
        // Split among the workload's keys, so that reads and deletes span the new boundary.
        0 => {
            RangeChange::Split(Bytes::from([&range.start[..], &[b'0' + dice.between(0, 60) as u8]].concat()))
        }
        1 => RangeChange::Merge(ranges.windows(2).find(is_same)?[1].start.clone()),
        _ => RangeChange::Move { key: range.start.clone(), to: dice.pick(groups) },
    })
}
