//! One attempt to copy a peer's image.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::disk::Disk;
use engine::{Engine, Options};
use parking_lot::Mutex;

use super::plan::{Plan, add_urls, has_reached};
use super::replay::Replay;
use super::target::Target;
use super::{Piece, Want, ends};
use crate::consensus::StoredState;
use crate::local::Versions;
use crate::local::identity::Identity;
use crate::replica::Indexes;
use crate::state::HomeState;
use crate::transport::{Link, kinds};
use crate::types::request::Member;
use crate::types::sets::FIRST_SET;
use crate::types::{Error, Result, codec};

/// Why an attempt came to nothing.
pub(super) enum Failure {
    /// Another one may succeed.
    There(Error),
    /// This member cannot go on.
    Here(Error),
    /// Others are in the cluster than was known here, or at other URLs: these.
    Members(Vec<Member>),
    /// The source is in another replica set, as are all of these.
    OtherSet(Vec<u64>),
    /// The entries that were saved from the old store are lost, for this reason.
    Kept(&'static str),
}

impl From<engine::Error> for Failure {
    fn from(error: engine::Error) -> Self {
        Failure::Here(error.into())
    }
}

/// A member that has what is wanted.
pub(super) struct Source {
    pub(super) member: u64,
    pub(super) link: Link,
}

impl Source {
    pub(super) async fn ask(&self, want: Want) -> std::result::Result<Piece, Failure> {
        let answer = self.link.call(kinds::IMAGE, vec![codec::encode(&want)]).await;
        let answer = answer.map_err(|_| Failure::There(Error::NoLeader))?;
        let answer: Option<Result<Piece>> = codec::decode(&answer);
        answer.unwrap_or(Err(Error::NoLeader)).map_err(Failure::There)
    }
}

/// What contradicts itself.
pub(super) fn malformed(reason: &str) -> Failure {
    Failure::There(Error::Malformed(reason.to_owned()))
}

/// Makes the store; gives its revision. Where the logs will end is told by `reaches` as soon as that is known.
pub(super) async fn copy(
    source: &Source,
    disk: Arc<dyn Disk>,
    options: Options,
    (identity, plan, versions): (&Identity, &Plan, &Versions),
    reaches: &Mutex<Indexes>,
) -> std::result::Result<i64, Failure> {
    let (state, dictionaries) = match source.ask(Want::State).await? {
        Piece::State(state) => (state, Vec::new()),
        Piece::StateWithDictionaries(state, dictionaries) => (state, dictionaries),
        _ => return Err(malformed("response has no state")),
    };
    let mut stored = StoredState::open(Some(&state)).map_err(Failure::There)?;
    let set = stored.home.sets.of_member(identity.origin.member_id);
    stored.home.own_set = set;
    let is_state_alone = set != FIRST_SET && !stored.home.sets_with_groups().contains(&set);
    if is_state_alone {
        stored.home.start_empty();
        stored.others.clear();
    }
    let home = &stored.home;
    if let Some(members) = newer_members(plan, home) {
        return Err(Failure::Members(members));
    }
    // The log is kept for a member from when it was added on.
    let founds_one_set = identity.origin.founds && identity.replication_factor().is_none();
    let knows_us = founds_one_set || home.members.contains_key(&identity.origin.member_id);
    if !knows_us || !plan.accepts(home) {
        // It is behind too.
        return Err(Failure::There(Error::NoLeader));
    }
    let is_foreign = |member: &u64| home.sets.of_member(*member) != set;
    if !is_state_alone && is_foreign(&source.member) {
        return Err(Failure::OtherSet(home.members.keys().copied().filter(is_foreign).collect()));
    }
    versions.advance(&*disk, identity, home.cluster_version).map_err(Failure::Here)?;
    identity.record_set(&*disk, set).map_err(Failure::Here)?;
    *reaches.lock() = ends(home);
    let compacted = home.compacted.max(0);
    let mut target = Target::new(Engine::open(disk, options)?.engine, compacted);
    target.add_dictionaries(&dictionaries)?;
    if compacted > 0 {
        for deleted in [false, true].into_iter().filter(|_| !is_state_alone) {
            let mut after = None;
            loop {
                let rows = match source.ask(Want::Keys { revision: compacted, after, deleted }).await? {
                    Piece::Keys(rows) => rows.into_iter().map(|row| (row, None)).collect(),
                    Piece::CompressedKeys(rows) => rows,
                    _ => return Err(malformed("response has no keys")),
                };
                let Some((last, _)) = rows.last() else { break };
                after = Some(last.key.clone());
                for (row, compression) in rows {
                    target.add(row, compression).await?;
                }
            }
        }
        target.end_keys().await?;
    }
    if let Some(first) = home.history.front() {
        Replay::new(source, &mut target, &first.point, home).run().await?;
    }
    let kept = plan.kept.as_ref().filter(|_| !has_reached(home, &plan.reach));
    target.finish(&stored, &plan.votes, kept).await?;
    Ok(home.revision)
}

/// The members that are known now, if the plan lacks one, or a URL of one. The source may be behind, so only removed
/// members are dropped.
fn newer_members(plan: &Plan, home: &HomeState) -> Option<Vec<Member>> {
    let mut members: BTreeMap<u64, Member> =
        plan.members.iter().map(|member| (member.id, member.clone())).collect();
    let known = members.clone();
    for (id, member) in &home.members {
        add_urls(members.entry(*id).or_insert_with(|| member.clone()), &member.peer_urls);
    }
    members.retain(|id, _| !home.removed.contains_key(id));
    (members != known).then(|| members.into_values().collect())
}
