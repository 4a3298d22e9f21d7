//! The rules of the budget, with a limit of 1,024: a headroom of 128 and reserves of 32.

use super::ledger::{Class, Entry, Ledger, Stage, Staged, Verdict};
use super::process::Usage;

const LIMIT: usize = 1024;

impl Staged for Stage {
    fn stage(&self) -> Stage {
        *self
    }
}

fn ledger() -> Ledger<Stage> {
    let mut ledger = Ledger::new(Usage { limit: LIMIT, open: Some(40) });
    ledger.has_store = true;
    ledger
}

fn admit(ledger: &mut Ledger<Stage>, class: Class, host: u8, stage: Stage) -> Option<u64> {
    match ledger.admit(class, Entry { host: Some([127, 0, 0, host].into()), connection: stage }) {
        Verdict::Admitted { id, .. } => Some(id),
        Verdict::Wait => None,
    }
}

fn flood(ledger: &mut Ledger<Stage>, class: Class, stage: Stage) {
    for _ in 0..LIMIT {
        admit(ledger, class, 1, stage);
    }
}

fn set_files(ledger: &mut Ledger<Stage>, files: usize) -> Vec<Stage> {
    ledger.update(Usage { limit: LIMIT, open: Some(files + ledger.counts().iter().sum::<usize>()) })
}

#[test]
fn floods_leave_the_headroom_and_each_reserve() {
    let mut ledger = ledger();
    for (has_store, class, want, why) in [
        (false, Class::Metrics, [0, 32, 0, 0], "the store has yet to open its files"),
        (true, Class::Metrics, [0, 792, 0, 0], "what is free may be used"),
        (true, Class::Client, [0, 32, 792, 0], "clients displace the others"),
        (true, Class::Unidentified, [32, 32, 792, 0], "clients are never evicted"),
    ] {
        ledger.has_store = has_store;
        flood(&mut ledger, class, Stage::Silent);
        assert_eq!(ledger.counts(), want, "{why}");
    }
}

#[test]
fn growing_storage_closes_unused_connections_first_and_peers_last() {
    let mut ledger = ledger();
    for _ in 0..100 {
        admit(&mut ledger, Class::Client, 1, Stage::SentRequest);
    }
    flood(&mut ledger, Class::Client, Stage::Silent);
    assert_eq!(set_files(&mut ledger, 104), [], "half of the headroom is left");
    for _ in 0..50 {
        let id = admit(&mut ledger, Class::Unidentified, 2, Stage::SentRequest).expect("it never waits");
        assert_eq!(ledger.promote(id), [Stage::Silent]);
    }
    assert_eq!(set_files(&mut ledger, 704), [Stage::Silent; 600]);
    set_files(&mut ledger, 880);
    assert_eq!(ledger.counts(), [0, 0, 18, 50]);
    set_files(&mut ledger, 1000);
    assert_eq!(ledger.counts(), [0, 0, 3, 3]);
}

#[test]
fn a_peer_handshake_outlasts_a_flood() {
    for (host, stage, of_flood, why) in [
        (2, Stage::Silent, Stage::SentRequest, "the flood comes from another host"),
        (1, Stage::SentBytes, Stage::Silent, "the flood is silent"),
        (1, Stage::SentRequest, Stage::SentBytes, "the flood has no certificate"),
    ] {
        let mut ledger = ledger();
        flood(&mut ledger, Class::Client, Stage::SentRequest);
        flood(&mut ledger, Class::Unidentified, of_flood);
        let id = admit(&mut ledger, Class::Unidentified, host, stage).expect(why);
        flood(&mut ledger, Class::Unidentified, of_flood);
        assert!(ledger.remove(id).is_some(), "{why}");
    }
}
