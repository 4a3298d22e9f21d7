//! Ranges, batched reads, leases, deadlines and argument types of `keelson-client`. ENDPOINT works as in
//! `transactions`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Error, Isolation, KeyRange, Transaction};
use server_base::protocol::pb::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tonic::Code;
use tonic::transport::Channel;

use crate::common::clients::etcdserverpb::lease_client::LeaseClient;
use crate::common::soon;
use crate::transactions::{all, at_every_url, commit_pairs, empty, everywhere, pairs};

/// Puts `keys`, in as many transactions as it takes.
pub(crate) async fn fill(client: &Client, keys: impl Iterator<Item = String>) {
    let keys: Vec<_> = keys.collect();
    let commits = keys.chunks(128).map(|keys| {
        let mut transaction = client.begin(Isolation::Snapshot);
        keys.iter().for_each(|key| transaction.put(key, "0"));
        transaction.commit()
    });
    for commit in commits {
        commit.await.expect("committed");
    }
}

/// Commits one change: `+key` is a put, and `-key` a deletion.
pub(crate) async fn change(client: &Client, change: &str) {
    let mut transaction = client.begin(Isolation::Snapshot);
    match change.split_at(1) {
        ("+", key) => transaction.put(&key, "changed"),
        (_, key) => transaction.delete(&key),
    }
    transaction.commit().await.expect("committed");
}

pub(crate) async fn conflicts(transaction: Transaction) -> bool {
    match transaction.commit().await {
        Ok(_) => false,
        Err(Error::Conflict) => true,
        Err(error) => panic!("{error:?}"),
    }
}

#[rustfmt::skip]
async fn assign_host(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
    // The manual's example begins.
    client.transact(Isolation::Serializable, async |transaction| {
        let free = transaction.range(KeyRange::prefix("hosts/free/")).limit(1).keys().await?;
        let host = free.first().ok_or("no free host")?;
        transaction.delete(host);
        transaction.put("jobs/17", host);
        Ok::<_, Box<dyn std::error::Error>>(())
    }).await?;
    // The manual's example ends.
    Ok(())
}

#[test]
fn the_first_example_of_the_manual_works_with_many_hosts() {
    let between = |text: &'static str, start, end| {
        let (_, rest) = text.split_once(start).expect("a start");
        rest.split_once(end).expect("an end").0.split_whitespace().collect::<Vec<_>>()
    };
    assert_eq!(
        between(include_str!("../../../docs/develop/transactions.md"), "```rust", "```"),
        between(include_str!("transaction_api.rs"), "example begins.", "// The manual")
    );
    everywhere(async |client| {
        assert_eq!(assign_host(&client).await.expect_err("there is none").to_string(), "no free host");
        fill(&client, (0..300).map(|number| format!("hosts/free/{number:03}"))).await;
        assign_host(&client).await.expect("assigned");
        let found = client.begin(Isolation::Snapshot).get_many(["jobs/17", "hosts/free/000"]).await;
        assert_eq!(found.expect("read"), [Some("hosts/free/000".into()), None]);
    });
}

#[test]
fn reads_and_writes_agree_with_a_map() {
    everywhere(async |client| {
        let (mut random, mut model) = (fastrand::Rng::with_seed(1), BTreeMap::<Bytes, Bytes>::new());
        let key = |random: &mut fastrand::Rng| {
            Bytes::from(format!("{}{}", random.char('a'..='d'), ["", "\0", "1", "2"][random.usize(..4)]))
        };
        for round in 0..40 {
            let mut transaction = client.begin([Isolation::Snapshot, Isolation::Serializable][round % 2]);
            for step in 0..16 {
                let (first, second) = (key(&mut random), key(&mut random));
                let range = match random.u8(..8) {
                    0 => KeyRange::from(&first..),
                    1 => KeyRange::from(..=&first),
                    2 => KeyRange::prefix(&first),
                    _ => KeyRange::from(&first..&second),
                };
                match random.u8(..16) {
                    0 => {
                        model.retain(|key, _| !range.contains(key));
                        transaction.delete_range(range);
                    }
                    1 | 2 => {
                        model.remove(&first);
                        transaction.delete(first);
                    }
                    3..=8 => {
                        model.insert(first.clone(), format!("{round}.{step}").into());
                        transaction.put(&first, &model[&first]);
                    }
                    9 => assert_eq!(transaction.get(&first).await.expect("read").as_ref(), model.get(&first)),
                    10 => {
                        let keys = [&first, &second, &first];
                        let want = keys.map(|key| model.get(key).cloned());
                        assert_eq!(transaction.get_many(keys).await.expect("read"), want);
                    }
                    _ => {
                        let mut want: Vec<_> =
                            model.clone().into_iter().filter(|(key, _)| range.contains(key)).collect();
                        let (limit, is_reverse) =
                            ([0, 1, 2, 3, usize::MAX][random.usize(..5)], random.bool());
                        let mut read = transaction.range(range).limit(limit);
                        if is_reverse {
                            want.reverse();
                            read = read.reverse();
                        }
                        want.truncate(limit);
                        let what = format!("round {round}, step {step}");
                        if random.bool() {
                            assert_eq!(read.await.expect("read"), want, "{what}");
                        } else {
                            let want: Vec<_> = want.into_iter().map(|(key, _)| key).collect();
                            assert_eq!(read.keys().await.expect("read"), want, "{what}");
                        }
                    }
                }
            }
            transaction.commit().await.expect("there is no other writer");
            assert_eq!(all(&client).await, model, "round {round}");
        }
    });
}

