//! Moves ranges between replica sets all the time, changes the pace, and cancels moves. It also adds, drains
//! and removes the sets that the world names. It acts in whichever member is the home leader. A failed
//! request is dropped, or retried in the next round.

use std::time::Duration;

use raft::request::{Member, OwnedRange, RangeChange};
use raft::sets::{MovePace, SetId, SetsStatus};
use raft::{Division, Origin, Store};

use super::observer::{leads, set_of_group};
use super::{Resize, Sets, Stage, hosts_of};
use crate::world::dice::Dice;
use crate::world::member::peer_url;
use crate::world::network::Host;

/// How long a round may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The polling interval while waiting for a move to end.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// The length of a read-only burst, which lets several moves happen at the same revision.
const READS: u32 = 60;
/// The id of a member that comes with a new set is its host plus this.
const FIRST_ID: u64 = 0x5e70;

pub(super) async fn run(sets: Sets, store: Store, dice: Dice) {
    let mut administrator = Administrator { sets, store, dice };
    loop {
        tokio::time::sleep(Duration::from_millis(administrator.dice.pick(&[20, 100, 300, 1_000]))).await;
        if !leads(&administrator.store) {
            continue;
        }
        if let Ok(Err(error)) = tokio::time::timeout(TIMEOUT, administrator.round()).await {
            administrator.sets.trace.event("world", format_args!("sets: {error}"));
        }
    }
}

struct Administrator {
    sets: Sets,
    store: Store,
    dice: Dice,
}

impl Administrator {
    async fn round(&mut self) -> raft::Result<()> {
        let status = self.store.sets_without_figures().answer;
        let (stage, resize) = {
            let board = self.sets.board();
            (board.stage, board.resize)
        };
        let resized = match resize {
            Some(resize) => self.resize(resize, &status).await,
            None => Ok(()),
        };
        let full_speed = MovePace::default().bytes_per_second;
        let pace = match stage {
            _ if status.sets.len() == 1 => return resized,
            Stage::Running => return self.change(&status).await.and(resized),
            Stage::Paused => (true, full_speed),
            Stage::Finishing => (false, full_speed),
        };
        if (status.pace.paused, status.pace.bytes_per_second) != pace {
            self.store.pace_moves(Some(pace.0), Some(pace.1)).await?;
        }
        resized
    }

    async fn change(&mut self, status: &SetsStatus) -> raft::Result<()> {
        let full_speed = MovePace::default().bytes_per_second;
        if (status.pace.paused || status.pace.bytes_per_second < full_speed) && self.dice.one_in(2) {
            self.store.pace_moves(Some(false), Some(full_speed)).await?;
        }
        match self.dice.between(0, 19) {
            0 => {
                self.store.pace_moves(Some(true), None).await?;
                self.sets.board().coverage.count_if("moves_paused", !status.moves.is_empty());
            }
            1 => self.store.pace_moves(None, Some(self.dice.pick(&[1 << 10, 16 << 10]))).await?,
            2 => {
                self.store.cancel_moves().await?;
                self.sets.board().coverage.count_if("moves_cancelled", !status.moves.is_empty());
            }
            3..8 if status.moves.len() < 2 && !status.pace.paused => self.move_and_back(status).await?,
            _ if status.moves.len() < 3 => drop(self.move_range(status).await?),
            _ => {}
        }
        Ok(())
    }

    /// Queues the move of a random range to another set, preferring one with keys. Returns the range with its
    /// old owner.
    async fn move_range(&mut self, status: &SetsStatus) -> raft::Result<Option<OwnedRange>> {
        let ranges = self.store.all_ranges().await?;
        let tries = [(); 3].map(|()| &ranges[self.dice.draw() as usize % ranges.len()]);
        let range = tries.into_iter().find(|range| range.keys > 0).unwrap_or(tries[0]).clone();
        let from = set_of_group(status, range.group);
        let targets = status.sets.iter().filter(|set| set.id != from && !set.is_draining);
        let groups = Vec::from_iter(targets.flat_map(|set| &set.groups).copied().filter(|group| *group != 0));
        if groups.is_empty() {
            return Ok(None);
        }
        self.store
            .range_change(RangeChange::Move { key: range.start.clone(), to: self.dice.pick(&groups) })
            .await?;
        Ok(Some(range))
    }

    /// Moves a range, and at once back: its source then still has the versions that it released.
    async fn move_and_back(&mut self, status: &SetsStatus) -> raft::Result<()> {
        if self.dice.one_in(3) {
            self.sets.bursts.only_read(READS);
        }
        let Some(range) = self.move_range(status).await? else { return Ok(()) };
        self.until_moved(&range).await;
        let is_away =
            !self.store.ranges()?.iter().any(|now| now.start == range.start && now.group == range.group);
        self.store.range_change(RangeChange::Move { key: range.start.clone(), to: range.group }).await?;
        self.until_moved(&range).await;
        self.sets.board().coverage.count_if("moves_back", is_away);
        Ok(())
    }

    async fn until_moved(&self, range: &OwnedRange) {
        while self.store.sets_without_figures().answer.moves.iter().any(|job| job.start == range.start) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn resize(&mut self, resize: Resize, status: &SetsStatus) -> raft::Result<()> {
        let find = |id: SetId| status.sets.iter().find(|set| set.id == id);
        let next = match resize {
            Resize::Add(id) => match find(id) {
                None => return self.store.add_set(hosts_of(id).map(new_member).collect()).await.map(drop),
                Some(set) if set.groups.is_empty() => {
                    self.sets.board().origins = hosts_of(id).map(|host| (host, self.origin(host))).collect();
                    return Ok(());
                }
                Some(_) => Resize::Added,
            },
            Resize::Drain(id) => match find(id).expect("only the administrator removes sets") {
                set if !set.is_draining => return self.store.drain_set(id, true).await,
                set if set.ranges > 0 || set.history_until.is_some() => return Ok(()),
                _ => Resize::Drained(id),
            },
            Resize::Remove(id) if find(id).is_some() => return self.store.remove_set(id).await,
            Resize::Remove(id) => Resize::Removed(id),
            Resize::Added | Resize::Drained(_) | Resize::Removed(_) => return Ok(()),
        };
        self.sets.board().resize = Some(next);
        Ok(())
    }

    fn origin(&self, host: Host) -> Origin {
        Origin {
            cluster_id: self.store.cluster_id(),
            member_id: new_member(host).id,
            founds: false,
            members: self.store.members(),
            division: Division::default(),
        }
    }
}

fn new_member(host: Host) -> Member {
    Member { id: FIRST_ID + host as u64, peer_urls: vec![peer_url(host)], ..Member::default() }
}
