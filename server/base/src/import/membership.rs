//! Reconstructs etcd's member list from its database and the membership changes in its WAL.

use std::collections::BTreeSet;

use raft::request::Member;
use serde::Deserialize;

use crate::wal::ConfChangeKind;

/// etcd's members, as its log changes them.
pub(super) struct Membership {
    pub(super) members: Vec<Member>,
    /// The voters at the commit index, then after each later change. Any of these sets may have been in force
    /// when etcd stopped.
    pub(super) voter_sets: Vec<BTreeSet<u64>>,
}

/// The JSON `context` of an etcd membership change. A removal has none.
#[derive(Deserialize)]
struct Context {
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(default, rename = "isPromote")]
    is_promotion: bool,
}

impl Membership {
    /// Builds the membership from the database's member records. A learner that is among raft's `voters`
    /// counts as promoted.
    pub(super) fn new(mut members: Vec<Member>, voters: &BTreeSet<u64>) -> Membership {
        for member in &mut members {
            member.is_learner &= !voters.contains(&member.id);
        }
        Membership { voter_sets: vec![voters_of(&members)], members }
    }

    /// Applies the next change. etcd validates a change only when it applies it, so the log also has those
    /// that it rejects.
    ///
    /// # Errors
    /// If `context` is malformed.
    pub(super) fn apply(
        &mut self,
        kind: ConfChangeKind,
        id: u64,
        context: &[u8],
        is_committed: bool,
    ) -> serde_json::Result<()> {
        if kind == ConfChangeKind::Remove {
            self.members.retain(|member| member.id != id);
        } else {
            let Context { name, peer_urls, is_promotion } = serde_json::from_slice(context)?;
            let peer_urls = peer_urls.unwrap_or_default();
            let others = self.members.iter().filter(|member| member.id != id);
            let are_free = others.flat_map(|member| &member.peer_urls).all(|url| !peer_urls.contains(url));
            let is_update = kind == ConfChangeKind::Update;
            match self.members.iter_mut().find(|member| member.id == id) {
                Some(member) if is_promotion => member.is_learner = false,
                Some(member) if is_update && are_free => member.peer_urls = peer_urls,
                None if !is_promotion && !is_update && are_free => {
                    let is_learner = kind == ConfChangeKind::AddLearner;
                    self.members.push(Member { id, name, peer_urls, is_learner, client_urls: Vec::new() });
                }
                _ => {}
            }
        }
        if is_committed {
            self.voter_sets.clear();
        }
        self.voter_sets.push(voters_of(&self.members));
        self.voter_sets.dedup();
        Ok(())
    }
}

fn voters_of(members: &[Member]) -> BTreeSet<u64> {
    members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ConfChangeKind::{AddLearner, AddVoter, Remove, Update};

    #[test]
    fn changes_apply_as_in_etcd() {
        let (free, taken) = (r#"{"peerURLs":["x"]}"#, r#"{"peerURLs":["1"]}"#);
        let promotion = r#"{"peerURLs":null,"isPromote":true}"#;
        for (kind, id, context, is_committed, want) in [
            (AddVoter, 4, free, true, "123x [{1, 2, 4}]"),
            (AddVoter, 4, free, false, "123x [{1, 2}, {1, 2, 4}]"),
            (AddVoter, 4, taken, true, "123 [{1, 2}]"),
            (AddVoter, 3, free, true, "123 [{1, 2}]"),
            (AddVoter, 3, promotion, true, "123 [{1, 2, 3}]"),
            (AddVoter, 4, promotion, true, "123 [{1, 2}]"),
            (AddLearner, 4, free, false, "123x [{1, 2}]"),
            (Update, 2, free, true, "1x3 [{1, 2}]"),
            (Update, 2, taken, true, "123 [{1, 2}]"),
            (Update, 4, free, true, "123 [{1, 2}]"),
            (Remove, 2, "", false, "13 [{1, 2}, {1}]"),
        ] {
            let member = |id: u64| Member {
                id,
                peer_urls: vec![id.to_string()],
                is_learner: id > 1,
                ..Member::default()
            };
            let mut membership = Membership::new([1, 2, 3].map(member).into(), &[1, 2].into());
            membership.apply(kind, id, context.as_bytes(), is_committed).unwrap();
            let urls: String = membership.members.iter().map(|member| member.peer_urls.concat()).collect();
            assert_eq!(format!("{urls} {:?}", membership.voter_sets), want, "{kind:?} {id} {context}");
        }
    }
}
