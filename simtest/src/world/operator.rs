//! A simulated operator that replaces a member: removes it, adds it again, and starts it with an empty disk.
//!
//! It uses the client API, and retries on other members until each step succeeds. It returns actions on
//! machines to the world as an [`Order`].

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use raft::{Division, Origin};

use super::computer::Computer;
use super::member::peer_url;
use super::network::Host;
use super::process::Process;
use super::sets::{self, Schedule};
use super::trace::Trace;
use super::{Access, World};
use crate::client::{Client, Cluster, MemberRequest};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between retries and polls.
const PAUSE: Duration = Duration::from_millis(200);

/// How long the operator takes to notice a lost disk. It must act before the empty member stops waiting for
/// its peers and serves clients.
const NOTICED_MS: u64 = 4_000;

/// The parameters of one member replacement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replacement {
    pub(super) host: Host,
    /// The delay before the member is removed.
    pub(super) noticed: Duration,
    /// Whether the new member joins as a learner and is promoted later.
    pub(super) as_learner: bool,
    /// The delay between the removal and the addition.
    pub(super) away: Duration,
}

impl Replacement {
    /// A replacement without delays.
    pub(super) fn at_once(host: Host, as_learner: bool) -> Replacement {
        Replacement { host, noticed: Duration::ZERO, as_learner, away: Duration::ZERO }
    }
}

/// A message from the operator to the world.
#[derive(Debug)]
pub(super) enum Order {
    /// The machine is to start with an empty disk, as this member.
    Begin(Box<Origin>),
    /// The new member has started and is a voter.
    Done,
}

/// A replacement under way.
pub(super) struct Operator {
    pub(super) host: Host,
    process: Process,
    orders: Arc<Mutex<Vec<Order>>>,
}

impl Operator {
    /// Begins a replacement in a replica set with the members on `hosts`.
    pub(super) fn start(
        now_ms: u64,
        access: &Access,
        hosts: RangeInclusive<Host>,
        task: Replacement,
    ) -> Operator {
        let orders = Arc::default();
        let replacing = replace(access.clone(), hosts, task, Arc::clone(&orders));
        let process = Process::start(now_ms, replacing);
        Operator { host: task.host, process, orders }
    }

    /// Runs the operator for one tick, and returns its new orders.
    pub(super) fn tick(&self, now_ms: u64) -> Vec<Order> {
        self.process.tick(now_ms);
        std::mem::take(&mut self.orders.lock())
    }
}

impl World {
    /// Starts to replace a member, unless it may hold the last copy of some data.
    pub(super) fn replace(&mut self, at: usize, is_lost: bool, as_learner: bool, away_ms: u64) {
        let has_no_data = |member: &Computer| member.is_copying() || member.is_to_come();
        if !self.plan.changes_members() || self.operator.is_some() || self.members.iter().any(has_no_data) {
            return;
        }
        if self.members[at].is_dismantled() || self.schedule.as_ref().is_some_and(Schedule::changes_members) {
            return;
        }
        // A member that has the others' consent to discard its store relies on this disk before it starts
        // copying.
        let may_discard = |(other, member): (usize, &Computer)| other != at && member.has_rot();
        if is_lost && self.members.iter().enumerate().any(may_discard) {
            return;
        }
        let task = Replacement {
            host: self.members[at].host,
            noticed: Duration::from_millis(if is_lost { NOTICED_MS } else { 0 }),
            as_learner,
            away: Duration::from_millis(away_ms),
        };
        self.members[at].part();
        if is_lost {
            self.coverage.count("disks_lost");
            // A sole founder must stay down: with an empty disk it would bootstrap a new cluster.
            self.members[at].lose_disk(self.now_ms, self.plan.founders() > 1 || at > 0);
        }
        self.employ(task);
    }

    pub(super) fn employ(&mut self, task: Replacement) {
        let hosts = if self.schedule.is_some() {
            sets::hosts_of(sets::set_of(task.host))
        } else {
            1..=self.members.len()
        };
        self.operator = Some(Operator::start(self.now_ms, &self.access, hosts, task));
        self.replacing.store(true, Ordering::Relaxed);
    }

