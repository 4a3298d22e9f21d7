//! The catalogue on a bucket in memory: its index, archived objects, faulty responses, and a lock that lapses.

use http::Method;

use super::fake::Fake;
use super::*;
use crate::backup::Catalogue;
use crate::backup::entry::{Stored, empty};

fn open(fake: &Fake, is_writable: bool) -> Catalogue {
    Catalogue::read(Box::new(Bucket::new(fake.client(), is_writable).unwrap()), "main".to_owned()).unwrap()
}

fn table(number: u64) -> Stored {
    Stored { name: "00000001.tab".to_owned(), stored: format!("0badcafe-{number:08}.tab"), bytes: 1, crc: 0 }
}

/// Stores a backup of one table, like a release that does not know the index.
fn store(fake: &Fake, number: u64, table: Stored) {
    fake.state().put(&table.stored, "t");
    let backup = Backup { files: vec![table], ..empty(number, number, 1) };
    fake.state().put(&backup.name(), sealed_json::encode(&backup));
}

#[test]
fn the_index_saves_requests_and_never_overrules_the_listing() {
    let fake = Fake::default();
    (1..=600).for_each(|number| store(&fake, number, table(number)));
    drop(open(&fake, true));

    // Another release adds a backup, rewrites one and removes one.
    store(&fake, 601, table(1));
    store(&fake, 300, table(2));
    fake.state().objects.remove(&empty(4, 4, 1).name());
    fake.state().requests = 0;
    let mut catalogue = open(&fake, true);
    assert_eq!(catalogue.prune(597, None).unwrap(), 3);
    let requests = fake.state().requests;
    assert!(requests < 25, "{requests} requests");
    let gone = (1..=600).filter(|number| !fake.state().objects.contains_key(&table(*number).stored));
    assert_eq!(Vec::from_iter(gone), [3, 4, 300]);
    assert_eq!(catalogue.backups(), open(&fake, false).backups());
}

#[test]
fn a_corrupt_index_is_replaced() {
    let fake = Fake::default();
    (1..=20).for_each(|number| store(&fake, number, table(number)));
    fake.state().put(index::NAME, "no gzip");
    for requests in [26, 5] {
        fake.state().requests = 0;
        assert_eq!(open(&fake, true).backups().len(), 20);
        assert_eq!(fake.state().requests, requests);
    }
}

#[test]
fn only_readable_objects_are_shared() {
    let cases = [
        ("STANDARD", true, true, 1, "the oldest is probed"),
        ("STANDARD_IA", true, true, 0, "a newer one is not"),
        ("GLACIER", false, false, 0, "archived"),
        ("DEEP_ARCHIVE", true, false, 0, "retrieved for some days only"),
        ("INTELLIGENT_TIERING", true, true, 1, "in an online tier"),
        ("INTELLIGENT_TIERING", false, false, 1, "in an archive tier"),
        ("STANDARD", false, false, 1, "after a failure, all are probed"),
    ];
    let fake = Fake::default();
    for (number, (class, is_readable, ..)) in (0..).zip(cases) {
        let mut state = fake.state();
        let object = state.put(&table(number).stored, "t");
        (object.class, object.is_readable) = (class, is_readable);
    }
    let catalogue = open(&fake, true);
    for (number, (.., want, requests, why)) in (0..).zip(cases) {
        fake.state().requests = 0;
        assert_eq!(catalogue.check_shared(&table(number)).unwrap().is_ok(), want, "{why}");
        assert_eq!(fake.state().requests, requests, "{why}");
    }
    assert!(catalogue.check_shared(&table(99)).unwrap().is_err(), "missing");
    assert!(catalogue.check_shared(&Stored { bytes: 2, ..table(0) }).unwrap().is_err(), "truncated");
}

#[test]
fn an_archived_entry_does_not_hide_newer_backups() {
    let fake = Fake::default();
    fake.state().put(&empty(1, 1, 1).name(), "").is_readable = false;
    store(&fake, 2, table(2));
    for is_writable in [true, false] {
        let catalogue = open(&fake, is_writable);
        assert_eq!(catalogue.newest().unwrap().number, 2);
        assert!(catalogue.unreadable().next().unwrap().to_string().contains("restore-object"));
    }
}

