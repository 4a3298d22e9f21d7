//! Who moves ranges between raft groups all the time, as people do by hand: splits here, merges there, and now and then a new group.
//!
//! Now and then it has all clients write one key, and passes that key's range from group to group without a pause.
//!
//! It asks the cluster like any client. What is refused or not answered is given up: another change comes soon.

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
use crate::workload::HotKey;

/// How long it waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Groups that it adds at most.
const GROUPS_ADDED_MAX: u32 = 2;

/// Moves of the hot key's range in a row.
const HOT_MOVES: u32 = 8;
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
    let most = groups + GROUPS_ADDED_MAX;
    let mut groups = groups;
    loop {
        tokio::time::sleep(Duration::from_millis(dice.pick(&[20, 100, 500, 1_500]))).await;
        let at = dice.between(0, clients.len() as u64 - 1) as usize;
        let client = &mut clients[at];
        if groups < most && dice.between(0, 9) == 0 {
            match tokio::time::timeout(TIMEOUT, client.add_group()).await {
                Ok(Ok(group)) => {
                    groups = group + 1;
                    done.lock().count("groups_born");
                }
                failed => trace.event("world", format_args!("another group: {failed:?}")),
            }
            continue;
        }
        if dice.one_in(15) {
            let moves = move_hot_key(client, &access.hot_key, groups, &mut dice).await;
            done.lock().count_many("hot_ranges_moved", moves);
            continue;
        }
        let change = draw(&mut dice, &ranges, groups);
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
async fn move_hot_key(client: &mut Client, hot_key: &HotKey, groups: u32, dice: &mut Dice) -> u64 {
    let first = dice.between(0, u64::from(groups) - 1) as u32;
    let mut moves = 0;
    for to in (first..first + HOT_MOVES).map(|to| to % groups) {
        hot_key.set_puts(HOT_PUTS);
        tokio::time::sleep(HOT_PAUSE).await;
        let change = RangeChange::Move { key: HotKey::KEY, to };
        if !matches!(tokio::time::timeout(TIMEOUT, client.change_ranges(&change)).await, Ok(Ok(_))) {
            break;
        }
        moves += 1;
    }
    moves
}

/// A change that makes sense for `ranges`; none while they are not known.
fn draw(dice: &mut Dice, ranges: &[OwnedRange], groups: u32) -> Option<RangeChange> {
    let last = (ranges.len() as u64).checked_sub(1)?;
    let range = &ranges[dice.between(0, last) as usize];
    let is_same = |pair: &&[OwnedRange]| pair[0].group == pair[1].group;
    Some(match dice.between(0, 9) {
        // Between keys that clients use, and so within what one of them deletes or reads.
        0 => {
            RangeChange::Split(Bytes::from([&range.start[..], &[b'0' + dice.between(0, 60) as u8]].concat()))
        }
        1 => RangeChange::Merge(ranges.windows(2).find(is_same)?[1].start.clone()),
        _ => {
            let to = dice.between(0, u64::from(groups) - 1) as u32;
            RangeChange::Move { key: range.start.clone(), to }
        }
    })
}
