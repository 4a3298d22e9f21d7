//! Decides which connections are admitted and which are closed, to stay within the file descriptor limit. It
//! does no I/O and reads no clock.
//!
//! | part of the limit | use |
//! | --- | --- |
//! | files | every descriptor that is not an accepted connection |
//! | headroom | kept free for the files that are opened before descriptors are next counted |
//! | peers | peer connections, which have no cap and are closed last |
//! | three reserves | for clients, metrics and unidentified peers, so a flood on one port blocks no other |
//! | the rest | shared; a new client evicts a metrics or unidentified peer connection |
//!
//! The peer and metrics ports never stop accepting, because a peer or a health probe would otherwise wait in
//! the listen queue behind a flood.
//!
//! INVARIANT: a client is closed only once files and peers have taken half of the headroom.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::process::Usage;

/// Number of file descriptors that client connections may never use, as in etcd. Capped at half of the
/// process's limit.
const NOT_FOR_CLIENTS: usize = 150;
/// Maximum number of connections of each class in [`DISPLACEABLE`]. It bounds the work of choosing one to
/// close.
const DISPLACEABLE_MAX: usize = 1024;
const DISPLACEABLE: [Class; 2] = [Class::Unidentified, Class::Metrics];

/// The purpose of a connection. Earlier variants are closed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A connection to a peer port whose peer handshake has not succeeded yet.
    Unidentified,
    Metrics,
    /// A connection to a client, HTTP or status port.
    Client,
    Peer,
}

/// A connection's progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Silent,
    SentBytes,
    /// The client has sent a request. With TLS, its certificate was accepted too.
    SentRequest,
}

/// A connection that reports its `Stage`, by which the ledger chooses connections to evict.
pub(super) trait Staged {
    fn stage(&self) -> Stage;
}

pub(super) struct Entry<C> {
    /// The remote IP address; `None` on a Unix socket.
    pub(super) host: Option<IpAddr>,
    pub(super) connection: C,
}

pub(super) enum Verdict<C> {
    /// The connection is admitted. The caller must close `displaced`.
    Admitted {
        id: u64,
        displaced: Option<C>,
    },
    Wait,
}

pub(super) struct Ledger<C> {
    pub(super) limit: usize,
    /// Number of open descriptors that are not accepted connections, as last measured.
    pub(super) files: usize,
    pub(super) has_store: bool,
    /// The open connections, by class and id. A later connection has a higher id.
    open: [BTreeMap<u64, Entry<C>>; 4],
    last_id: u64,
}

impl<C: Staged> Ledger<C> {
    pub(super) fn new(usage: Usage) -> Self {
        let mut ledger =
            Ledger { limit: 0, files: 0, has_store: false, open: Default::default(), last_id: 0 };
        ledger.update(usage);
        ledger
    }

    pub(super) fn admit(&mut self, class: Class, entry: Entry<C>) -> Verdict<C> {
        let count = self.count(class);
        let is_at_max = count >= self.count_max(class);
        let mut displaced = None;
        if is_at_max || count >= self.reserve() && self.committed() + self.headroom() >= self.limit {
            let largest = DISPLACEABLE.into_iter().max_by_key(|class| self.count(*class));
            let from =
                largest.filter(|class| !is_at_max && self.count(*class) > self.reserve()).unwrap_or(class);
            if from == Class::Client {
                return Verdict::Wait;
            }
            displaced = self.displace(from);
        }
        self.last_id += 1;
        self.open[class as usize].insert(self.last_id, entry);
        Verdict::Admitted { id: self.last_id, displaced }
    }

