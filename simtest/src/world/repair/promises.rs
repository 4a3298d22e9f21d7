//! Checks a rebuilt store against the votes and entries that its member had before the corruption.
//!
//! `installs` reads the old store when it is marked, which is too late for a corrupt one.

use std::collections::BTreeMap;

use engine::log::GroupId;
use engine::{Engine, Options};

use super::files;
use crate::world::computer::Computer;
use crate::world::coverage::Coverage;
use crate::world::installs::vote_term;

pub(super) struct Promises {
    options: Options,
    /// The minimum vote term and last log entry that each member must keep, by group.
    floors: BTreeMap<usize, BTreeMap<GroupId, Promise>>,
    /// The members whose stores are marked to be replaced, and whether each has discarded its store.
    marked: BTreeMap<usize, bool>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Promise {
    term: u64,
    /// The term and index of the last entry.
    reach: (u64, u64),
}

impl Promises {
    pub(super) fn new(options: Options) -> Promises {
        Promises { options, floors: BTreeMap::new(), marked: BTreeMap::new() }
    }

    /// Reads the intact stores of one replica set. Entries beyond the reach of its majority may be dropped.
    pub(super) fn record(&mut self, set: &[Computer]) -> Result<(), String> {
        let stores = set.iter().map(|member| self.read(member)).collect::<Result<Vec<_>, _>>()?;
        for (member, mut floors) in set.iter().zip(stores.clone()) {
            for (group, floor) in &mut floors {
                let mut reaches =
                    Vec::from_iter(stores.iter().map(|store| store.get(group).map(|it| it.reach)));
                reaches.sort_unstable();
                floor.reach = floor.reach.min(reaches[(set.len() - 1) / 2].unwrap_or_default());
            }
            self.floors.insert(member.host - 1, floors);
        }
        Ok(())
    }

    /// Stops checking a member that is being replaced, since its successor need not keep its data.
    pub(super) fn release(&mut self, member: usize) {
        self.floors.remove(&member);
        self.marked.remove(&member);
    }

    /// Checks each store whose rebuild has just finished. Must run at every tick, to see the new store before
    /// a leader writes to it.
    pub(super) fn check(&mut self, members: &[Computer], coverage: &mut Coverage) -> Result<(), String> {
        for (at, floors) in &self.floors {
            let disk = members[*at].disk.contents();
            if files::is_marked(&*disk) {
                *self.marked.entry(*at).or_default() |= files::is_discarded(&*disk);
            } else if let Some(has_discarded) = self.marked.remove(at) {
                coverage.count_if("stores_discarded", has_discarded);
                coverage.count("rebuilds_checked");
                let store = self.read(&members[*at])?;
                for (group, old) in floors {
                    let new = store.get(group).copied().unwrap_or_default();
                    if new.term < old.term || new.reach < old.reach {
                        return Err(format!(
                            "a rebuild took member {at} in group {group} from {old:?} to {new:?}"
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    fn read(&self, member: &Computer) -> Result<BTreeMap<GroupId, Promise>, String> {
        let store = Engine::salvage(&files::snapshot(&*member.disk.contents()), &self.options);
        let log = store
            .map_err(|error| format!("the log of member {} does not open: {error}", member.host - 1))?
            .log;
        let promise = |group| {
            let reach = log.bounds(group).unwrap_or_default().last;
            (group, Promise { term: vote_term(&log, group).unwrap_or(0), reach })
        };
        Ok(log.groups().into_iter().map(promise).collect())
    }
}
