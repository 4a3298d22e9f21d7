//! A cluster that is loaded with keys, and whose leaders have settled.
//!
//! Each group that owns keys has two ranges: one for the unrelated puts, and an equal part of the loaded keys.
//! The reconciler is paused, so that it changes neither ranges nor leaders.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::task::JoinSet;

use crate::cli::{StallsArgs, Topology};
use crate::client::wire::{self, OwnedRange, frame, path};
use crate::client::{Connection, Failure, Leadership, stream};
use crate::compare::members::Members;
use crate::load::payload::Keys;

/// The prefix of the loaded keys. The keys of the unrelated puts sort before it.
pub(super) const PREFIX: &str = "/k/";
pub(super) const LEASE: i64 = 1;

const KEY_BYTES: usize = 12;
const TXN_KEYS: u64 = 1000;
const QUOTA_MIB: u64 = 64 << 10;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Leaders have settled once they have not changed for this long.
const SETTLE: Duration = Duration::from_secs(2);

pub(super) struct Fixture {
    pub(super) cluster: Members,
    /// The loaded keys.
    pub(super) keys: Keys,
    /// A connection to each member. Operations go to the first.
    members: Vec<Connection>,
    /// Each group that owns keys, with a key of it outside `parts`.
    pub(super) probe_keys: Vec<(u32, Bytes)>,
    /// The ranges of the loaded keys, with their initial groups.
    pub(super) parts: Vec<OwnedRange>,
    /// The highest mod revision of the loaded keys.
    pub(super) revision: i64,
}