    /// Moves connection `id` to the class `Peer`. Returns the connections that must be closed to stay within
    /// the limit.
    pub(super) fn promote(&mut self, id: u64) -> Vec<C> {
        if let Some(entry) = self.remove(id) {
            self.open[Class::Peer as usize].insert(id, entry);
        }
        self.shed()
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Entry<C>> {
        self.open.iter_mut().find_map(|open| open.remove(&id))
    }

    /// Records a new measurement of the descriptor limit and usage. Returns the connections that must be
    /// closed to stay within the limit.
    pub(super) fn update(&mut self, Usage { limit, open }: Usage) -> Vec<C> {
        self.limit = limit;
        self.files = open.map_or(limit / 2, |open| open.saturating_sub(self.counts().iter().sum()));
        self.shed()
    }

    /// The interval at which the open descriptors are counted. Assumes that storage opens less than one file
    /// per millisecond.
    pub(super) fn count_interval(&self) -> Duration {
        Duration::from_millis(self.limit.saturating_sub(self.committed()).clamp(20, 60_000) as u64)
    }

    /// The number of open connections in each class.
    pub(super) fn counts(&self) -> [usize; 4] {
        self.open.each_ref().map(BTreeMap::len)
    }

    fn count(&self, class: Class) -> usize {
        self.open[class as usize].len()
    }

    fn count_max(&self, class: Class) -> usize {
        match class {
            _ if !self.has_store => self.reserve(),
            Class::Client => self.limit.saturating_sub(NOT_FOR_CLIENTS).max(self.limit / 2),
            _ => DISPLACEABLE_MAX,
        }
    }

    fn headroom(&self) -> usize {
        (self.limit / 8).clamp(16, 1024)
    }

    /// The number of descriptors reserved for each class other than peers. It shrinks when storage nears the
    /// limit, but never to 0, so that an operator can always connect.
    fn reserve(&self) -> usize {
        (self.limit / 32).clamp(8, 256).min(self.limit.saturating_sub(self.files) / 8).max(1)
    }

    /// The number of descriptors that are open or reserved.
    fn committed(&self) -> usize {
        let [others @ .., peers] = self.counts();
        self.files + peers + others.into_iter().map(|count| count.max(self.reserve())).sum::<usize>()
    }

    fn shed(&mut self) -> Vec<C> {
        let mut closed = Vec::new();
        let headroom = self.headroom();
        for (class, free) in [
            (Class::Unidentified, headroom),
            (Class::Metrics, headroom),
            (Class::Client, headroom / 2),
            (Class::Peer, headroom / 4),
        ] {
            let missing = (self.committed() + free).saturating_sub(self.limit);
            let excess = missing.min(self.count(class).saturating_sub(self.reserve()));
            if excess == 0 {
                continue;
            }
            let hosts = self.hosts(class);
            let rank = |(id, entry): (&u64, &Entry<C>)| {
                (entry.connection.stage(), Reverse(hosts[&entry.host]), Reverse(*id))
            };
            let mut ranked: Vec<_> = self.open[class as usize].iter().map(rank).collect();
            ranked.sort_unstable();
            closed.extend(ranked[..excess].iter().filter_map(|(.., id)| Some(self.remove(id.0)?.connection)));
        }
        closed
    }

    /// Evicts a connection of `class` from the host with the most connections, choosing the one at the
    /// earliest `Stage`. The newer half of that host's connections is spared, since they have had no time to
    /// advance.
    fn displace(&mut self, class: Class) -> Option<C> {
        let hosts = self.hosts(class);
        let most = *hosts.values().max()?;
        let candidates: Vec<_> =
            self.open[class as usize].iter().filter(|(_, entry)| hosts[&entry.host] == most).collect();
        let older = &candidates[..candidates.len().div_ceil(2)];
        let id = *older.iter().min_by_key(|(_, entry)| entry.connection.stage())?.0;
        Some(self.remove(id)?.connection)
    }

    /// The number of connections of `class` from each host.
    fn hosts(&self, class: Class) -> BTreeMap<Option<IpAddr>, usize> {
        let mut hosts = BTreeMap::new();
        for entry in self.open[class as usize].values() {
            *hosts.entry(entry.host).or_default() += 1;
        }
        hosts
    }
}