#[test]
fn long_reads_take_several_requests_at_one_revision() {
    everywhere(async |client| {
        let mut keys: Vec<_> =
            (0..1200).map(|number| format!("{}{number:04}", ["a", "b", "c"][number / 400])).collect();
        fill(&client, keys.iter().cloned()).await;
        let mut transaction = client.begin(Isolation::Snapshot);
        assert_eq!(
            transaction.get_many(keys.iter().step_by(4)).await.expect("read"),
            vec![Some("0".into()); 300]
        );
        change(&client, "-a0001").await;
        assert_eq!(transaction.get_many(["a0001", "x"]).await.expect("read"), [Some("0".into()), None]);
        assert_eq!(transaction.range(..).keys().await.expect("read"), keys);
        keys.reverse();
        assert_eq!(transaction.range(..).reverse().limit(1199).keys().await.expect("read"), keys[..1199]);
    });
}

#[test]
fn only_the_part_that_was_read_conflicts() {
    everywhere(async |client| {
        for (is_reverse, limit, concurrent, want, why) in [
            (false, 2, "+b1", true, "before the first key"),
            (false, 2, "+b3", true, "between the keys"),
            (false, 2, "+b4", true, "the last key"),
            (false, 2, "-b4", true, "the last key is deleted"),
            (false, 2, "+b4\0", false, "just after the last key"),
            (false, 2, "-c2", false, "a key that was not returned"),
            (false, 3, "+c9", false, "the limit was reached at the last key"),
            (false, 4, "+c9", true, "the limit was not reached"),
            (false, 4, "+d", false, "the end is excluded"),
            (false, 0, "+b2", false, "nothing was read"),
            (true, 2, "+c9", true, "after the greatest key"),
            (true, 2, "-b4", true, "the last key is deleted"),
            (true, 2, "+b3", false, "below the last key"),
        ] {
            let mut reset = client.begin(Isolation::Snapshot);
            reset.delete_range(..);
            ["b2", "b4", "c2"].into_iter().for_each(|key| reset.put(key, "0"));
            reset.commit().await.expect("committed");

            let mut transaction = client.begin(Isolation::Serializable);
            transaction.get("a").await.expect("read");
            let read = transaction.range("b".."d").limit(limit);
            if is_reverse { read.reverse() } else { read }.keys().await.expect("read");
            transaction.put("a", "0");
            change(&client, concurrent).await;
            assert_eq!(conflicts(transaction).await, want, "reverse {is_reverse}, limit {limit}: {why}");
        }
    });
}

#[test]
fn a_range_deletion_conflicts_with_changes_in_it() {
    everywhere(async |client| {
        for (concurrent, want, why) in [
            ("+b2", true, "a put would be lost"),
            ("+c5", true, "so would a new key"),
            ("-b1", true, "two transactions would consume the key that both have read"),
            ("-b2", false, "both delete a key that this one has not seen"),
            ("+d", false, "outside"),
        ] {
            commit_pairs(&client, &[("b1", "0"), ("b2", "0")]).await;
            let mut transaction = client.begin(Isolation::Snapshot);
            transaction.get("b1").await.expect("read");
            transaction.delete_range("b".."d");
            change(&client, concurrent).await;
            assert_eq!(conflicts(transaction).await, want, "{why}");
        }
    });
}

