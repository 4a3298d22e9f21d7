//! Sends the same requests to Keelson and etcd, and compares every response.
//!
//! * `story`: seeded random requests for keys, leases and watches.
//! * `office`: seeded administrative requests, used for every third seed.
//! * `step`: one request and its outcome, as plain data.
//! * `call`: a request to any method by name, also as JSON.
//! * `peer`, `watches`: run the steps against one server.
//! * `etcd`: runs a real etcd.
//! * `recording`: etcd's responses, saved in files.
//! * `sets`: replays the recordings against six members, while ranges move between their replica sets.
//!
//! `cargo test` replays the recordings against Keelson, and needs no etcd.
//! `scripts/tests/compat/differential.sh` runs any number of seeds against both, and makes the recordings.

mod call;
mod etcd;
mod office;
mod peer;
mod recording;
mod sets;
mod step;
mod story;
mod watches;

#[path = "../common/mod.rs"]
mod common;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use common::{Running, served_with, settings, soon};
use etcd::Etcd;
use office::Office;
use peer::Peer;
use server_base::settings::Settings;
use step::{Outcome, Step};
use story::{Story, Teller};

/// Steps that are shown before one that differs.
const SHOWN: usize = 4;

/// Characters of an outcome that are shown.
const SHOWN_CHARACTERS: usize = 3000;

/// A step whose outcomes differ.
struct Difference {
    at: usize,
    text: String,
}

/// A wall clock that advances by a second on each read, because member ids depend on the time.
fn wall_clock() -> u64 {
    static LOOKS: AtomicU64 = AtomicU64::new(0);
    LOOKS.fetch_add(1000, Ordering::Relaxed)
}

/// As [`common::served`], with an advancing wall clock.
fn served(test: impl AsyncFnOnce(&mut Running)) {
    let dir = tempfile::tempdir().expect("a directory");
    served_with(Settings { wall_clock, ..settings(dir.path()) }, dir, test);
}

/// Compares the outcomes of one step.
fn difference(
    at: usize,
    done: &[(Step, Outcome)],
    step: &Step,
    etcd: &Outcome,
    keelson: &Outcome,
) -> Option<Difference> {
    if etcd == keelson {
        return None;
    }
    let mut text = String::new();
    for (step, outcome) in done.iter().rev().take(SHOWN).rev() {
        text += &format!("  before: {}\n      {}\n", shortened(step.text()), shortened(step.show(outcome)));
    }
    text += &format!("  step {at}: {}\n", shortened(step.text()));
    text += &format!(
        "    etcd:    {}\n    keelson: {}\n",
        shortened(step.show(etcd)),
        shortened(step.show(keelson))
    );
    Some(Difference { at, text })
}

fn shortened(text: String) -> String {
    if text.len() < SHOWN_CHARACTERS { text } else { text.chars().take(SHOWN_CHARACTERS).collect() }
}

#[test]
fn keelson_answers_as_etcd_did() {
    let recordings = recording::all();
    assert!(!recordings.is_empty(), "recordings are part of the tests");
    for (name, steps) in recordings {
        assert!(steps.len() > 100, "recording {name} has {} steps", steps.len());
        served(async |running| {
            let mut keelson = Peer::connect(running.client).await;
            let mut done = Vec::new();
            for (at, (step, etcd)) in steps.into_iter().enumerate() {
                let outcome = soon(keelson.take(&step)).await;
                if let Some(difference) = difference(at, &done, &step, &etcd, &outcome) {
                    panic!("recording {name}\n{}", difference.text);
                }
                done.push((step, etcd));
            }
        });
    }
}

fn steps() -> usize {
    std::env::var("STEPS").map_or(2000, |text| text.parse().expect("STEPS is a number"))
}

/// Runs the requests of `seed` against both servers. Returns the steps taken and the first difference.
async fn compare(
    seed: u64,
    etcd: SocketAddr,
    keelson: SocketAddr,
) -> (Vec<(Step, Outcome)>, Option<Difference>) {
    let mut etcd = Peer::connect(etcd).await;
    soon(etcd.until_storage_is_upgraded()).await;
    let mut keelson = Peer::connect(keelson).await;
    let mut story: Box<dyn Teller> =
        if seed.is_multiple_of(3) { Box::new(Office::new(seed)) } else { Box::new(Story::new(seed)) };
    let mut done: Vec<(Step, Outcome)> = Vec::new();
    let mut last = None;
    for at in 0.. {
        let step = if at < steps() {
            story.next_step()
        } else {
            match last.get_or_insert_with(|| story.last_steps().into_iter()).next() {
                Some(step) => step,
                None => return (done, None),
            }
        };
        let (theirs, ours) = tokio::join!(soon(etcd.take(&step)), soon(keelson.take(&step)));
        story.learn(&step, &theirs);
        if let Some(difference) = difference(at, &done, &step, &theirs, &ours) {
            return (done, Some(difference));
        }
        done.push((step, theirs));
    }
    unreachable!("the loop ends with the story")
}

#[test]
#[ignore = "needs etcd: scripts/tests/compat/differential.sh"]
fn keelson_answers_as_etcd_does() {
    let program = etcd::program().expect("ETCD names the program");
    let (mut requests, mut transactions, mut compactions, mut differences) = (0, 0, 0, 0);
    for seed in tiers::seeds(1..4) {
        let etcd = Etcd::start(&program);
        served(async |running: &mut Running| {
            let (done, difference) = compare(seed, etcd.address, running.client).await;
            requests += done.len();
            transactions += done.iter().filter(|(step, _)| matches!(step, Step::Txn(_))).count();
            compactions += done.iter().filter(|(step, _)| matches!(step, Step::Compact(_))).count();
            if let Some(difference) = difference {
                differences += 1;
                println!("seed {seed} differs at step {}\n{}", difference.at, difference.text);
            }
        });
    }
    println!(
        "{requests} requests, {transactions} transactions, {compactions} compactions, {differences} differences"
    );
    assert_eq!(differences, 0);
}

#[test]
#[ignore = "makes the recordings anew; needs etcd: scripts/tests/compat/differential.sh --record"]
fn etcd_is_recorded() {
    let program = etcd::program().expect("ETCD names the program");
    for seed in tiers::seeds(1..4) {
        let etcd = Etcd::start(&program);
        served(async |running: &mut Running| {
            let (done, difference) = compare(seed, etcd.address, running.client).await;
            if let Some(difference) = difference {
                panic!("seed {seed}: only what agrees is recorded\n{}", difference.text);
            }
            recording::write(&format!("story-{seed}"), &done);
        });
    }
}
