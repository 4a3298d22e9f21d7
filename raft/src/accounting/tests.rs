//! A recorder under made-up loads, with time paused.

use std::sync::Arc;
use std::time::Duration;

use super::resources::RESOURCES_MAX;
use super::window::SAMPLES_MAX;
use super::{Dice, Part, Phase, Recorder, TICK, merge};
use crate::types::activity::{ClusterEvent, Effect, Query, Report, Sort, Subject};
use crate::types::auth::Caller;

struct Member {
    recorder: Arc<Recorder>,
    dice: Dice,
}

impl Member {
    fn new(seed: u64) -> Member {
        Member { recorder: Arc::new(Recorder::new(seed, || 7)), dice: Dice::new(seed) }
    }

    /// Returns whether it was sampled. Reads are lists.
    fn request(&self, effect: Effect, key: impl FnOnce() -> Vec<u8>, bytes: usize) -> bool {
        let Some(weight) = self.recorder.sample(&self.dice, effect == Effect::Read) else { return false };
        let subject = Subject { method: "Test", effect, key: &key(), bytes };
        let trace = self.recorder.trace(weight, subject, 1, &Caller::Nobody);
        trace.sent(bytes);
        trace.set_outcome("OK");
        true
    }

    fn put(&self, key: &str) -> bool {
        self.request(Effect::Write, || key.into(), 100)
    }

    async fn tick(&self) {
        tokio::time::advance(TICK).await;
        self.recorder.tick();
    }

    fn part(&self, query: &Query) -> Part {
        self.recorder.part(query, 1, "m")
    }

    fn report(&self) -> Report {
        merge(vec![self.part(&Query::default())], &Query::default())
    }
}

#[tokio::test(start_paused = true)]
async fn a_low_load_is_exact_and_expires() {
    let member = Member::new(1);
    for _ in 0..20 {
        assert!((0..200).all(|n| member.put(if n < 150 { "/a/x" } else { "/b/y" })));
        member.tick().await;
    }
    let rows = member.report().prefixes;
    let rounded = |rate: f64| rate.round() as u64;
    let rows: Vec<_> =
        rows.iter().map(|row| (&*row.name, rounded(row.rates.writes), row.rates.error)).collect();
    assert_eq!(rows, [("/a/", 150, 0.0), ("/b/", 50, 0.0)]);
    assert_eq!(rounded(member.report().total.write_bytes), 20_000);
    for _ in 0..10 {
        member.tick().await;
    }
    assert!(member.report().prefixes.is_empty() && !member.report().slowest.is_empty());
    for _ in 0..50 {
        member.tick().await;
    }
    assert!(member.report().slowest.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_hot_key_is_found_among_a_million_prefixes_within_the_stated_error() {
    let mut within = 0;
    for seed in 0..10 {
        let (member, mut sampled) = (Member::new(seed << 32), 0);
        for n in 0..1_250_000 {
            // In strict turns, which would fool a fixed stride.
            let key = || if n % 5 == 0 { "/hot/key".into() } else { format!("/registry/r{n}/a").into() };
            sampled += u32::from(member.request(Effect::Write, key, 100));
            if n % 125_000 == 124_999 {
                member.tick().await;
            }
        }
        assert!(sampled < 3000, "{sampled} samples");
        assert_eq!(member.recorder.resource_writes().len(), RESOURCES_MAX + 1);
        let hot = member.report().keys.remove(0);
        assert!(hot.name == "/hot/key" && hot.rates.error < 5000.0, "{hot:?}");
        within += u32::from((hot.rates.writes - 25_000.0).abs() <= hot.rates.error);

        member.tick().await;
        assert!(member.put("/a"), "sampling ends with the load");
    }
    assert!(within >= 8, "{within} of 10 estimates are within their error");
}

#[tokio::test(start_paused = true)]
async fn one_huge_list_outlasts_a_flood_of_small_ones() {
    let member = Member::new(1);
    member.request(Effect::Read, || "/huge/".into(), 1 << 30);
    for n in 0..50_000 {
        member.request(Effect::Read, || format!("/small/{n}").into(), 10);
    }
    let query = Query { sort: Sort::Bytes, ..Query::default() };
    let report = merge(vec![member.part(&query)], &query);
    let huge = &report.prefixes[0];
    assert_eq!((&*huge.name, huge.rates.read_bytes, huge.rates.error), ("/huge/", f64::from(1 << 30), 0.0));
    assert!((report.total.reads - 50_001.0).abs() < 2.0 * report.total.error, "{:?}", report.total);
    let weight = report.keys[1].rates.reads;
    assert!(weight > 50_000.0 / SAMPLES_MAX as f64, "the flood was thinned: {weight}");
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_request_shows_its_phases_and_a_printable_sender() {
    let member = Member::new(1);
    let address = "[::ffff:192.0.2.1]:9".parse().ok();
    let registration = member.recorder.origins.register(1, address, "certificate", &[b'u'; 1000]);
    let subject = Subject { method: "Put", effect: Effect::Write, key: b"\x1b[2J\\\xff", bytes: 9 };
    let trace = member.recorder.trace(1, subject, 1, &Caller::User { name: "a\n".to_owned(), revision: 1 });
    for (phase, ms) in [(Phase::Queue, 20), (Phase::Raft, 300)] {
        trace.enter(phase);
        tokio::time::advance(Duration::from_millis(ms)).await;
    }
    drop(trace);
    member.put("/quick");
    drop(registration);
    member.put("/quick");

    let report = member.report();
    let slow = &report.slowest[0];
    assert_eq!((slow.total_ms, slow.queue_ms, slow.raft_ms), (320.0, 20.0, 300.0));
    assert_eq!(
        [&slow.key, &slow.outcome, &slow.client.address],
        [r"\x1b[2J\\\xff", "Canceled", "192.0.2.1:9"]
    );
    assert_eq!(slow.client.user_agent, "u".repeat(128) + "...");
    let clients: Vec<_> =
        report.clients.iter().map(|row| (&*row.client.user, &*row.client.address)).collect();
    assert_eq!(clients, [("", ""), (r"a\x0a", "192.0.2.1"), ("certificate", "192.0.2.1")]);
    assert_eq!(member.recorder.resource_writes()[0].writes, 2, "only successes");
}

#[tokio::test(start_paused = true)]
async fn members_add_up_and_what_one_left_out_counts_as_error() {
    let (first, second, query) = (Member::new(1), Member::new(2), Query::default());
    assert!((0..5).all(|_| first.put("/both") && second.put("/both")));
    assert!((0..7).all(|_| first.put("/first")));
    assert!((0..250).all(|n| second.put(&format!("/cold{n}"))));
    let mut parts =
        vec![first.part(&query), second.part(&query), Part::missing(3, "z".into(), "down".into())];
    for (part, time_ms, observer) in [(0, 1000, "a"), (1, 1900, "b"), (1, 2500, "b"), (0, 60_000, "a")] {
        let members = vec![observer.to_owned()];
        parts[part].events.push(ClusterEvent { time_ms, members, ..ClusterEvent::default() });
    }
    let report = merge(parts, &query);
    let rows: Vec<_> =
        report.keys.iter().map(|row| (&*row.name, row.rates.writes, row.rates.error)).collect();
    assert_eq!(rows[..2], [("/both", 10.0, 0.0), ("/first", 7.0, 1.0)]);
    assert_eq!((report.total.writes, report.members[2].missing.as_deref()), (267.0, Some("down")));
    let events: Vec<_> = report.events.iter().map(|event| (event.time_ms, event.members.len())).collect();
    assert_eq!(events, [(60_000, 1), (2500, 1), (1000, 2)]);
}
