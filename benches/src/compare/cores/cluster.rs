//! The running members of one contender: their start, their leaders and their metrics.
//!
//! It keeps no connection open, since that would change which shards a load's connections get.

use std::collections::BTreeSet;

use super::Contender;
use super::sample::Setup;
use super::threads::Threads;
use crate::cli::CoresArgs;
use crate::client::{Connection, Endpoint, Failure, Leadership};
use crate::compare::conditions::Conditions;
use crate::compare::members::{Members, READY_TIMEOUT, endpoint, wait_for};
use crate::compare::runner::{self, Options};
use crate::compare::samples::Side;
use crate::compare::upkeep::{metric_sum, scrape};
use crate::load::affinity::ReservedCores;

const FORCED_SHARDS: &str = "BENCH_KEELSON_SHARDS";
const PORTS: u16 = 24;

/// Dropping it kills the members and removes their data. Their log stays.
pub(super) struct Cluster {
    pub(super) side: Side,
    options: Options,
    members: Members,
    _cores: Option<ReservedCores>,
}

/// The leader of a raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leader {
    /// Its position among the members.
    pub(super) member: usize,
    term: u64,
}

impl Cluster {
    /// Starts it empty, and waits until each group has a different leader and the cluster version is final.
    pub(super) async fn start(
        args: &CoresArgs,
        contender: &Contender,
        setup: Setup,
        boundaries: &str,
    ) -> Result<Cluster, Failure> {
        let (members, groups, cores) = match setup {
            Setup::Cluster { groups } => (3, groups, None),
            Setup::Single => (1, 1, None),
            Setup::Pinned { cores } => (1, 1, Some(ReservedCores::reserve(cores)?)),
        };
        let (side, options) = (contender.side, options(args, contender, members));
        testbed::check_ports_free(args.port..args.port + PORTS).map_err(Failure::usage)?;
        let mut launch = options.launch(side);
        let wrapper = match &cores {
            Some(cores) => [&["env", "-u", FORCED_SHARDS].map(String::from)[..], &cores.wrapper()].concat(),
            None => vec!["env".to_owned(), format!("{FORCED_SHARDS}={}", args.shards)],
        };
        launch.program.splice(..0, wrapper);
        for (member, flags) in &mut launch.members {
            if side == Side::Etcd {
                let (clients, profiles) =
                    (member.client_url(), endpoint(profile_port(&options, member.client_port)));
                flags.extend([
                    "--enable-pprof".to_owned(),
                    format!("--listen-client-urls={clients},{profiles}"),
                ]);
            } else if groups > 1 {
                flags.extend([format!("--raft-groups={groups}"), format!("--raft-boundaries={boundaries}")]);
            }
        }
        runner::remove(&options.data(side))?;
        let members = Members::launch_temporary(launch, options.data(side), READY_TIMEOUT).await?;
        let is_forced = side == Side::Keelson && cores.is_none();
        let cluster = Cluster { side, options, members, _cores: cores };
        if is_forced && Threads::read(cluster.pids()[0])?.shards() != usize::from(args.shards) {
            return Err(Failure::Usage(format!("`{}` ignores {FORCED_SHARDS}", contender.name)));
        }
        if side == Side::Keelson {
            let is_final = async || {
                Ok(cluster.metric("keelson_cluster_version")?
                    == cluster.metric("keelson_max_cluster_version")?)
            };
            wait_for("the cluster version", is_final).await?;
        }
        let are_placed = async || {
            let leaders = cluster.leaders().await?;
            Ok(BTreeSet::from_iter(leaders.iter().map(|leader| leader.member)).len() == usize::from(groups))
        };
        wait_for("a different leader for each group", are_placed).await?;
        Ok(cluster)
    }

    /// An endpoint whose connections go to the members in turn.
    pub(super) fn endpoint(&self) -> Endpoint {
        self.members.all()
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.members.processes().0
    }

    /// Where each member of etcd serves profiles.
    pub(super) fn profile_ports(&self) -> Vec<u16> {
        self.members.ports().map(|port| profile_port(&self.options, port)).collect()
    }

    /// A metric of each member, summed over its labels.
    pub(super) fn metric(&self, name: &str) -> Result<Vec<f64>, Failure> {
        let value = |port| metric_sum(&scrape(self.options.metrics_port(port))?, name);
        let values: Option<_> = self.members.ports().map(value).collect();
        values.ok_or_else(|| Failure::Transport(format!("cannot read {name} of a member")))
    }

    /// The leaders by group; empty while a group has none, or the members disagree.
    pub(super) async fn leaders(&self) -> Result<Vec<Leader>, Failure> {
        let (mut ids, mut views) = (Vec::new(), Vec::new());
        for port in self.members.ports() {
            let mut connection = Connection::open(&self.members.endpoint(port)).await?;
            let status = connection.status().await?;
            ids.push(status.header.map(|header| header.member_id));
            views.push(match self.side {
                Side::Etcd => vec![Leadership { leader: status.leader, term: status.raft_term }],
                Side::Keelson => connection.leaderships().await?,
            });
        }
        views.dedup();
        let [groups] = &views[..] else { return Ok(Vec::new()) };
        let leader = |group: &Leadership| {
            Some(Leader { member: ids.iter().position(|id| *id == Some(group.leader))?, term: group.term })
        };
        Ok(groups.iter().map(leader).collect::<Option<_>>().unwrap_or_default())
    }
}

/// The port that a member's proxy would have.
fn profile_port(options: &Options, port: u16) -> u16 {
    options.metrics_port(port) + 1
}

fn options(args: &CoresArgs, contender: &Contender, members: u8) -> Options {
    Options {
        etcd: contender.program.clone(),
        keelson: contender.program.clone(),
        directory: args.directory.clone(),
        port: args.port,
        members,
        conditions: Conditions { tls: true, ..Conditions::default() },
        ..Options::default()
    }
}
