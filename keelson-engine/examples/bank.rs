//! A bank: transfers by many tellers at once, an audit of every moment that ever was, and statements out of
//! the history.
//!
//! `cargo run -p keelson-engine --example bank`

use keelson_engine::{Db, DbOptions, Error, Result};

const ACCOUNTS: [&str; 4] = ["ann", "bob", "cleo", "dan"];
const TELLERS: usize = 4;
const TRANSFERS: usize = 50;

/// What a transfer can come to.
#[derive(Debug)]
enum Refusal {
    /// There is not enough on the account.
    Poor,
    /// The store failed.
    Store(Error),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Refusal::Store(error)
    }
}

fn amount(text: Option<impl AsRef<[u8]>>) -> i64 {
    text.and_then(|text| std::str::from_utf8(text.as_ref()).ok()?.parse().ok()).unwrap_or(0)
}

/// Moves money, or nothing at all. However many do so at once, it is as if they came one after the other.
fn transfer(db: &Db, from: &str, to: &str, sum: i64) -> std::result::Result<(), Refusal> {
    db.transact(|transaction| {
        let left = amount(transaction.get(from)?) - sum;
        if left < 0 {
            return Err(Refusal::Poor);
        }
        transaction.put(from, left.to_string());
        let there = amount(transaction.get(to)?);
        transaction.put(to, (there + sum).to_string());
        Ok(())
    })
}

/// All the money that there was at a revision.
fn total(db: &Db, revision: i64) -> Result<i64> {
    db.snapshot_at(revision)?.range(..).map(|account| Ok(amount(Some(account?.1)))).sum()
}

fn teller(db: &Db, number: usize) -> Result<usize> {
    let mut refused = 0;
    for transfers in 0..TRANSFERS {
        let from = number + transfers;
        let to = from + 1 + transfers % 3;
        let (from, to) = (ACCOUNTS[from % 4], ACCOUNTS[to % 4]);
        match transfer(db, from, to, 10 + (transfers % 7) as i64 * 10) {
            Ok(()) => {}
            Err(Refusal::Poor) => refused += 1,
            Err(Refusal::Store(error)) => return Err(error),
        }
    }
    Ok(refused)
}

fn run(db: &Db) -> Result<()> {
    let mut opening = db.begin();
    for account in ACCOUNTS {
        opening.put(account, "100");
    }
    let opened = opening.commit()?;
    let refused: usize = std::thread::scope(|scope| {
        let teller = |number| scope.spawn(move || teller(db, number));
        let tellers: Vec<_> = (0..TELLERS).map(teller).collect();
        tellers
            .into_iter()
            .map(|teller| teller.join().expect("a teller does not panic"))
            .sum::<Result<usize>>()
    })?;
    let closed = db.revision();
    println!("{} transfers, {refused} refused", closed - opened);

    for revision in opened..=closed {
        assert_eq!(total(db, revision)?, 400, "money came or went at revision {revision}");
    }
    println!("there were 400 at each of {} moments", closed - opened + 1);

    // Ann's statement: every revision that changed her account, and by how much.
    let mut feed = db.changes_after(opened)?;
    let mut before = amount(db.snapshot_at(opened)?.get("ann")?);
    while feed.revision() < closed {
        let changes = feed.next_within(std::time::Duration::ZERO)?.expect("it is in the past");
        if let Some(change) = changes.keys.iter().find(|change| change.key == "ann") {
            let now = amount(change.value.as_ref());
            println!("ann, revision {}: {:+} makes {now}", changes.revision, now - before);
            before = now;
        }
    }
    assert_eq!(before, amount(db.get("ann")?));

    // The books of last year go.
    db.compact(closed)?;
    assert!(matches!(db.snapshot_at(opened), Err(Error::Compacted { .. })));
    Ok(())
}

/// Runs in a directory that goes afterwards.
pub(crate) fn main() -> Result<()> {
    let directory = tempfile::tempdir().map_err(|error| Error::io("temporary directory", &error))?;
    run(&Db::open(directory.path(), DbOptions::default())?)
}
