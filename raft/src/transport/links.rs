//! The links to all other members, made when they are first needed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::Lane;
use super::hello::Us;
use super::link::{Keeper, Link};
use crate::types::Dialer;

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
    /// Where connections are kept.
    pub(crate) runtime: Handle,
    pub(crate) made: Mutex<BTreeMap<(u64, Lane), Link>>,
}

impl Links {
    /// The link to a member on a lane.
    pub(crate) fn to(&self, member: u64, lane: Lane) -> Link {
        self.among(&mut self.made.lock(), member, lane)
    }

    fn among(&self, made: &mut BTreeMap<(u64, Lane), Link>, member: u64, lane: Lane) -> Link {
        if let Some(link) = made.get(&(member, lane)) {
            return link.clone();
        }
        let (link, kept) = Link::new(Keeper {
            us: self.us.clone(),
            to: member,
            lane,
            control: (lane != Lane::Control).then(|| self.among(made, member, Lane::Control).connected()),
            dialer: self.dialer.clone(),
            urls: Arc::clone(&self.urls),
            silence: self.silence,
            seed: self.seed ^ member.rotate_left(lane as u32),
        });
        self.runtime.spawn(kept);
        made.insert((member, lane), link.clone());
        link
    }

    /// Since when this member is connected to another one, if it is.
    pub(crate) fn connected_since(&self, member: u64) -> Option<Instant> {
        self.to(member, Lane::Control).connected_since()
    }

    /// Ends the connections to all but `members` once nobody uses their links any more.
    pub(crate) fn keep(&self, members: &BTreeSet<u64>) {
        self.made.lock().retain(|(member, _), _| members.contains(member));
    }

    /// Ends all connections once nobody uses their links any more.
    pub(crate) fn close(&self) {
        self.made.lock().clear();
    }
}
