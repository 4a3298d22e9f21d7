//! Manages the outgoing connections (links) to all other members, each created on first use.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::log::GroupId;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::Lane;
use super::hello::Us;
use super::link::{Keeper, Link};
use crate::types::{Dialer, End, HOME, Spawners, TRANSFERS, WRITES};

/// The links to all other members. The connections close once this struct and every `Link` that it returned
/// are dropped.
pub struct Links {
    pub us: Us,
    pub dialer: Dialer,
    /// Looks up a member's current peer URLs.
    pub urls: Arc<dyn Fn(u64) -> Vec<String> + Send + Sync>,
    /// The inactivity timeout of a connection with pending requests.
    pub silence: Duration,
    /// The random seed for the jitter of the redial backoff.
    pub seed: u64,
    /// The home shard's runtime, which runs the connections unless their group has another shard.
    pub runtime: Handle,
    pub spawners: Spawners,
    pub made: Mutex<Made>,
}

/// The links that have been created, by member, lane and group.
type Made = VecMap<(u64, Lane, GroupId), Link>;

impl Links {
    /// The link to a member on a lane.
    pub fn to(&self, member: u64, lane: Lane) -> Link {
        self.for_group(member, lane, HOME)
    }

    /// The link to a member for one raft group's messages. Its connection runs on that group's shard.
    pub(crate) fn for_group(&self, member: u64, lane: Lane, group: GroupId) -> Link {
        self.among(&mut self.made.lock(), member, lane, group)
    }

    /// The link for the writes that are forwarded to a group's leader. At both ends it runs beside the
    /// group's shard, which thus neither decrypts nor decodes them.
    pub fn for_writes(&self, member: u64, group: GroupId) -> Link {
        self.for_group(member, Lane::Requests, WRITES + group)
    }

    /// The link for the reads of one shard; 0 is the home shard. The shard number is used as the link's group
    /// ID, even if no such group exists, so that the connection runs on that shard at both ends.
    pub fn for_reads(&self, member: u64, shard: u32) -> Link {
        self.for_group(member, Lane::Reads, shard)
    }

    /// The link for store transfers. It is the only one that a member accepts while it rebuilds its store.
    pub fn for_transfer(&self, member: u64) -> Link {
        self.for_group(member, Lane::Data, TRANSFERS)
    }

    /// The link for a copy's request with this `number`. A copy uses three transfer connections in turn, since
    /// Linux by default lets one have about 3 MB in flight: 30 MB/s over a round trip of 100 ms.
    pub fn for_copy(&self, member: u64, number: usize) -> Link {
        self.for_group(member, [Lane::Data, Lane::Requests, Lane::Reads][number % 3], TRANSFERS)
    }

    /// Bytes that have arrived from a member on all connections, including those of incomplete responses.
    pub fn received_bytes(&self, member: u64) -> u64 {
        self.us.traffic.received_from(member)
    }

    /// Closes the transfer connections once their last link is dropped.
    pub fn close_transfers(&self) {
        self.made.lock().retain(|(_, _, group), _| *group != TRANSFERS);
    }

    fn among(&self, made: &mut Made, member: u64, lane: Lane, group: GroupId) -> Link {
        if let Some(link) = made.get(&(member, lane, group)) {
            return link.clone();
        }
        let (link, kept) = Link::new(Keeper {
            us: self.us.clone(),
            to: member,
            lane,
            group,
            control: (lane != Lane::Control && group != TRANSFERS)
                .then(|| self.among(made, member, Lane::Control, HOME).connected()),
            dialer: self.dialer.clone(),
            urls: Arc::clone(&self.urls),
            silence: self.silence,
            seed: self.seed ^ member.rotate_left(lane as u32) ^ u64::from(group),
        });
        let position = match (lane, group) {
            (Lane::Data, HOME) => self.spawners.place_home_entries(),
            _ => self.spawners.place_connection(group, End::Dialing),
        };
        match position {
            Some(position) => self.spawners.at(position).spawn(kept),
            None => drop(self.runtime.spawn(kept.boxed())),
        }
        made.insert((member, lane, group), link.clone());
        link
    }

    /// When the current connection to a member was established, if there is one.
    pub fn connected_since(&self, member: u64) -> Option<Instant> {
        self.to(member, Lane::Control).connected_since()
    }

    /// Closes the connections to all peers but `members`, once their last link is dropped.
    pub fn keep(&self, members: &BTreeSet<u64>) {
        self.made.lock().retain(|(member, ..), _| members.contains(member));
    }

    /// Closes the connections of a retired group once their last link is dropped.
    pub fn close_group(&self, group: GroupId) {
        let closed = [group, WRITES | group];
        self.made.lock().retain(|(_, lane, of), _| !closed.contains(of) || *lane == Lane::Reads);
    }

    /// Closes all connections once their last link is dropped.
    pub fn close(&self) {
        self.made.lock().clear();
    }
}
