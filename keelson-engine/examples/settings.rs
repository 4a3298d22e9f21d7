//! Settings that services follow while they run, with a way back to any earlier state, and a backup in no
//! time.
//!
//! `cargo run -p keelson-engine --example settings`

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use keelson_engine::db::Feed;
use keelson_engine::{Db, DbOptions, Error, KeyRange, Result};

/// The settings of one service, as it knows them.
struct Service {
    prefix: String,
    settings: BTreeMap<Bytes, Bytes>,
    feed: Feed,
}

impl Service {
    /// Reads all settings once; from then on only what changes.
    fn start(db: &Db, name: &str) -> Result<Self> {
        let prefix = format!("{name}/");
        let now = db.snapshot();
        let settings = now.range(KeyRange::prefix(&prefix)).collect::<Result<_>>()?;
        Ok(Service { prefix, settings, feed: db.changes_after(now.revision())? })
    }

    /// Takes in what has changed up to `revision`. Settings that were changed together change together here.
    fn follow(&mut self, revision: i64) -> Result<()> {
        while self.feed.revision() < revision {
            let Some(changes) = self.feed.next_within(Duration::from_secs(10))? else { continue };
            for change in
                changes.keys.into_iter().filter(|change| change.key.starts_with(self.prefix.as_bytes()))
            {
                match change.value {
                    Some(value) => self.settings.insert(change.key, value),
                    None => self.settings.remove(&change.key),
                };
            }
        }
        Ok(())
    }

    fn get(&self, name: &str) -> Option<&str> {
        let value = self.settings.get(format!("{}{name}", self.prefix).as_bytes())?;
        std::str::from_utf8(value).ok()
    }
}

/// Makes everything under `prefix` what it was at `revision`, in one step.
fn go_back(db: &Db, prefix: &str, revision: i64) -> Result<()> {
    let past = db.snapshot_at(revision)?;
    db.transact(|transaction| {
        let now: Vec<_> = transaction.range(KeyRange::prefix(prefix)).collect::<Result<_>>()?;
        now.iter().for_each(|(key, _)| transaction.delete(key));
        for pair in past.range(KeyRange::prefix(prefix)) {
            let (key, value) = pair?;
            transaction.put(key, value);
        }
        Ok(())
    })
}

fn run(path: &Path) -> Result<()> {
    let db = Db::open(path.join("settings"), DbOptions::default())?;
    db.put("web/workers", "4")?;
    let good = db.put("mail/host", "mx1")?;
    let mut web = Service::start(&db, "web")?;
    assert_eq!((web.get("workers"), web.get("host")), (Some("4"), None), "its own alone");

    let mut change = db.begin();
    change.put("web/workers", "400");
    change.put("web/color", "pink");
    web.follow(change.commit()?)?;
    println!("web runs with {:?} workers, in {:?}", web.get("workers"), web.get("color"));
    assert_eq!((web.get("workers"), web.get("color")), (Some("400"), Some("pink")));

    // A backup, then the way back.
    db.checkpoint(path.join("backup"))?;
    go_back(&db, "web/", good)?;
    web.follow(db.revision())?;
    println!("web is back to {:?} workers, in {:?}", web.get("workers"), web.get("color"));
    assert_eq!((web.get("workers"), web.get("color")), (Some("4"), None));

    let backup = Db::open(path.join("backup"), DbOptions::default())?;
    println!("the backup has {} settings", backup.snapshot().count(..)?);
    assert_eq!(backup.get("web/workers")?.as_deref(), Some(&b"400"[..]));
    Ok(())
}

/// Runs in a directory that goes afterwards.
pub(crate) fn main() -> Result<()> {
    let directory = tempfile::tempdir().map_err(|error| Error::io("temporary directory", &error))?;
    run(directory.path())
}
