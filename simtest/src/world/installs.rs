//! Checks that a member which replaces its store keeps its promises: every vote, and every entry that it may
//! have acknowledged.
//!
//! A lost entry shows in the clients' history only if the other copies are lost too, which few worlds bring
//! about. So the two stores are compared directly: the old one when the member has marked it, the new one
//! when the mark is gone. Both are read from a copy of the disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::disk::{Disk, MemoryDisk};
use engine::log::{GroupId, Log};
use engine::{Engine, Options, Remains};
use serde_json::Value;

use super::coverage::Coverage;

/// The marker files of a store that is being replaced.
const REBUILD: &str = "REBUILD";
const JOINING: &str = "JOINING";

/// The store that a member has given up.
pub(super) struct OldStore(Log);

impl OldStore {
    /// The store on `disk`, if it is marked to be replaced and its log can be read.
    pub(super) fn read(disk: &dyn Disk, options: &Options, coverage: &mut Coverage) -> Option<OldStore> {
        let plan = read_json(disk, REBUILD)?;
        let log = open_copy(disk, options)?.log;
        let is_behind = plan["replacement"]["floor"].as_object().is_some_and(|floor| !floor.is_empty());
        coverage.count_if("absent_members_installed", is_behind && log.groups().len() > 1);
        Some(OldStore(log))
    }

    /// Whether the new store on `disk` is complete.
    pub(super) fn is_replaced(disk: &dyn Disk) -> bool {
        disk.open(REBUILD).is_err() && disk.open(JOINING).is_err()
    }

    /// Compares it with the new store on `disk`, which no peer has written to yet.
    ///
    /// # Errors
    /// What the new store lacks.
    pub(super) fn check(
        &self,
        disk: &dyn Disk,
        options: &Options,
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        let Some(Remains { state, log: new }) = open_copy(disk, options) else {
            return Err("the store that a member installed cannot be opened".to_owned());
        };
        let (old, mut keeps_entries) = (&self.0, false);
        // A store that was rebuilt from the whole log has no snapshot.
        coverage.count_if("installs_without_snapshot", state.is_none());
        let images = match state {
            Some(state) => image_indexes(&state),
            None => new.groups().into_iter().chain([0]).map(|group| (group, 0)).collect(),
        };
        for (group, image) in images {
            let (before, after) = (vote_term(old, group), vote_term(&new, group));
            if after < before {
                return Err(format!(
                    "an install took the vote in group {group} from {before:?} to {after:?}"
                ));
            }
            let last = |log: &Log| log.bounds(group).unwrap_or_default().last;
            let (before, after) = (last(old), last(&new));
            // Old entries may be dropped if they follow an entry that conflicts with the committed one.
            if before.1 > after.1 && has(old, group, after) {
                return Err(format!(
                    "an install shortened the log of group {group} from {before:?} to {after:?}"
                ));
            }
            keeps_entries |= after.1 > image;
        }
        coverage.count_if("installs_keeping_entries", keeps_entries);
        Ok(())
    }
}

/// Whether a log has, or has purged, the entry with this term and index.
fn has(log: &Log, group: GroupId, (term, index): (u64, u64)) -> bool {
    index <= log.bounds(group).unwrap_or_default().purged.1
        || log
            .entries(group, index, index + 1, 1)
            .is_ok_and(|it| it.first().is_some_and(|it| it.term == term))
}

pub(super) fn vote_term(log: &Log, group: GroupId) -> Option<u64> {
    let vote: Value = serde_json::from_slice(&log.vote(group)?).expect("a vote is JSON");
    Some(vote["leader_id"]["term"].as_u64().expect("a vote has a term"))
}

/// Raft index up to which a stored state has applied each group.
fn image_indexes(state: &[u8]) -> BTreeMap<GroupId, u64> {
    let state: Value = serde_json::from_slice(state).expect("the state is JSON");
    let index = |place: &Value| place["index"].as_u64().expect("it has an index");
    let others = state["home"]["groups"].as_object().into_iter().flatten();
    let others = others.map(|(id, group)| (id.parse().expect("a group's id"), index(&group["numbered"])));
    others.chain([(0, index(&state["home"]))]).collect()
}

fn open_copy(disk: &dyn Disk, options: &Options) -> Option<Remains> {
    let copy = MemoryDisk::new();
    for name in disk.list().ok()? {
        copy.put_file(&name, read_file(disk, &name)?);
    }
    Engine::salvage(&(Arc::new(copy) as Arc<dyn Disk>), options).ok()
}

/// The JSON on the first line of a file. The checksum that follows it is not verified.
pub(super) fn read_json(disk: &dyn Disk, name: &str) -> Option<Value> {
    serde_json::from_slice(read_file(disk, name)?.split(|byte| *byte == b'\n').next()?).ok()
}

fn read_file(disk: &dyn Disk, name: &str) -> Option<Vec<u8>> {
    let file = disk.open(name).ok()?;
    let mut bytes = vec![0; usize::try_from(file.len().ok()?).ok()?];
    file.read_at(0, &mut bytes).ok()?;
    Some(bytes)
}

#[test]
fn a_store_without_a_snapshot_must_keep_the_log() {
    use engine::log::{Kind, Record};

    let mut options = Options::default();
    (options.log.segment_bytes, options.log.reserve_bytes) = (64 << 10, 64 << 10);
    let store = |entries| {
        let disk = MemoryDisk::new();
        let engine = Engine::open(Arc::new(disk.clone()), options.clone()).unwrap().engine;
        let entry = |index| Record { group: 0, kind: Kind::Entry, term: 1, index, body: "entry".into() };
        engine.log().append((1..=entries).map(entry)).unwrap();
        while engine.log().commit_step().unwrap().is_some() {}
        disk
    };
    let old = OldStore(open_copy(&store(3), &options).unwrap().log);
    let check = |entries| old.check(&store(entries), &options, &mut Coverage::default());
    assert_eq!(check(3), Ok(()));
    assert_eq!(check(2).unwrap_err(), "an install shortened the log of group 0 from (1, 3) to (1, 2)");
}
