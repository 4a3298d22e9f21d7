//! `--auto-join`: a member without data finds out from its peers whether to found a cluster or to join one.
//!
//! Only the first member of `--initial-cluster` may found the cluster, and it starts as the only member. All
//! others join it as learners, as does every member that is added or has lost its data later. So there is no
//! second founder to race with, and member IDs are not derived from the flags.
//!
//! READING ORDER
//! 1. `protocol` defines the requests on the peer port.
//! 2. `decision` chooses between founding, joining and waiting, from the peers' responses. It does no I/O,
//!    and `simtest/models/src/founding.rs` checks its rule exhaustively.
//! 3. `start` runs on the joining member, and `admission` on the member that adds it to the cluster.
//! 4. `sets` selects the new member's replica set if `--replication-factor` is set.
//!
//! INVARIANTS
//! * A cluster is founded only if, at one moment, every other listed member was running and had no data.
//! * Each process without data generates a new member ID, so a lost vote or log entry is never attributed to
//!   it.
//! * No client's write is accepted until the cluster has grown to [`AutoJoin::voters_needed`].
//! * Nothing here deletes data.

mod admission;
mod decision;
mod protocol;
mod sets;
mod start;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raft::Origin;
use raft::request::Member;

use crate::config::{Config, Resolver, ids};
use crate::errors::ServeError;

pub(in crate::serve) use admission::Admission;
pub(in crate::serve) use start::{Candidate, promote_self};

/// The settings of `--auto-join`.
#[derive(Debug, Clone)]
pub(crate) struct AutoJoin {
    /// The cluster that the flags describe. Its IDs are derived from the flags, and serve to check that
    /// members are configured alike; they are not the IDs of the running cluster.
    listed: Origin,
    token: String,
    /// Whether `--auto-join-recover` names this member.
    recovers: bool,
    /// `--replication-factor`, if the listed members form several replica sets.
    set_size: Option<usize>,
    /// Whether this process was admitted to a cluster that had formed. Shared by all clones.
    joins_formed: Arc<AtomicBool>,
}

impl AutoJoin {
    /// Builds the settings from `config`; `None` without `--auto-join`.
    ///
    /// # Errors
    /// [`ServeError::Config`] if the other flags do not fit it.
    pub(crate) fn from_config(config: &Config) -> Result<Option<AutoJoin>, ServeError> {
        let rejected = |reason: &str| Err(ServeError::Config(reason.to_owned()));
        let survivor = config.auto_join_recover.as_ref();
        if !config.auto_join {
            return if survivor.is_some() {
                rejected("--auto-join-recover needs --auto-join")
            } else {
                Ok(None)
            };
        }
        if config.discovery.is_some() {
            return rejected(
                "--auto-join takes the members from --initial-cluster; remove the discovery flags",
            );
        }
        let listed = config
            .bootstrap(Resolver::patient())
            .map_err(|error| ServeError::Config(format!("--auto-join: {error}")))?;
        if listed.members.iter().any(|member| member.peer_urls.len() > protocol::URLS_MAX) {
            return rejected(&format!(
                "--auto-join allows at most {} peer URLs for a member",
                protocol::URLS_MAX
            ));
        }
        let count = listed.members.len();
        let set_size = config.replication_factor.map(|factor| factor as usize).filter(|size| count > *size);
        if let Some(size) = set_size.filter(|size| !count.is_multiple_of(*size)) {
            return rejected(&format!(
                "--auto-join: the number of members, {count}, is not a multiple of the replication factor {size}"
            ));
        }
        if let Some(name) = survivor {
            if set_size.is_some() {
                return rejected(
                    "--auto-join-recover is not possible with several replica sets, since no member has all keys; use `keelson recover`, or restore a backup",
                );
            }
            if !listed.members.iter().any(|member| member.name == *name) {
                return rejected(&format!("--auto-join-recover: --initial-cluster has no member {name:?}"));
            }
            if listed.members.len() == 1 {
                return rejected("--auto-join-recover needs the lost members in --initial-cluster too");
            }
        }
        let token = config.initial_cluster_token.clone();
        Ok(Some(AutoJoin {
            listed,
            token,
            recovers: survivor == Some(&config.name),
            set_size,
            joins_formed: Arc::default(),
        }))
    }

    /// Whether `--auto-join-recover` names this member. Returns `true` once at most.
    pub(in crate::serve) fn take_recovery(&mut self) -> bool {
        std::mem::take(&mut self.recovers)
    }

    /// The number of members that the flags list for each replica set.
    fn listed_voters(&self) -> usize {
        self.set_size.unwrap_or(self.listed.members.len())
    }

    /// How many voters this member awaits before it accepts writes. A cluster that has formed may grow while a
    /// listed member is late, so it needs only a quorum that is as large as a majority of them.
    pub(in crate::serve) fn voters_needed(&self) -> usize {
        let listed = self.listed_voters();
        if self.joins_formed.load(Ordering::SeqCst) { listed / 2 * 2 } else { listed }
    }

    fn myself(&self) -> &Member {
        let myself = self.listed.members.iter().find(|member| member.id == self.listed.member_id);
        myself.expect("the flags were checked to list this member")
    }

    fn peers(&self) -> impl Iterator<Item = &Member> {
        self.listed.members.iter().filter(|member| member.id != self.listed.member_id)
    }

    /// The only member that may found an empty cluster: the first by name or, with `--replication-factor`,
    /// the first one listed.
    fn founder(&self) -> &Member {
        &self.listed.members[0]
    }

    /// A hash of the cluster flags. It is equal on members that have the same peer URLs, token, raft groups,
    /// replica sets and founder.
    fn fingerprint(&self) -> u64 {
        let mut parts = vec![self.listed.cluster_id, self.founder().id];
        if let Some(size) = self.set_size {
            let order: Vec<_> = self.listed.members.iter().map(|member| member.id.to_string()).collect();
            parts.push(ids::member_id(&[order.join(",")], &size.to_string()));
        }
        ids::cluster_id(&parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Invocation, load};

    /// Member `name` of a, b and c, with more flags.
    pub(super) fn settings(name: &str, more: &str) -> Result<Option<AutoJoin>, ServeError> {
        let args = format!(
            "--name={name} --initial-advertise-peer-urls=http://{name}:1 \
             --initial-cluster=c=http://c:1,a=http://a:1,b=http://b:1 {more}"
        );
        match load(args.split_whitespace().map(Into::into), std::iter::empty()) {
            Ok(Invocation::Serve(config)) => AutoJoin::from_config(&config),
            _ => panic!("{args} is no configuration"),
        }
    }

    #[test]
    fn flags_that_do_not_fit_are_rejected() {
        for (name, flags, want) in [
            ("a", "--auto-join-recover=a", "needs --auto-join"),
            ("a", "--auto-join --auto-join-recover=d", "has no member \"d\""),
            (
                "a",
                "--auto-join --auto-join-recover=a --initial-cluster=a=http://a:1",
                "needs the lost members",
            ),
            ("d", "--auto-join", "couldn't find local name"),
        ] {
            let error = settings(name, flags).expect_err(flags).to_string();
            assert!(error.contains(want), "{flags}: {error}");
        }
        assert!(settings("a", "").unwrap().is_none());
    }
}