#[test]
fn a_key_with_a_lease_is_deleted_with_it() {
    at_every_url(async |url| {
        let client = empty(url.clone()).await;
        let mut leases = LeaseClient::new(Channel::from_shared(url).expect("a URL").connect_lazy());
        let id =
            leases.lease_grant(LeaseGrantRequest { ttl: 600, id: 0 }).await.expect("granted").into_inner().id;
        let write = async |value: &'static str| {
            let mut transaction = client.begin(Isolation::Snapshot);
            transaction.put("a1", value);
            transaction.put_with_lease("b1", value, id);
            transaction.commit().await
        };
        write("first").await.expect("committed");
        assert_eq!(all(&client).await, pairs(&[("a1", "first"), ("b1", "first")]));
        leases.lease_revoke(LeaseRevokeRequest { id }).await.expect("revoked");
        let late = write("second").await;
        assert!(matches!(&late, Err(Error::Refused(status)) if status.code() == Code::NotFound), "{late:?}");
        assert_eq!(all(&client).await, pairs(&[("a1", "first")]));
    });
}

#[test]
fn a_transaction_returns_its_revision_or_ends_at_its_deadline() {
    everywhere(async |client| {
        let write = async |timeout| {
            let run = client.transaction(Isolation::Snapshot).timeout(timeout).run(async |transaction| {
                transaction.put("a1", format!("{timeout:?}"));
                Ok::<_, Error>(7)
            });
            run.await
        };
        let committed = write(Duration::MAX).await.expect("committed");
        assert_eq!((committed.value, committed.revision), (7, client.revision().await.expect("a revision")));
        let is_exceeded =
            |error| matches!(error, Error::Refused(status) if status.code() == Code::DeadlineExceeded);
        assert!(is_exceeded(write(Duration::ZERO).await.expect_err("it is too late")));

        let briefly = || client.transaction(Isolation::Snapshot).timeout(Duration::from_millis(50));
        let stuck = briefly().run_send(async |mut transaction| {
            transaction.put("a1", "stuck");
            std::future::pending::<Result<(), Error>>().await
        });
        assert!(is_exceeded(soon(stuck).await.expect_err("the closure is cancelled")));
        assert_eq!(client.revision().await.expect("a revision"), committed.revision);

        let starved = briefly().run(async |transaction| {
            transaction.get("a1").await?;
            change(&client, "+a1").await;
            transaction.put("a1", "starved");
            Ok::<_, Error>(())
        });
        let (Err(Error::Refused(status)) | Err(Error::Unknown(status))) = soon(starved).await else {
            panic!("every attempt conflicts")
        };
        assert_eq!(status.code(), Code::DeadlineExceeded);
    });
}

#[test]
fn keys_and_values_may_be_borrowed_also_in_a_spawned_task() {
    async fn borrow(client: Client, owned: String) -> Result<usize, Error> {
        let (text, bytes): (&str, &[u8]) = (&owned, owned.as_bytes());
        let run = client.transact_send(Isolation::Serializable, async |mut transaction| {
            transaction.delete(&bytes);
            transaction.delete_range(text..=text);
            transaction.put(&text, &owned);
            assert_eq!(transaction.get(&owned).await?, transaction.get(&text).await?);
            transaction.put(b"array", &bytes);
            // The types of these values are inferred.
            transaction.put("empty", Vec::new());
            transaction.put("numbers", vec![1, 2]);
            transaction.get_many(text.split('/').map(|part| part.trim())).await?;
            Ok(transaction.prefix(&text).await?.len() + transaction.range(text..).limit(1).await?.len())
        });
        run.await
    }
    everywhere(async |client| {
        assert_eq!(
            tokio::spawn(borrow(client.clone(), "b/1".to_owned()))
                .await
                .expect("no panic")
                .expect("committed"),
            2
        );
        let key = "b/1".to_owned();
        let owning = tokio::spawn(async move {
            client
                .transact(Isolation::Snapshot, async move |transaction| transaction.get(key.clone()).await)
                .await
        });
        assert_eq!(owning.await.expect("no panic").expect("read"), Some("b/1".into()));
    });
}
