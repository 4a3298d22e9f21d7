//! Transactions of the `client` crate, against stores with one and three raft groups.
//!
//! With ENDPOINT=URL the tests run against that store instead. It may be etcd, and its keys are deleted.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{Client, Error, Isolation};
use raft::Division;
use server_base::protocol::pb::etcdserverpb::CompactionRequest;
use server_base::settings::Settings;
use tonic::transport::Channel;

use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::{block_on, served_with, settings};

/// Runs `test` against each kind of store.
pub(crate) fn everywhere(test: impl AsyncFn(Client)) {
    at_every_url(async |url| test(empty(url).await).await);
}

pub(crate) fn at_every_url(test: impl AsyncFn(String)) {
    at_every_url_with(|_| (), test);
}

/// As [`at_every_url`], with settings that `adjust` has changed.
pub(crate) fn at_every_url_with(adjust: fn(&mut Settings), test: impl AsyncFn(String)) {
    if let Ok(url) = std::env::var("ENDPOINT") {
        return block_on(test(url));
    }
    for groups in [1, 3] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut settings = settings(dir.path());
        let origin = settings.bootstrap.as_mut().expect("it founds a cluster");
        origin.division = match groups {
            1 => Division::default(),
            _ => Division { groups, boundaries: ["b", "c", "d"].map(str::to_owned).into() },
        };
        adjust(&mut settings);
        served_with(settings, dir, async |running| test(format!("http://{}", running.client)).await);
    }
}

pub(crate) async fn empty(url: String) -> Client {
    let channel = Channel::from_shared(url).expect("a URL").connect().await.expect("it listens");
    let client = Client::new(channel);
    let mut transaction = client.begin(Isolation::Snapshot);
    transaction.delete_range(..);
    transaction.commit().await.expect("empty");
    client
}

/// Puts all pairs in one transaction.
pub(crate) async fn commit_pairs(client: &Client, pairs: &[(&'static str, &'static str)]) {
    let mut transaction = client.begin(Isolation::Snapshot);
    for (key, value) in pairs {
        transaction.put(*key, *value);
    }
    transaction.commit().await.expect("nobody is in the way");
}

pub(crate) async fn all(client: &Client) -> BTreeMap<Bytes, Bytes> {
    client.begin(Isolation::Snapshot).prefix("").await.expect("read")
}

pub(crate) fn pairs(pairs: &[(&'static str, &'static str)]) -> BTreeMap<Bytes, Bytes> {
    pairs.iter().map(|(key, value)| (Bytes::from(*key), Bytes::from(*value))).collect()
}

#[test]
fn it_reads_one_moment_and_its_own_changes() {
    everywhere(async |client| {
        commit_pairs(&client, &[("a1", "old"), ("b1", "old"), ("c1", "old")]).await;
        let mut transaction = client.begin(Isolation::Snapshot);
        assert_eq!(transaction.revision(), None);
        assert_eq!(transaction.get("a1").await.expect("read").as_deref(), Some(&b"old"[..]));
        commit_pairs(&client, &[("b1", "new"), ("d1", "new")]).await;
        assert_eq!(transaction.get("b1").await.expect("read").as_deref(), Some(&b"old"[..]));
        assert_eq!(transaction.get("d1").await.expect("read"), None);
        transaction.put("c2", "mine");
        transaction.delete("c1");
        assert_eq!(transaction.get("c1").await.expect("read"), None);
        let seen = transaction.prefix("").await.expect("read");
        assert_eq!(seen, pairs(&[("a1", "old"), ("b1", "old"), ("c2", "mine")]));
        assert_eq!(all(&client).await.len(), 4, "nothing is written before the commit");
        let read = transaction.revision().expect("it has read");
        let written = transaction.commit().await.expect("nobody else wrote these");
        assert!(written > read + 1, "{written} after {read}");
        assert_eq!(all(&client).await, pairs(&[("a1", "old"), ("b1", "new"), ("c2", "mine"), ("d1", "new")]));
    });
}

