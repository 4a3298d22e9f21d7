//! Several members in one runtime.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine::Options;
use engine::disk::MemoryDisk;
use raft::request::{Member, MemberChange};
use raft::{
    Build, Dialer, Division, FormatVersion, Identity, MemberRules, Origin, Spawner, Store, StoreConfig,
};

use super::cold_disk::ColdDisk;
use super::network::Network;
use super::{Server, bytes, config, poll, small, wait_while};

/// A member that has not started.
pub(crate) fn member(id: u64) -> Member {
    Member { id, peer_urls: vec![format!("http://m{id}")], ..Member::default() }
}

/// The position of a member in the lists of a [`Cluster`]. The upper half of an ID marks a standby.
pub(crate) fn slot(id: u64) -> usize {
    usize::try_from((id - 1) & u64::from(u32::MAX)).expect("small")
}

/// `identity`, as a release writes it whose oldest format version is `format`.
pub(crate) fn with_format(identity: &Identity, format: u32) -> Identity {
    let mut fields = serde_json::to_value(identity).expect("plain data");
    fields["format"] = format.into();
    serde_json::from_value(fields).expect("an identity")
}

/// Members 1 to N, each with its disk.
pub(crate) struct Cluster {
    pub(crate) network: Network,
    pub(crate) disks: Vec<MemoryDisk>,
    /// The members that use their disk without a page cache, from their next start on.
    pub(crate) cold: BTreeMap<u64, ColdDisk>,
    pub(crate) servers: Vec<Option<Server>>,
    /// How each member founded or joined the cluster.
    origins: Vec<Origin>,
    /// Backend quotas by member, applied at its next start. Unlisted members have none.
    pub(crate) quotas: BTreeMap<u64, i64>,
    /// The highest cluster version that each member allows, applied at its next start. Unlisted members allow
    /// the newest.
    pub(crate) max_versions: BTreeMap<u64, FormatVersion>,
    /// The lowest cluster version at which the members run, unless their maximum is lower.
    pub(crate) min_version: FormatVersion,
    /// Election timeouts by member, applied at its next start. Unlisted members have the default.
    pub(crate) election_ms: BTreeMap<u64, u64>,
    /// Bytes of log retained for absent members. Applies from a member's next start.
    pub(crate) kept_log_bytes: u64,
    /// The interval at which members compare their data. Applies from a member's next start.
    pub(crate) compare_ms: u64,
    /// The interval of periodic progress notifications. Applies from a member's next start.
    pub(crate) progress_interval_ms: u64,
    pub(crate) narrow_changes_max: usize,
    /// The safety checks for membership changes.
    pub(crate) rules: MemberRules,
    /// Whether members start as with `--force-new-cluster`.
    pub(crate) forces_new_cluster: bool,
    /// Engine options. They apply from a member's next start.
    pub(crate) options: Options,
    /// The shards for the groups other than home, from the next opening on. All members share them.
    pub(crate) spawners: Vec<Spawner>,
    /// The founders' replication factor.
    pub(crate) replication_factor: Option<u32>,
    /// Compression options. They apply from a member's next start.
    pub(crate) compression: engine::CompressionOptions,
    /// Each member's store id, which changes when the member is wiped.
    stores: Vec<u64>,
    starts: u64,
}

impl Cluster {
    /// Starts all members, and waits until each serves.
    pub(crate) async fn start(members: u64) -> Cluster {
        Cluster::new(members).started().await
    }

    /// Starts all members with these rules, and waits until each serves.
    pub(crate) async fn start_with(members: u64, rules: MemberRules) -> Cluster {
        Cluster { rules, ..Cluster::new(members) }.started().await
    }

    /// Opens all members, and waits until each serves.
    pub(crate) async fn started(mut self) -> Cluster {
        self.serve_all(1..self.next_id()).await;
        self
    }

    /// Creates a cluster without starting its members.
    pub(crate) fn new(members: u64) -> Cluster {
        Cluster::divided(members, &Division::default())
    }

    /// Like `new`, with several raft groups.
    pub(crate) fn divided(members: u64, division: &Division) -> Cluster {
        let origin = |id| Origin {
            division: division.clone(),
            cluster_id: 9,
            member_id: id,
            founds: true,
            members: (1..=members).map(|id| Member { name: format!("m{id}"), ..member(id) }).collect(),
        };
        Cluster {
            network: Network::default(),
            disks: (0..members).map(|_| MemoryDisk::new()).collect(),
            cold: BTreeMap::new(),
            servers: (0..members).map(|_| None).collect(),
            origins: (1..=members).map(origin).collect(),
            quotas: BTreeMap::new(),
            max_versions: BTreeMap::new(),
            min_version: FormatVersion::OLDEST,
            election_ms: BTreeMap::new(),
            kept_log_bytes: 1 << 30,
            compare_ms: 0,
            progress_interval_ms: config().progress_interval_ms,
            narrow_changes_max: config().narrow_changes_max,
            rules: MemberRules::default(),
            forces_new_cluster: false,
            options: small(),
            spawners: Vec::new(),
            replication_factor: None,
            compression: Default::default(),
            stores: (1..=members).collect(),
            starts: 0,
        }
    }

