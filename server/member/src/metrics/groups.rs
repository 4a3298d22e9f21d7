//! Exports metrics of raft groups: committed entries and sent peer messages. Log syncs have no counter here,
//! since etcd's WAL fsync histogram counts them.

use prometheus::proto::MetricType;
use raft::{PeerMessages, Store};

use super::family::{Family, OnScrape, counter, described, filled};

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
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new([described(&BY_GROUP), described(&MESSAGES)].concat(), move || {
        [filled(&BY_GROUP, &store.committed_entries()), filled(&MESSAGES, &[store.peer_messages()])].concat()
    })
}