#[test]
fn the_first_committer_wins() {
    everywhere(async |client| {
        for isolation in [Isolation::Snapshot, Isolation::Serializable] {
            for has_read in [false, true] {
                commit_pairs(&client, &[("a1", "0"), ("b1", "0"), ("c1", "0")]).await;
                let (mut first, mut second) = (client.begin(isolation), client.begin(isolation));
                for transaction in [&mut first, &mut second] {
                    transaction.get("a1").await.expect("read");
                    if has_read {
                        transaction.get("b1").await.expect("read");
                    }
                }
                first.put("b1", "first");
                second.put("b1", "second");
                second.put("c1", "second");
                first.commit().await.expect("nobody was before it");
                let late = second.commit().await;
                assert!(matches!(late, Err(Error::Conflict)), "{isolation:?}, {has_read}: {late:?}");
                assert_eq!(all(&client).await, pairs(&[("a1", "0"), ("b1", "first"), ("c1", "0")]));
            }
        }
    });
}

/// Two doctors are on call, and each may leave if the other one stays.
#[test]
fn write_skew_is_allowed_or_refused_as_chosen() {
    everywhere(async |client| {
        for (isolation, may_both_leave) in [(Isolation::Snapshot, true), (Isolation::Serializable, false)] {
            commit_pairs(&client, &[("a1", "on call"), ("b1", "on call")]).await;
            let (mut first, mut second) = (client.begin(isolation), client.begin(isolation));
            for transaction in [&mut first, &mut second] {
                assert_eq!(transaction.prefix("").await.expect("read").len(), 2);
            }
            first.delete("a1");
            second.delete("b1");
            first.commit().await.expect("nobody was before it");
            let late = second.commit().await;
            assert_eq!(late.is_ok(), may_both_leave, "{isolation:?}: {late:?}");
            assert_eq!(all(&client).await.is_empty(), may_both_leave);
        }
    });
}

#[test]
fn what_came_into_a_range_or_left_it_is_noticed() {
    everywhere(async |client| {
        for (isolation, is_refused) in [(Isolation::Snapshot, false), (Isolation::Serializable, true)] {
            for gone in [false, true] {
                commit_pairs(&client, &[("b1", "0"), ("b2", "0")]).await;
                let mut transaction = client.begin(isolation);
                let count = transaction.prefix("b").await.expect("read").len();
                transaction.put("c1", count.to_string());
                let mut other = client.begin(Isolation::Snapshot);
                if gone {
                    other.delete("b2")
                } else {
                    other.put("b3", "0")
                }
                other.commit().await.expect("nobody is in the way");
                let late = transaction.commit().await;
                assert_eq!(late.is_err(), is_refused, "{isolation:?}, {gone}: {late:?}");
                let mut tidy = client.begin(Isolation::Snapshot);
                tidy.delete("b3");
                tidy.commit().await.expect("nobody is in the way");
            }
        }
    });
}

