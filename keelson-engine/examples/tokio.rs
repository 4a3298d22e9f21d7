//! Using a store from tokio: calls run on the blocking pool, and a change feed becomes a channel.
//!
//! `cargo run -p keelson-engine --example tokio`

#![allow(clippy::disallowed_methods, reason = "an application, not simulated code")]

use std::time::Duration;

use keelson_engine::db::{Changes, Feed};
use keelson_engine::{Db, DbOptions, Error, KeyRange};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};

const VISITS: u8 = 20;

/// Counts a visit. Once started, the transaction runs to its end even if this future is dropped.
async fn visit(db: Db, page: &'static str) -> Result<(), Error> {
    let count = move || {
        db.transact(|transaction| {
            let visits = transaction.get(page)?.map_or(0, |value| value[0]);
            transaction.put(page, [visits + 1]);
            Ok(())
        })
    };
    spawn_blocking(count).await.expect("the transaction does not panic")
}

/// Forwards a feed until it fails or the receiver is dropped. A slow receiver delays only the feed.
fn subscribe(mut feed: Feed) -> (mpsc::Receiver<Changes>, JoinHandle<Result<(), Error>>) {
    let (sender, receiver) = mpsc::channel(16);
    let forwarder = spawn_blocking(move || {
        while !sender.is_closed() {
            if let Some(changes) = feed.next_within(Duration::from_millis(100))?
                && sender.blocking_send(changes).is_err()
            {
                break;
            }
        }
        Ok(())
    });
    (receiver, forwarder)
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().to_owned();
    let db = spawn_blocking(|| Db::open(path, DbOptions::default())).await??;
    let (mut receiver, forwarder) =
        subscribe(db.range_changes_after(KeyRange::prefix("docs/"), db.revision())?);

    let mut visitors = JoinSet::new();
    for _ in 0..VISITS {
        visitors.spawn(visit(db.clone(), "docs/intro"));
        visitors.spawn(visit(db.clone(), "blog/news"));
    }
    while let Some(visited) = visitors.join_next().await {
        visited??;
    }
    for visits in 1..=VISITS {
        let Some(changes) = receiver.recv().await else { break };
        assert_eq!(changes.keys[0].value.as_deref(), Some(&[visits][..]));
        println!("revision {}: visit {visits} of the docs", changes.revision);
    }

    // The feed keeps the store open, so it ends first.
    drop(receiver);
    forwarder.await??;
    Ok(spawn_blocking(|| db.close()).await??)
}
