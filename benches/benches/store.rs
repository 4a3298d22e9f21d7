//! The store without the network: evaluator, raft, committer on a memory disk, apply. One thread.

use std::sync::Arc;
use std::time::Duration;

use criterion::{Criterion, Throughput};
use engine::disk::MemoryDisk;
use engine::{Engine, Options};
use futures_util::future::join_all;
use raft::auth::{Access, AuthChange, Permission};
use raft::request::{Member, Put, Range};
use raft::{Budget, Committer, Store, StoreConfig};
use tokio::sync::{Notify, mpsc};

#[path = "support/data.rs"]
mod data;
#[path = "support/shuffled.rs"]
mod shuffled;

use shuffled::Shuffled;

const KEYS: u64 = 10_000;

fn config() -> StoreConfig {
    let member = Member { id: 1, name: "bench".to_owned(), ..Member::default() };
    let answers = Budget::new(256 << 20);
    StoreConfig { part_keys: 4096, narrow_changes_max: 1024, answers, ..StoreConfig::alone(1, member) }
}

/// Opens a store; committer and maintenance are tasks beside it.
async fn open() -> Store {
    let opened = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("an empty disk");
    let work = Arc::new(Notify::new());
    let wake = Arc::clone(&work);
    let (sender, mut committers) = mpsc::unbounded_channel::<Arc<Committer>>();
    tokio::spawn(async move {
        let committer = committers.recv().await.expect("the store sends it");
        loop {
            while committer.step().expect("the disk works") {}
            work.notified().await;
        }
    });
    let store = Store::open(
        opened,
        config(),
        Vec::new(),
        Arc::new(move || wake.notify_one()),
        move |committer, mut reads| {
            sender.send(committer).expect("a task waits for it");
            tokio::spawn(async move {
                while let Some(read) = reads.next().await {
                    read.run();
                }
            });
        },
    )
    .await
    .expect("an empty store");
    store.joined().await.expect("it leads alone");
    let maintained = store.clone();
    tokio::spawn(async move {
        loop {
            maintained.maintain_step(1 << 20).expect("the disk works");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    store
}

fn put(number: u64) -> Put {
    Put { key: data::key(number), value: data::value(number), ..Put::default() }
}

/// The user with many roles.
const USER: &str = "many";

/// Turns authentication on, with a user who has 100 roles of 100 permissions each.
async fn authenticate(store: &Store) {
    let change = async |change| store.auth_change(change).await.expect("a change");
    for name in ["root", USER] {
        change(AuthChange::AddUser { name: name.to_owned(), password: None }).await;
    }
    change(AuthChange::GrantRole { user: "root".to_owned(), role: "root".to_owned() }).await;
    for number in 0..100 {
        let role = format!("role{number}");
        change(AuthChange::AddRole { name: role.clone() }).await;
        for part in 0..100 {
            let key = format!("{number:02}/{part:02}/");
            let range_end = format!("{number:02}/{part:02}0");
            let permission =
                Permission { access: Access::ReadWrite, key: key.into(), range_end: range_end.into() };
            change(AuthChange::GrantPermission { role: role.clone(), permission }).await;
        }
        change(AuthChange::GrantRole { user: USER.to_owned(), role }).await;
    }
    change(AuthChange::Enable).await;
}

fn main() {
    let mut criterion = Criterion::default()
        .sample_size(20)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .configure_from_args();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let store = runtime.block_on(open());
    for number in 0..KEYS {
        runtime.block_on(store.put(put(number))).expect("a put");
    }
    let mut numbers = Shuffled::below(KEYS);
    let mut group = criterion.benchmark_group("store");
    for callers in [1, 64] {
        group.throughput(Throughput::Elements(callers));
        group.bench_function(format!("put, {callers} callers"), |bencher| {
            bencher.iter(|| {
                let puts = join_all((0..callers).map(|_| store.put(put(numbers.step()))));
                for answer in runtime.block_on(puts) {
                    answer.expect("a put");
                }
            });
        });
    }
    group.throughput(Throughput::Elements(1));
    group.bench_function("get", |bencher| {
        bencher.iter(|| {
            let range = Range { key: data::key(numbers.step()), ..Range::default() };
            runtime.block_on(store.range(range)).expect("a read")
        });
    });
    group.bench_function("count of all", |bencher| {
        bencher.iter(|| {
            let all = bytes::Bytes::from_static(b"\0");
            let range = Range { key: all.clone(), range_end: all, count_only: true, ..Range::default() };
            runtime.block_on(store.range(range)).expect("a read")
        });
    });
    runtime.block_on(authenticate(&store));
    let caller = store.certified(USER.to_owned());
    let theirs = store.asked_by(caller);
    group.bench_function("check of a user with 100 roles of 100 permissions", |bencher| {
        bencher.iter(|| {
            let number = numbers.step();
            theirs.check_read(format!("{:02}/{:02}/x", number % 100, number / 100).as_bytes(), b"")
        });
    });
    group.finish();
    criterion.final_summary();
}