    /// Opens a member on its disk, without waiting for the others.
    pub(crate) async fn open(&mut self, id: u64) {
        self.starts += 1;
        let at = slot(id);
        let member = Member { name: format!("m{id}"), ..member(id) };
        let election_ms = self.election_ms.get(&id).copied().unwrap_or(config().election_ms);
        let config = StoreConfig {
            identity: self.identity(id),
            member: Member { client_urls: vec![format!("http://c{id}")], ..member.clone() },
            dialer: self.dialer(id),
            compression: self.compression.clone(),
            member_rules: self.rules,
            forces_new_cluster: self.forces_new_cluster,
            kept_log_bytes: self.kept_log_bytes,
            compare_ms: self.compare_ms,
            progress_interval_ms: self.progress_interval_ms,
            narrow_changes_max: self.narrow_changes_max,
            election_ms,
            heartbeat_ms: config().heartbeat_ms.min(election_ms / 5),
            seed: self.starts,
            quota_bytes: self.quotas.get(&id).copied().unwrap_or(0),
            ..config()
        };
        let (options, spawners) = (self.options.clone(), self.spawners.clone());
        let server = match self.cold.get(&id) {
            Some(cold) => Server::begin_on(cold, options, config, spawners).await,
            None => Server::begin_on(&self.disks[at], options, config, spawners).await,
        };
        self.network.listen(member.peer_urls[0].clone(), id, server.store.clone());
        self.servers[at] = Some(server);
    }