    /// Runs the operator for a tick and executes its orders. If there is none, starts one for the next
    /// joiner.
    pub(super) fn operate(&mut self) {
        let Some(operator) = &self.operator else {
            // With replica sets, the schedule adds the members of a set together instead.
            if let Some(joiner) =
                self.members.iter().find(|member| member.is_to_come() && self.schedule.is_none())
            {
                self.employ(Replacement::at_once(joiner.host, false));
            }
            return;
        };
        let at = operator.host - 1;
        for order in operator.tick(self.now_ms) {
            self.trace.event("world", format_args!("replacing member {at}: {order:?}"));
            match order {
                Order::Begin(origin) => {
                    // A new member installs its store in the same way as one that fell too far behind.
                    self.coverage.count("installs");
                    self.members[at].begin_anew(self.now_ms, *origin);
                }
                Order::Done => {
                    self.coverage.count("members_replaced");
                    self.coverage
                        .count_if("members_replaced_in_a_later_set", self.members[at].is_in_a_later_set());
                    self.replaced_ms = self.now_ms;
                    self.operator = None;
                    let more = self.members.iter().any(Computer::is_to_come);
                    self.replacing.store(more, Ordering::Relaxed);
                    return;
                }
            }
        }
    }
}

async fn replace(
    access: Access,
    hosts: RangeInclusive<Host>,
    task: Replacement,
    orders: Arc<Mutex<Vec<Order>>>,
) {
    let others = hosts.filter(|host| *host != task.host);
    let other_urls = Vec::from_iter(others.clone().map(peer_url));
    let clients = others.map(|host| access.client(host)).collect();
    let mut cluster = Asking { clients, next: 0, trace: access.trace.clone() };
    let url = peer_url(task.host);
    let is_it = |member: &&raft::request::Member| member.peer_urls.contains(&url);
    tokio::time::sleep(task.noticed).await;
    while let Some(member) = cluster.list().await.members.iter().find(is_it) {
        cluster.ask(&MemberRequest::Remove { id: member.id }).await;
    }
    tokio::time::sleep(task.away).await;
    let (joined, member_id) = loop {
        let found = cluster.list().await;
        if let Some(id) = found.members.iter().find(is_it).map(|member| member.id) {
            break (found, id);
        }
        let add = MemberRequest::Add { peer_url: url.clone(), is_learner: task.as_learner };
        cluster.ask(&add).await;
    };
    let origin = Origin {
        cluster_id: joined.id,
        member_id,
        founds: false,
        members: joined.members,
        division: Division::default(),
    };
    orders.lock().push(Order::Begin(Box::new(origin)));
    loop {
        let found = cluster.list().await;
        let is_other =
            |member: &&raft::request::Member| member.peer_urls.iter().any(|url| other_urls.contains(url));
        let others = Vec::from_iter(found.members.iter().filter(is_other).map(|member| member.id));
        match found.members.iter().find(is_it) {
            Some(member) if member.is_learner => {
                cluster.ask(&MemberRequest::Promote { id: member_id }).await;
            }
            // A member publishes its name once it has started. No other may be removed until it votes in all
            // groups of its set.
            Some(member) if !member.name.is_empty() && cluster.votes(member_id, &others).await => break,
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
    orders.lock().push(Order::Done);
}

/// A client that switches to the next member after each failure.
struct Asking {
    clients: Vec<Client>,
    next: usize,
    trace: Trace,
}

impl Asking {
    /// Sends `request` once. On failure it switches members, pauses, and returns `None`.
    async fn ask(&mut self, request: &MemberRequest) -> Option<Cluster> {
        let client = &mut self.clients[self.next];
        match tokio::time::timeout(TIMEOUT, client.members(request)).await {
            Ok(Ok(answer)) => return Some(answer),
            failed => self.trace.event("world", format_args!("{request:?}: {failed:?}")),
        }
        self.next = (self.next + 1) % self.clients.len();
        tokio::time::sleep(PAUSE).await;
        None
    }

    /// Whether `member` is known to vote in every raft group in which any of the `others` of its set does.
    async fn votes(&mut self, member: u64, others: &[u64]) -> bool {
        let client = &mut self.clients[self.next];
        let asked = tokio::time::timeout(TIMEOUT, client.voters_by_group()).await;
        let mut groups = asked.ok().and_then(Result::ok).unwrap_or_default();
        groups.retain(|voters| voters.is_empty() || others.iter().any(|other| voters.contains(other)));
        !groups.is_empty() && groups.iter().all(|voters| voters.contains(&member))
    }

    /// Lists the members, retrying until that succeeds.
    async fn list(&mut self) -> Cluster {
        loop {
            if let Some(answer) = self.ask(&MemberRequest::List).await {
                return answer;
            }
        }
    }
}