/// Four clients transfer amounts between accounts in all groups, and count their transfers.
#[test]
#[ignore = "slow"]
fn no_update_is_lost_and_the_sum_stays() {
    const ACCOUNTS: [&str; 4] = ["a1", "b1", "c1", "d1"];
    let number = |text: Option<Bytes>| {
        text.map_or(0, |text| str::from_utf8(&text).expect("text").parse().expect("a number"))
    };
    everywhere(async |client| {
        commit_pairs(&client, &ACCOUNTS.map(|account| (account, "100"))).await;
        for isolation in [Isolation::Snapshot, Isolation::Serializable] {
            commit_pairs(&client, &[("count", "0")]).await;
            let one = async |first: usize| {
                for turn in 0..25 {
                    let (from, to) =
                        (ACCOUNTS[(first + turn) % 4], ACCOUNTS[(first + turn + 1 + turn % 3) % 4]);
                    let moved = client.transact(isolation, async |transaction| {
                        let amount = turn as i64 % 7;
                        let (left, had): (i64, i64) =
                            (number(transaction.get(from).await?), number(transaction.get(to).await?));
                        transaction.put(from, (left - amount).to_string());
                        transaction.put(to, (had + amount).to_string());
                        let count = number(transaction.get("count").await?);
                        transaction.put("count", (count + 1).to_string());
                        Ok::<_, Error>(())
                    });
                    moved.await.expect("committed in the end");
                }
            };
            tokio::join!(one(0), one(1), one(2), one(3));
            let all = all(&client).await;
            assert_eq!(number(all.get(&b"count"[..]).cloned()), 100, "{isolation:?}");
            let sum: i64 = ACCOUNTS.iter().map(|account| number(all.get(account.as_bytes()).cloned())).sum();
            assert_eq!(sum, 400, "{isolation:?}");
        }
    });
}

#[test]
fn the_deletion_of_a_key_that_is_written_but_not_read_conflicts() {
    everywhere(async |client| {
        for isolation in [Isolation::Snapshot, Isolation::Serializable] {
            for existed in [true, false] {
                if existed {
                    commit_pairs(&client, &[("b1", "0")]).await;
                }
                let mut transaction = client.begin(isolation);
                transaction.get("a1").await.expect("read");
                transaction.put("b1", "late");
                transaction.put("c1", "late");
                if !existed {
                    commit_pairs(&client, &[("b1", "created and deleted again, which counts as unchanged")])
                        .await;
                }
                let mut other = client.begin(isolation);
                other.delete("b1");
                other.commit().await.expect("committed");
                let late = transaction.commit().await;
                assert!(
                    matches!((existed, &late), (true, Err(Error::Conflict)) | (false, Ok(_))),
                    "{isolation:?}, {existed}: {late:?}"
                );
            }
        }
    });
}

#[test]
fn it_reads_at_a_given_revision() {
    at_every_url(async |url| {
        let client = empty(url.clone()).await;
        let first = client.revision().await.expect("a revision");
        for (key, revision) in ["a1", "b1", "c1", "d1"].into_iter().zip(first + 1..) {
            commit_pairs(&client, &[(key, "0")]).await;
            assert_eq!(client.revision().await.expect("a revision"), revision);
        }
        let at = |offset| client.begin_at(Isolation::Snapshot, first + offset).expect("a valid revision");
        let write = async |offset, key: &'static str| {
            let mut transaction = at(offset);
            transaction.put(key, "1");
            transaction.commit().await
        };
        assert_eq!(at(2).prefix("").await.expect("read"), pairs(&[("a1", "0"), ("b1", "0")]));
        assert!(matches!(write(2, "c1").await, Err(Error::Conflict)));
        write(2, "b1").await.expect("unchanged since then");
        assert!(matches!(at(100).get("a1").await, Err(Error::Refused(_))));
        assert!(matches!(write(100, "a1").await, Err(Error::Refused(_))));
        client.begin_at(Isolation::Snapshot, 0).expect_err("etcd would read the newest revision");

        let mut kv = KvClient::new(Channel::from_shared(url).expect("a URL").connect_lazy());
        kv.compact(CompactionRequest { revision: first + 3, physical: false }).await.expect("compacted");
        assert!(matches!(at(2).get("a1").await, Err(Error::Expired)));
        assert!(matches!(write(2, "a1").await, Err(Error::Expired)));
    });
}

#[test]
fn a_guard_that_outlives_its_closure_commits_nothing() {
    everywhere(async |client| {
        let kept = client.transact_send(Isolation::Snapshot, async |mut transaction| {
            transaction.put("a1", "0");
            Ok(transaction)
        });
        assert!(matches!(kept.await, Err(Error::Refused(_))));
        assert_eq!(all(&client).await, pairs(&[]));
    });
}