impl Fixture {
    /// With a `lease_ttl`, attaches the keys to [`LEASE`], and renews it until it returns. Has no time limit.
    pub(super) async fn start(
        args: &StallsArgs,
        keelson: &Path,
        topology: Topology,
        lease_ttl: Option<Duration>,
    ) -> Result<Fixture, Failure> {
        let (members, owners, flag) = match topology {
            Topology::OneGroup => (3, 1, None),
            Topology::ThreeGroups => (3, 3, Some("--raft-groups=3")),
            Topology::TwoSets => (6, 2, Some("--replication-factor=3")),
        };
        let keys = Keys::new(PREFIX, KEY_BYTES, args.keys)?;
        let probe_keys = Vec::from_iter((0..owners).map(|owner| format!("/a/{owner}")));
        let mut flags = vec![format!("--max-txn-ops={TXN_KEYS}")];
        if let Some(flag) = flag {
            let starts = [&probe_keys[1..], &[PREFIX.to_owned()], &keys.boundaries(owners)].concat();
            flags.extend([flag.to_owned(), format!("--raft-boundaries={}", starts.join(","))]);
        }
        flags.extend_from_slice(&args.keelson_flag);
        let cluster =
            Members::start_keelson(keelson, &args.directory, args.port, members, QUOTA_MIB, &flags).await?;
        let members = cluster.connect().await?;
        let mut fixture =
            Fixture { cluster, keys, members, probe_keys: Vec::new(), parts: Vec::new(), revision: 0 };
        fixture.settle().await?;
        let pause =
            wire::RangePolicySetRequest { policy: r#"{"paused":true}"#.to_owned(), ..Default::default() };
        fixture.call::<()>(path::RANGE_POLICY_SET, &pause).await?;

        let ranges = fixture.ranges().await?;
        fixture.probe_keys =
            ranges.iter().zip(probe_keys).map(|(range, key)| (range.group, key.into())).collect();
        fixture.parts = ranges[ranges.len().saturating_sub(owners)..].to_vec();
        if BTreeSet::from_iter(fixture.parts.iter().map(|part| part.group)).len() != owners {
            return Err(Failure::Transport(format!("the keys do not span {owners} groups: {ranges:?}")));
        }
        fixture.revision = match lease_ttl {
            Some(ttl) => fixture.load_with_lease(ttl).await?,
            None => fixture.load(0).await?,
        };
        Ok(fixture)
    }

    /// Calls a unary method of the first member.
    pub(super) async fn call<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, Failure> {
        self.members[0].clone().call(path, request).await
    }

    pub(super) async fn ranges(&self) -> Result<Vec<OwnedRange>, Failure> {
        Ok(self.call::<wire::RangeListResponse>(path::RANGE_LIST, &()).await?.ranges)
    }

    /// Every group, as reported by the member that knows its highest term.
    pub(super) async fn groups(&self) -> Result<Vec<Leadership>, Failure> {
        let mut newest: Vec<Leadership> = Vec::new();
        for member in &self.members {
            let groups = member.clone().leaderships().await?;
            newest.resize(newest.len().max(groups.len()), Leadership::default());
            for (newest, group) in newest.iter_mut().zip(groups) {
                if group.term > newest.term {
                    *newest = group;
                }
            }
        }
        Ok(newest)
    }

    /// Renews [`LEASE`], and fails if it has expired.
    pub(super) async fn renew(&self) -> Result<(), Failure> {
        let (mut member, request) =
            (self.members[0].clone(), frame(&wire::LeaseKeepAliveRequest { id: LEASE }));
        let response =
            stream::answers(&mut member, path::LEASE_KEEP_ALIVE, request).await?.next_bytes().await?;
        match wire::LeaseKeepAliveResponse::decode(response.unwrap_or_default())?.ttl {
            1.. => Ok(()),
            _ => Err(Failure::Transport("the lease expired before the measurement".to_owned())),
        }
    }

    async fn load_with_lease(&self, ttl: Duration) -> Result<i64, Failure> {
        let grant = wire::LeaseGrantRequest { ttl: ttl.as_secs() as i64, id: LEASE };
        self.call::<()>(path::LEASE_GRANT, &grant).await?;
        let mut loading = std::pin::pin!(self.load(LEASE));
        loop {
            match tokio::time::timeout(RENEWAL_INTERVAL, &mut loading).await {
                Ok(loaded) => return loaded,
                Err(_) => self.renew().await?,
            }
        }
    }

    /// Writes all keys, waits until every member has them, and returns the last revision. No Txn spans groups.
    async fn load(&self, lease: i64) -> Result<i64, Failure> {
        let (mut writers, parts) = (JoinSet::new(), self.parts.len() as u64);
        for part in 0..parts {
            let (member, keys) = (self.members[0].clone(), self.keys.clone());
            writers.spawn_local(async move {
                let put = |index| wire::put_op(keys.key(index), "v".into(), lease);
                let (end, mut revision) = (keys.count * (part + 1) / parts, 0);
                for first in (keys.count * part / parts..end).step_by(TXN_KEYS as usize) {
                    let success = (first..end.min(first + TXN_KEYS)).map(put).collect();
                    let txn = wire::TxnRequest { success, ..Default::default() };
                    let response: wire::TxnOutcome = member.clone().call(path::TXN, &txn).await?;
                    revision = wire::revision_of(&response.header);
                }
                Ok::<_, Failure>(revision)
            });
        }
        let mut revision = 0;
        for written in writers.join_all().await {
            revision = revision.max(written?);
        }
        self.expect_keys(self.keys.count).await?;
        self.settle().await?;
        Ok(revision)
    }

    /// Fails unless every member counts `expected` keys under [`PREFIX`].
    pub(super) async fn expect_keys(&self, expected: u64) -> Result<(), Failure> {
        let request = wire::RangeRequest { count_only: true, ..self.keys.range() };
        for (number, member) in (1..).zip(&self.members) {
            let wire::RangeResponse { count, .. } = member.clone().call(path::RANGE, &request).await?;
            if count as u64 != expected {
                return Err(Failure::Transport(format!("member {number} has {count} keys, not {expected}")));
            }
        }
        Ok(())
    }

    /// Waits until each group keeps a leader of its own. A handover to a preferred leader would otherwise count
    /// as an election.
    async fn settle(&self) -> Result<(), Failure> {
        loop {
            let groups = self.groups().await?;
            let leaders = BTreeSet::from_iter(groups.iter().map(|group| group.leader).filter(|id| *id != 0));
            tokio::time::sleep(SETTLE).await;
            if leaders.len() == groups.len() && self.groups().await? == groups {
                return Ok(());
            }
        }
    }
}
