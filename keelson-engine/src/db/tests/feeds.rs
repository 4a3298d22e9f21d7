//! Which commits wake a waiting feed. What feeds return is tested in `history`.

use std::time::Duration;

use super::{open, settle, submit};
use crate::db::threads::now;
use crate::db::{Db, Feed};
use crate::disk::MemoryDisk;
use crate::disk::cut::Dice;
use crate::table::KeyRange;

const DEADLINE: Duration = Duration::from_secs(60);

/// Waits until `feeds` feeds sleep for the first time, and returns a function that counts their wakeups.
fn when_asleep(db: &Db, feeds: usize) -> impl Fn() -> u64 {
    let (counts, began) = (|| db.sequencer().turns.feeds.counts(), now());
    while counts() != (feeds, feeds as u64) {
        assert!(now() - began < DEADLINE, "{:?} of {feeds} feeds", counts());
        std::thread::yield_now();
    }
    move || counts().1 - feeds as u64
}

fn next_revision(mut feed: Feed) -> i64 {
    feed.next_within(DEADLINE).unwrap().unwrap().revision
}

#[test]
fn commits_wake_no_feed_of_another_keyspace_and_compaction_does_not_overtake_it() {
    let db = open(&MemoryDisk::new());
    let keyspace = |number: usize| db.keyspace(&format!("{number:03}")).unwrap();
    std::thread::scope(|scope| {
        let feeds = (0..100).map(|number| keyspace(2 * number).changes_after(0).unwrap());
        let waiting = Vec::from_iter(feeds.map(|feed| scope.spawn(|| next_revision(feed))));
        let wakeups = when_asleep(&db, 100);
        for number in 0..100 {
            keyspace(2 * number + 1).put("a", "").unwrap();
            db.unsynced().put("a", "").unwrap();
        }
        db.compact(200).unwrap();
        settle(&db);
        assert_eq!(wakeups(), 0);
        for (number, thread) in waiting.into_iter().enumerate() {
            let revision = keyspace(2 * number).put("a", "").unwrap();
            assert_eq!((thread.join().unwrap(), wakeups()), (revision, number as u64 + 1));
        }
    });
}

#[test]
fn a_feed_that_starts_behind_a_pending_commit_skips_it_and_keeps_its_place_after_a_timeout() {
    let db = open(&MemoryDisk::new());
    let mut feed = db.range_changes_after("m".."n", 0).unwrap();
    for (revision, most) in [(1, Duration::ZERO), (2, Duration::from_millis(1))] {
        submit(&db, "a", "").unwrap();
        assert_eq!((feed.next_within(most).unwrap(), feed.revision()), (None, revision));
        assert!(db.sequencer().turns.feeds.counts().1 >= revision.cast_unsigned(), "it has not waited");
        db.compact(revision).unwrap();
    }
    db.put("m", "").unwrap();
    assert_eq!(next_revision(feed), 3);
}

#[test]
fn each_feed_wakes_for_the_first_commit_in_its_range() {
    for seed in 0..5 {
        let (db, dice) = (open(&MemoryDisk::new()), &mut Dice(seed));
        let keyspaces = [None, Some(db.keyspace("a").unwrap()), Some(db.keyspace("ab").unwrap())];
        let mut place = || (dice.below(3) as usize, dice.below(20) as u8);
        let ranges = [(); 20].map(|()| place()).map(|(at, start)| (at, start..start + 1 + start % 4));
        let mut commits = Vec::from_iter((0..20).map(|_| vec![place(), place(), place()]));
        commits.push(ranges.iter().map(|(at, range)| (*at, range.start)).collect());
        std::thread::scope(|scope| {
            let waiting = ranges.clone().map(|(at, range)| {
                let range = KeyRange::from([range.start]..[range.end]);
                let feed = match &keyspaces[at] {
                    None => db.range_changes_after(range, 0),
                    Some(keyspace) => keyspace.range_changes_after(range, 0),
                };
                scope.spawn(|| next_revision(feed.unwrap()))
            });
            let wakeups = when_asleep(&db, ranges.len());
            for commit in &commits {
                let mut transaction = db.begin();
                for (at, key) in commit {
                    match &keyspaces[*at] {
                        None => transaction.put([*key], ""),
                        Some(keyspace) => transaction.put_in(keyspace, [*key], ""),
                    }
                }
                transaction.commit().unwrap();
            }
            for (thread, (of, range)) in waiting.into_iter().zip(&ranges) {
                let is_watched = |(at, key): &(usize, u8)| at == of && range.contains(key);
                let first = commits.iter().position(|commit| commit.iter().any(is_watched)).unwrap();
                assert_eq!(thread.join().unwrap(), first as i64 + 1, "seed {seed}: {range:?} of {of}");
            }
            assert_eq!(wakeups(), ranges.len() as u64, "seed {seed}");
        });
    }
}
