//! Manages the outgoing connections (links) to all other members, each created on first use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine::log::GroupId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::Lane;
use super::hello::Us;
use super::link::{Keeper, Link};
use crate::types::{Dialer, HOME, Spawners, TRANSFERS};

/// See the module's text. Their connections end with it, and with the links taken from it.
pub(crate) struct Links {
    pub(crate) us: Us,
    pub(crate) dialer: Dialer,
    /// Where a member is reached, as is known now.
    pub(crate) urls: Arc<dyn Fn(u64) -> Vec<String> + Send + Sync>,
    /// Silence after which a connection with waiting requests is given up.
    pub(crate) silence: Duration,
    /// Seed of the pauses between attempts to connect.
    pub(crate) seed: u64,
    /// That of the home shard, which keeps the connections unless their group has another shard.
    pub(crate) runtime: Handle,
    pub(crate) spawners: Spawners,
    pub(crate) made: Mutex<Made>,
}

/// By member, lane and group.
type Made = BTreeMap<(u64, Lane, GroupId), Link>;

impl Links {
    /// The link to a member on a lane.
    pub(crate) fn to(&self, member: u64, lane: Lane) -> Link {
        self.for_group(member, lane, HOME)
    }

    /// The same for the messages of one raft group. Its connection runs on that group's shard.
    pub(crate) fn for_group(&self, member: u64, lane: Lane, group: GroupId) -> Link {
        self.among(&mut self.made.lock(), member, lane, group)
    }

    /// The link for parts of stores. It is the only one that a member accepts while it rebuilds its own.
    pub(crate) fn for_transfer(&self, member: u64) -> Link {
        self.for_group(member, Lane::Data, TRANSFERS)
    }

    /// Closes those links once they are dropped.
    pub(crate) fn close_transfers(&self) {
        self.close_group(TRANSFERS);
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
        match self.spawners.of(group) {
            Some(spawner) => spawner.spawn(kept),
            None => drop(self.runtime.spawn(kept)),
        }
        made.insert((member, lane, group), link.clone());
        link
    }

    /// Since when this member is connected to another one, if it is.
    pub(crate) fn connected_since(&self, member: u64) -> Option<Instant> {
        self.to(member, Lane::Control).connected_since()
    }

    /// Ends the connections to all but `members` once nobody uses their links any more.
    pub(crate) fn keep(&self, members: &BTreeSet<u64>) {
        self.made.lock().retain(|(member, ..), _| members.contains(member));
    }

    /// Closes the connections of a retired group once their last link is dropped.
    pub(crate) fn close_group(&self, group: GroupId) {
        self.made.lock().retain(|(.., of), _| *of != group);
    }

    /// Ends all connections once nobody uses their links any more.
    pub(crate) fn close(&self) {
        self.made.lock().clear();
    }
}