    pub(crate) async fn open_all(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            Box::pin(self.open(id)).await;
        }
    }

    /// Opens a member, and waits until it serves.
    pub(crate) async fn serve(&mut self, id: u64) {
        self.serve_all([id]).await;
    }

    /// Opens these members, and then waits until each serves.
    pub(crate) async fn serve_all(&mut self, ids: impl IntoIterator<Item = u64> + Clone) {
        self.open_all(ids.clone()).await;
        for id in ids {
            self.joined(id).await;
        }
    }

    /// Kills a member, opens it again, and waits until it serves.
    pub(crate) async fn restart(&mut self, id: u64) {
        self.kill(id).await;
        self.serve(id).await;
    }

    pub(crate) fn identity(&self, id: u64) -> Identity {
        let at = slot(id);
        let identity = Identity::new(self.origins[at].clone(), self.stores[at]);
        let identity = with_format(&identity, self.build(id).min_version().number());
        match self.replication_factor.filter(|_| identity.origin.founds) {
            Some(factor) => identity.with_replication_factor(factor).expect("it fits the members"),
            None => identity,
        }
    }

    pub(crate) fn dialer(&self, id: u64) -> Dialer {
        self.network.dialer(id).announcing(self.build(id))
    }

    fn build(&self, id: u64) -> Build {
        let max = self.max_versions.get(&id).copied().unwrap_or(FormatVersion::NEWEST);
        Build::default().with_min_version(self.min_version.min(max)).with_max_version(max)
    }

    /// Adds a member without starting it. Returns its id.
    pub(crate) async fn add(&mut self, is_learner: bool) -> raft::Result<u64> {
        let leader = self.leader().await;
        let added = MemberChange::Add(Member { is_learner, ..member(self.next_id()) });
        let members = self.store(leader).member_change(added).await?;
        Ok(self.expect(members))
    }

    /// Adds a standby to a set, without starting it. Returns its id.
    pub(crate) async fn add_standby(&mut self, set: u32) -> raft::Result<u64> {
        let id = member(self.next_id()).into_standby().id;
        let members = self.store(1).member_add_to_set(member(id).into_standby(), set).await?;
        self.expect(members);
        self.origins[slot(id)].member_id = id;
        Ok(id)
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.stores.len() as u64 + 1
    }

    /// Prepares a disk for the next member, which `members` already includes. Returns its id.
    pub(crate) fn expect(&mut self, members: Vec<Member>) -> u64 {
        let id = self.next_id();
        self.origins.push(Origin { member_id: id, founds: false, members, ..self.identity(1).origin });
        self.disks.push(MemoryDisk::new());
        self.servers.push(None);
        self.stores.push(id);
        id
    }

    /// Installs a snapshot on an added member, and starts it.
    pub(crate) async fn join(&mut self, id: u64) {
        self.copy_to(id).await;
        self.open(id).await;
    }

    /// Like `join`, and waits until the member serves.
    pub(crate) async fn join_and_serve(&mut self, id: u64) {
        self.copy_to(id).await;
        self.serve(id).await;
    }

    /// Installs a snapshot from the peers on a member. May be cancelled and called again.
    pub(crate) async fn copy_to(&self, id: u64) {
        self.try_copy_to(id).await.expect("the others give it all");
    }

    pub(crate) async fn try_copy_to(&self, id: u64) -> raft::Result<()> {
        let identity = self.identity(id);
        let disk = Arc::new(self.disk(id).clone());
        raft::Rebuild::open(disk, self.options.clone(), &identity, self.dialer(id), 1000, &[])
            .await?
            .run()
            .await
    }

    /// Waits until a member reports that it is too far behind or corrupt, and stops it. It then needs a
    /// snapshot.
    pub(crate) async fn give_up(&mut self, id: u64) {
        let ended = tokio::time::timeout(Duration::from_secs(60), self.store(id).failed()).await;
        let needs_one = matches!(ended, Ok(raft::Error::Behind { .. } | raft::Error::Damaged));
        assert!(needs_one, "member {id} is told: {ended:?}");
        let store = self.store(id).clone();
        self.kill(id).await;
        store.give_up(self.disk(id)).expect("marked");
    }

    /// Makes a member's data differ from its peers', by a key that no log has.
    pub(crate) fn diverge(&self, id: u64, key: &str) {
        let engine = self.store(id).engine();
        let main = engine.revision();
        let ghost = engine::Write {
            space: engine::Space::Kv,
            key: bytes(key),
            revision: engine::Revision { main, sub: 9 },
            create: main,
            version: 1,
            lease: 0,
            weight: 1,
            value: Some(engine::Value::Inline(bytes("boo"))),
        };
        engine.apply(&[ghost], main);
    }

    /// Waits until each of `voters` sees exactly this set of voters.
    pub(crate) async fn decided_by(&self, voters: &[u64]) {
        let voters: BTreeSet<u64> = voters.iter().copied().collect();
        let seen = async || Vec::from_iter(voters.iter().map(|id| self.store(*id).voters()));
        poll(20, 10, seen, |seen| seen.iter().all(|seen| *seen == voters)).await;
    }

    /// Erases the data of a stopped member.
    pub(crate) fn wipe(&mut self, id: u64) {
        let at = slot(id);
        self.disks[at] = MemoryDisk::new();
        self.stores[at] += 1000;
    }

    /// Waits until a member serves.
    pub(crate) async fn joined(&self, id: u64) {
        let joined = tokio::time::timeout(Duration::from_secs(20), self.store(id).joined()).await;
        joined.expect("it serves in time").expect("it serves");
    }

    /// Kills a member and closes its connections.
    pub(crate) async fn kill(&mut self, id: u64) {
        self.network.close(&format!("http://m{id}"));
        self.network.cut(id, true);
        self.servers[slot(id)].take().expect("it is up").kill().await;
        self.network.cut(id, false);
    }

    pub(crate) async fn kill_all(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.kill(id).await;
        }
    }

    /// Has member `at` transfer a group's leadership to member `to`, and waits until it sees the transfer.
    pub(crate) async fn lead(&self, at: u64, group: u32, to: u64) {
        self.store(at).group_lead(group, to).await.expect("told");
        let leader = || self.store(at).groups().expect("they are known")[group as usize].leader;
        wait_while(Duration::from_millis(20), || leader() != to).await;
    }

    /// The leaders of all groups, as member `at` knows them.
    pub(crate) fn leaders(&self, at: u64) -> Vec<u64> {
        self.store(at).groups().expect("they are known").iter().map(|group| group.leader).collect()
    }

    /// The terms of all groups, as member `at` knows them.
    pub(crate) fn terms(&self, at: u64) -> Vec<u64> {
        self.store(at).groups().expect("they are known").iter().map(|group| group.term).collect()
    }

    /// Members 1 to `N` in a circle, starting with the leader.
    pub(crate) async fn roles<const N: usize>(&self) -> [u64; N] {
        let leader = self.leader().await;
        std::array::from_fn(|rank| (leader - 1 + rank as u64) % N as u64 + 1)
    }

    pub(crate) fn disk(&self, id: u64) -> &MemoryDisk {
        &self.disks[slot(id)]
    }

    pub(crate) fn server(&self, id: u64) -> &Server {
        self.servers[slot(id)].as_ref().expect("it is up")
    }

    pub(crate) fn store(&self, id: u64) -> &Store {
        &self.server(id).store
    }

    /// Waits until a running member considers itself the leader, and returns its id.
    pub(crate) async fn leader(&self) -> u64 {
        let leading = async || {
            let up = self.servers.iter().flatten();
            up.map(|server| server.store.status().leader).find(|leader| {
                *leader > 0
                    && self.servers[slot(*leader)]
                        .as_ref()
                        .is_some_and(|server| server.store.status().leader == *leader)
            })
        };
        poll(20, 10, leading, Option::is_some).await.expect("a leader")
    }
}
