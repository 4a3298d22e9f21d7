//! Who moves ranges between raft groups all the time, as people do by hand: splits here, merges there, and adds and retires groups.
//!
//! Now and then it has all clients write one key, and passes that key's range from group to group without a pause; or attach
//! keys to a lease while it is revoked.
//!
//! It asks the cluster like any client. What is refused or not answered is given up: another change comes soon.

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
use super::trace::Trace;
use crate::client::Client;
use crate::workload::{Bursts, HOT_KEY};

/// How long it waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Groups that run at most, beyond the number that the cluster starts with.
const GROUPS_ADDED_MAX: usize = 2;
/// How long it waits for a retirement. One that takes longer goes on beside its other changes.
const RETIRE_WAIT: Duration = Duration::from_secs(1);

/// Moves of the hot key's range in a row.
const HOT_MOVES: usize = 8;
/// Puts of the hot key around each of them: two for each client.
const HOT_PUTS: u32 = 12;
/// Pause before each of them, in which the new owner takes up writes.
const HOT_PAUSE: Duration = Duration::from_millis(20);

/// See the module's text.
pub(super) struct Mover {
    process: Process,
    done: Arc<Mutex<Coverage>>,
}

impl Mover {
    /// Begins in a cluster with members on hosts 1 to `members`, and so many groups.
    pub(super) fn start(access: &Access, members: usize, groups: u32, dice: Dice, trace: Trace) -> Mover {
        let done = Arc::default();
        let changing = change(access.clone(), members, groups, dice, Arc::clone(&done), trace);
        let process = Process::start(0, changing);
        Mover { process, done }
    }

    pub(super) fn tick(&self, now_ms: u64) {
        self.process.tick(now_ms);
    }

    /// What was changed since this was asked last.
    pub(super) fn done(&self) -> Coverage {
        std::mem::take(&mut self.done.lock())
    }
}

async fn change(
    access: Access,
    members: usize,
    groups: u32,
    mut dice: Dice,
    done: Arc<Mutex<Coverage>>,
    trace: Trace,
) {
    let mut clients: Vec<Client> = (1..=members).map(|host| access.client(host)).collect();
    let mut ranges: Vec<OwnedRange> = Vec::new();
    let most = groups as usize + GROUPS_ADDED_MAX;
    let mut groups: Vec<u32> = (0..groups).collect();
    // Those that it has asked to retire, and has not seen gone yet.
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
            trace.event("world", format_args!("retire group {group}: {outcome:?}"));
            continue;
        }
        if groups.len() < most && dice.one_in(if groups.len() == 1 { 3 } else { 10 }) {
            match tokio::time::timeout(TIMEOUT, client.add_group()).await {
                Ok(Ok(_)) => done.lock().count("groups_born"),
                failed => trace.event("world", format_args!("another group: {failed:?}")),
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
            failed => trace.event("world", format_args!("{change:?}: {failed:?}")),
        }
    }
}

/// Passes the range of the hot key round the groups while the clients write it; returns how many moves succeeded.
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
        // Between keys that clients use, and so within what one of them deletes or reads.
        0 => {
            RangeChange::Split(Bytes::from([&range.start[..], &[b'0' + dice.between(0, 60) as u8]].concat()))
        }
        1 => RangeChange::Merge(ranges.windows(2).find(is_same)?[1].start.clone()),
        _ => RangeChange::Move { key: range.start.clone(), to: dice.pick(groups) },
    })
}
