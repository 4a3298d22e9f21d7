//! Exports metrics of raft groups: committed entries and sent peer messages. Log syncs have no counter here,
//! since etcd's WAL fsync histogram counts them.

use prometheus::core::{Collector, Desc};
use prometheus::proto::{MetricFamily, MetricType};
use raft::{PeerMessages, Store};

use super::family::{Family, counter, described, filled};

const BY_GROUP: [Family<(u32, u64)>; 1] = [(
    "keelson_raft_entries_total",
    MetricType::COUNTER,
    "Entries committed in a raft group's log since the group was created, as far as this member knows.",
    |&(group, entries)| vec![counter([("group", group.to_string())], entries)],
)];

const MESSAGES: [Family<PeerMessages>; 1] = [(
    "keelson_peer_sent_messages_total",
    MetricType::COUNTER,
    "Messages sent to other members: votes, heartbeats and confirmations (control), log entries and snapshot chunks (data), \
     forwarded client requests (request), and responses to all of these (response).",
    |sent| {
        [
            ("control", sent.control),
            ("data", sent.data),
            ("request", sent.requests),
            ("response", sent.responses),
        ]
        .map(|(kind, count)| counter([("kind", kind.to_owned())], count))
        .into()
    },
)];

/// Collects the raft group metrics from the store on every scrape.
#[derive(Clone)]
pub(super) struct GroupCollector {
    store: Store,
    descriptions: Vec<Desc>,
}

impl GroupCollector {
    pub(super) fn new(store: Store) -> Self {
        GroupCollector { store, descriptions: [described(&BY_GROUP), described(&MESSAGES)].concat() }
    }
}

impl Collector for GroupCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut all = filled(&BY_GROUP, &self.store.committed_entries());
        all.extend(filled(&MESSAGES, &[self.store.peer_messages()]));
        all
    }
}
