//! Tests the request generators against the model, without a server.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rand::rngs::StdRng;

use super::chance::{generator, permille, prefix_end, skewed, weighted};
use super::knowledge::Knowledge;
use super::kubernetes::Habits;
use super::{Profile, mixed};
use crate::history::Outcome;
use crate::model::{Model, View};
use crate::op::{Answer, Request, Txn, TxnOp};

/// One client that uses the model as its store.
struct Run {
    random: StdRng,
    known: Knowledge,
    habits: Habits,
    model: Model,
    compacted: i64,
    leases: BTreeMap<i64, i64>,
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut known = Knowledge::default();
        (known.newest, known.witnessed, known.request_bytes_max) = (1, 1, 4096);
        Run {
            random: generator(seed, 1),
            known,
            habits: Habits::default(),
            model: Model::new(1),
            compacted: -1,
            leases: BTreeMap::new(),
        }
    }

    /// The next request and its outcome.
    fn step(&mut self, profile: Profile) -> (Request, Outcome) {
        let request = match profile {
            Profile::Mixed if permille(&mut self.random, 20) => {
                mixed::rare(&mut self.random, &mut self.known)
            }
            Profile::Mixed => mixed::next(&mut self.random, &mut self.known),
            Profile::Kubernetes => self.habits.next(&mut self.random, &mut self.known),
        };
        let view =
            View { revision: self.model.revision(), compacted: self.compacted, leases: self.leases.clone() };
        let outcome = match self.model.ask(&view, &request) {
            Ok((mut answer, events)) => {
                if !events.is_empty() {
                    self.model.apply(events);
                }
                if let Answer::Grant { id, ttl, .. } = &mut answer {
                    if *id == 0 {
                        *id = 1_000_000 + self.leases.len() as i64;
                    }
                    self.leases.insert(*id, *ttl);
                }
                match request {
                    Request::Compact { revision, .. } => self.compacted = revision,
                    Request::Revoke { id } => drop(self.leases.remove(&id)),
                    _ => {}
                }
                Outcome::Answered(answer)
            }
            Err(refusal) => Outcome::Refused(refusal),
        };
        self.known.learn(&request, &outcome);
        self.habits.answered(&request, &outcome);
        self.known.witnessed = self.model.revision();
        (request, outcome)
    }
}

#[test]
fn a_seed_asks_the_same_and_another_something_else() {
    let asked = |seed, profile| -> Vec<Request> {
        let mut run = Run::new(seed);
        (0..500).map(|_| run.step(profile).0).collect()
    };
    for profile in [Profile::Mixed, Profile::Kubernetes] {
        assert_eq!(asked(5, profile), asked(5, profile), "{profile:?}");
        assert_ne!(asked(5, profile), asked(6, profile), "{profile:?}");
    }
}

#[test]
fn most_is_answered_and_every_refusal_is_tried() {
    let mut run = Run::new(1);
    let (mut answered, mut granted) = (0, BTreeSet::new());
    let mut refusals = BTreeSet::new();
    for _ in 0..20_000 {
        let compacted = run.compacted;
        let (request, outcome) = run.step(Profile::Mixed);
        match (request, outcome) {
            (Request::Grant { id, .. }, Outcome::Answered(_)) if id != 0 => {
                assert!(granted.insert(id), "lease {id} has a second life");
                answered += 1;
            }
            (Request::Compact { revision, .. }, Outcome::Answered(_)) => {
                assert!(revision > compacted);
                answered += 1;
            }
            (_, Outcome::Answered(_)) => answered += 1,
            (_, Outcome::Refused(refusal)) => drop(refusals.insert(refusal.text)),
            (request, Outcome::Unknown(_)) => panic!("{request:?}: the model always knows"),
        }
    }
    assert!(answered > 16_000, "{answered} of 20,000 answered");
    for text in [
        "etcdserver: key is not provided",
        "etcdserver: duplicate key given in txn request",
        "etcdserver: too many operations in txn request",
        "etcdserver: mvcc: required revision has been compacted",
        "etcdserver: mvcc: required revision is a future revision",
        "etcdserver: requested lease not found",
        "etcdserver: too large lease TTL",
        "etcdserver: invalid sort option",
    ] {
        assert!(refusals.contains(text), "{text:?} is not among {refusals:#?}");
    }
}

#[test]
fn api_servers_write_by_comparing_and_compact_what_they_won() {
    let mut run = Run::new(2);
    let (mut won, mut compactions, mut pages) = (0, 0, 0);
    for _ in 0..30_000 {
        let (request, outcome) = run.step(Profile::Kubernetes);
        match &request {
            Request::Txn(Txn { compare, success, .. }) => {
                assert_eq!((compare.len(), success.len()), (1, 1));
                let (TxnOp::Put(crate::op::Put { key, .. }) | TxnOp::Delete(crate::op::Delete { key, .. })) =
                    &success[0]
                else {
                    panic!("{request:?} writes nothing")
                };
                assert_eq!(key, &compare[0].key, "it compares what it writes");
                let succeeded = matches!(&outcome, Outcome::Answered(Answer::Txn(txn)) if txn.succeeded);
                won += u32::from(succeeded && key == "compact_rev_key");
            }
            Request::Range(range) if range.limit == 50 && range.revision > 0 => {
                assert!(matches!(outcome, Outcome::Answered(_)), "a page goes on");
                pages += 1;
            }
            Request::Compact { .. } => compactions += 1,
            _ => {}
        }
    }
    assert!(pages > 50 && compactions > 5, "{pages} later pages, {compactions} compactions");
    assert!(compactions < won, "the first round only tells a revision: {compactions} of {won}");
}

#[test]
fn choices_stay_within_bounds_and_reach_them() {
    for (prefix, end) in [("a", "b"), ("a\u{7f}", "a\u{80}"), ("", "\0")] {
        let end: Vec<u8> = end.chars().map(|letter| letter as u8).collect();
        let prefix: Vec<u8> = prefix.chars().map(|letter| letter as u8).collect();
        assert_eq!(prefix_end(&prefix), Bytes::from(end), "{prefix:?}");
    }
    assert_eq!(prefix_end(b"a\xff\xff"), Bytes::from_static(b"b"), "the last byte that can grow does");
    assert_eq!(prefix_end(b"\xff"), Bytes::from_static(b"\0"), "nothing comes after");

    let mut random = generator(1, 1);
    let drawn: Vec<usize> = (0..10_000).map(|_| skewed(&mut random, 8)).collect();
    let first = drawn.iter().filter(|at| **at == 0).count();
    assert!(first > 4_000, "half of the draws fall on the first, not {first}");
    assert_eq!(drawn.iter().max(), Some(&7));
    let heavy = (0..10_000).filter(|_| weighted(&mut random, &[(9, true), (1, false)])).count();
    assert!((8_800..9_200).contains(&heavy), "{heavy} of 10,000 with a weight of nine in ten");
}