#[test]
fn a_denied_entry_stops_no_backup_and_keeps_its_files() {
    for count in [1, 3] {
        let fake = Fake::default();
        (1..=count).for_each(|number| store(&fake, number, table(number)));
        fake.state().denied = Some(empty(1, 1, 1).name());
        let mut catalogue = open(&fake, true);
        assert!(catalogue.unreadable().next().unwrap().to_string().contains("AccessDenied"));
        catalogue.add(empty(4, 4, 1)).unwrap();
        catalogue.prune(1, None).unwrap();
        drop(catalogue);
        assert!(fake.state().objects.contains_key(&empty(1, 1, 1).name()));
        assert!((1..=count).all(|number| fake.state().objects.contains_key(&table(number).stored)));

        fake.state().denied = None;
        assert_eq!(open(&fake, true).prune(1, None).unwrap(), 1);
        assert_eq!(Vec::from_iter(fake.state().objects.keys()), [&empty(4, 4, 1).name()]);
    }
}

#[test]
fn a_writer_that_may_read_nothing_is_rejected() {
    let fake = Fake::default();
    store(&fake, 1, table(1));
    fake.state().denied = Some(String::new());
    let error = Catalogue::read(Box::new(Bucket::new(fake.client(), true).unwrap()), "main".to_owned());
    assert!(error.unwrap_err().to_string().contains("s3:GetObject"));
}

#[test]
fn a_lapsed_lock_is_renewed_unless_another_backup_has_run() {
    for meanwhile in ["nothing", "added", "deleted"] {
        let fake = Fake::default();
        (1..=2).for_each(|number| store(&fake, number, table(number)));
        let mut catalogue = open(&fake, true);
        catalogue.end(catalogue.create(&table(9).stored).unwrap(), "").unwrap();
        fake.state().objects.retain(|name, _| !name.starts_with("LOCK"));
        match meanwhile {
            "added" => store(&fake, 3, table(1)),
            "deleted" => _ = fake.state().objects.remove(&table(9).stored),
            _ => {}
        }
        // A failure is final.
        for _ in 0..2 {
            assert_eq!(catalogue.prune(1, None).is_ok(), meanwhile == "nothing", "{meanwhile}");
        }
        drop(catalogue);
        assert_eq!(fake.state().objects.contains_key(&table(1).stored), meanwhile != "nothing");
        assert!(!fake.state().objects.keys().any(|name| name.starts_with("LOCK")));
    }
}

#[test]
fn an_incomplete_listing_is_an_error() {
    for end in ["", "<NextMarker>x</NextMarker>", "<NextContinuationToken>0</NextContinuationToken>"] {
        let fake = Fake::default();
        (1..=3).for_each(|number| store(&fake, number, table(number)));
        fake.state().truncated = Some((4, end));
        for is_writable in [true, false] {
            let listed = Bucket::new(fake.client(), is_writable).and_then(|bucket| bucket.list());
            assert!(listed.unwrap_err().to_string().contains("incomplete listing"), "{end}");
        }
        assert_eq!(fake.state().objects.len(), 6, "{end}");
    }
}

#[test]
fn an_upload_is_complete_if_only_the_response_was_lost() {
    let (fake, bytes) = (Fake::default(), vec![0; object::PART_BYTES + 1]);
    fake.state().put("old", bytes.clone());
    let bucket = Bucket::new(fake.client(), true).unwrap();
    let mut upload = bucket.create("new").unwrap();
    upload.write(&bytes).unwrap();
    fake.state().lost = Some((Method::POST, "uploadId"));
    upload.finish().unwrap();
    assert!(fake.state().lost.is_none());
    let writer = bucket.writer().unwrap().lock();
    assert!(!writer.is_new("new", 1) && !writer.is_new("old", bytes.len() as u64));
}

#[test]
fn a_lock_is_removed_if_only_the_response_was_lost() {
    let fake = Fake::default();
    fake.state().lost = Some((Method::PUT, "LOCK-"));
    Bucket::new(fake.client_with_attempts(1), true).unwrap_err();
    assert!(fake.state().objects.is_empty());
}

#[test]
fn a_change_whose_response_was_lost_is_not_taken_for_another_backup() {
    for (changed, is_added, is_own) in [(1, false, true), (2, true, true), (2, true, false)] {
        let (fake, name) = (Fake::default(), empty(changed, changed, 1).name());
        store(&fake, 1, table(1));
        let mut writer = Writer::open(&fake.client()).unwrap();
        fake.state().objects.retain(|it, _| !it.starts_with("LOCK") && *it != name);
        if is_added {
            fake.state().put(&name, "");
        }
        assert_eq!(writer.check_lock(Some(if is_own { &name } else { "other" })).is_ok(), is_own, "{name}");
    }
}
