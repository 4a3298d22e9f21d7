//! Serializable transactions that read more keys than one request can compare. They need Keelson's condition
//! on a whole range.

use client::{Client, Error, Isolation, KeyRange, Transaction};

use crate::client_failover::{Fault, proxy};
use crate::common::scrape::Scrape;
use crate::common::{served, soon, topology};
use crate::transaction_api::{change, conflicts, fill};
use crate::transactions::{at_every_url_with, empty, everywhere};

/// Key `number` of `count`, which span all raft groups.
fn key(number: usize, count: usize) -> String {
    format!("{}{number:06}", ["a", "b", "c"][number * 3 / count])
}

/// Reads all keys before `d`, and puts `writes` keys after them.
async fn summarize(client: &Client, writes: usize) -> Transaction {
    let mut transaction = client.begin(Isolation::Serializable);
    let count = transaction.range(.."d").keys().await.expect("read").len();
    (0..writes).for_each(|number| transaction.put(format!("sum{number}"), count.to_string()));
    transaction
}

#[test]
#[ignore = "takes half a minute without optimization"]
fn a_prefix_of_100_000_keys_is_read_and_checked() {
    const KEYS: usize = 100_000;
    at_every_url_with(topology::allow_large_requests, async |url| {
        let client = empty(url).await;
        fill(&client, (0..KEYS).map(|number| key(number, KEYS))).await;
        for concurrent in
            [None, Some(format!("+{}", key(KEYS - 1, KEYS))), Some(format!("-{}", key(KEYS / 2, KEYS)))]
        {
            let mut transaction = client.begin(Isolation::Serializable);
            assert_eq!(transaction.range(KeyRange::prefix("")).keys().await.expect("read").len(), KEYS);
            transaction.put(key(0, KEYS), "summary");
            if let Some(concurrent) = &concurrent {
                change(&client, concurrent).await;
            }
            assert_eq!(conflicts(transaction).await, concurrent.is_some(), "{concurrent:?}");
        }
        // Comparing these keys one by one, and then deleting them, would exceed the keys that a write may
        // read.
        let mut transaction = client.begin(Isolation::Serializable);
        assert_eq!(transaction.range("c"..).limit(1).keys().await.expect("read").len(), 1);
        transaction.delete_range(.."c");
        transaction.put("d", "deleted");
        assert!(!conflicts(transaction).await);
    });
}

#[test]
fn any_change_in_a_large_range_conflicts() {
    everywhere(async |client| {
        fill(&client, (0..300).map(|number| key(number, 300))).await;
        for (concurrent, writes, want, why) in [
            ("+d", 1, false, "the end is excluded"),
            ("-b", 1, false, "the key does not exist"),
            ("+a000000", 1, true, "the first key"),
            ("+b000150x", 1, true, "a new key"),
            ("+c000299", 1, true, "the last key"),
            ("-a000000", 1, true, "a deletion in the first group"),
            ("-b000150", 1, true, "in the second"),
            ("-c000299", 1, true, "in the third"),
            ("+d", 127, false, "as many comparisons as fit"),
            ("-b000151", 127, true, "the probe needs a request of its own"),
        ] {
            let transaction = summarize(&client, writes).await;
            change(&client, concurrent).await;
            assert_eq!(conflicts(transaction).await, want, "{why}");
        }
        for (concurrent, want) in [("-b000152", true), ("+d", false)] {
            let mut transaction = client.begin(Isolation::Snapshot);
            transaction.range(.."d").await.expect("read");
            transaction.delete_range(.."d");
            change(&client, concurrent).await;
            assert_eq!(conflicts(transaction).await, want, "a range that is read and deleted: {concurrent}");
        }
    });
}

#[test]
fn an_older_member_rejects_the_commit_and_a_newer_one_applies_it() {
    served(async |running| {
        let ((first, switch), (second, other)) = (proxy(running.client).await, proxy(running.client).await);
        let client = Client::builder([first, second]).connect().await.expect("connected");
        fill(&client, (0..300).map(|number| key(number, 300))).await;
        for writes in [1, 127] {
            let before = client.revision().await.expect("a revision");
            let (rejected, applied) = (summarize(&client, writes).await, summarize(&client, writes).await);
            (*switch.lock(), *other.lock()) = (Some(Fault::NoLeader), Some(Fault::Older));
            let result = soon(rejected.commit()).await;
            assert!(
                matches!(&result, Err(Error::Refused(status)) if status.message().contains("too many operations")),
                "a conflict would be retried for ever: {result:?}"
            );
            (*switch.lock(), *other.lock()) = (None, Some(Fault::NoLeader));
            assert_eq!(soon(applied.commit()).await.expect("committed"), before + 1);
        }
    });
}

#[test]
fn a_range_deletion_checks_each_key_only_on_an_older_member() {
    served(async |running| {
        let (url, switch) = proxy(running.client).await;
        let client = Client::builder([url]).connect().await.expect("connected");
        let metric = async |name: &str| Scrape::of(running.metrics).await.value(name);
        for (fault, requests) in [(None, 1.0), (Some(Fault::Older), 2.0)] {
            fill(&client, (0..3).map(|number| key(number, 3))).await;
            let mut transaction = client.begin(Isolation::Serializable);
            transaction.get(key(0, 3)).await.expect("read");
            transaction.delete_range(.."d");
            *switch.lock() = fault;
            let before = metric("etcd_mvcc_txn_total").await;
            assert!(!conflicts(transaction).await);
            assert_eq!(metric("etcd_mvcc_txn_total").await - before, requests);
            assert!(client.begin(Isolation::Snapshot).range(.."d").await.expect("read").is_empty());
        }
    });
}
