//! Runs simulated worlds through the `simtest` binary, one process for each.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};
use simtest::checkers::{
    GUARANTEES, MODEST_CLIENT, OF_AVAILABILITY, OF_NOISE, OF_ONE_MEMBER, OF_RECOVERY, Options,
};
use simtest::workload::Profile;
use simtest::world::plan::{Fault, MoveRole, Outage, Timed};
use simtest::world::{Coverage, Plan, Scenario};

/// Runs the binary, asserts that it succeeds, and parses its JSON output.
fn simtest(arguments: &[&str]) -> Value {
    let ran = Command::new(env!("CARGO_BIN_EXE_simtest")).args(arguments).output().expect("it runs");
    let (printed, errors) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    assert!(ran.status.success(), "{arguments:?}: {printed}{errors}");
    serde_json::from_str(&printed).expect("a report")
}

/// Replays `plan` and returns its report.
fn replay(plan: &impl serde::Serialize) -> Value {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    serde_json::to_writer(std::io::BufWriter::new(&file), plan).expect("the plan is written");
    simtest(&["replay", file.path().to_str().expect("a name")])
}

/// Asserts that each of `names` is above zero in `counts`, which is a report's `coverage` or `judged`.
#[track_caller]
fn assert_counted<'a>(counts: &Value, names: impl IntoIterator<Item = &'a str>) {
    for name in names {
        assert!(counts[name].as_u64() > Some(0), "no {name}: {counts}");
    }
}

/// Shortens `plan` so that its clients stop 2 s after the cluster must have recovered. That time counts from the
/// last replacement of a member, which can end after the other faults, so such a plan keeps its length.
fn shortened(plan: Plan) -> Plan {
    if plan.faults.iter().any(|timed| matches!(timed.fault, Fault::Replace { .. })) {
        return plan;
    }
    let duration_ms = plan.calm_ms + Options::default().recovery.as_millis() as u64 + 2_000;
    let lies_from_ms = plan.lies_from_ms.map(|from_ms| from_ms + duration_ms - plan.duration_ms);
    Plan { duration_ms, lies_from_ms, ..plan }
}

/// Runs `plans`. Together they must reach `floors` and exercise every checker: faults that hit nothing would
/// prove nothing.
fn check_worlds(plans: impl IntoIterator<Item = Plan>, floors: &[(&str, u64)]) {
    check_reports(plans.into_iter().map(|plan| (replay(&plan), plan)), floors);
}

/// Like `check_worlds`, for worlds that have already run.
fn check_reports(reports: impl Iterator<Item = (Value, Plan)>, floors: &[(&str, u64)]) {
    let (mut coverage, mut idle) = (Coverage::default(), BTreeSet::from(GUARANTEES));
    for (report, plan) in reports {
        println!("seed {}: {}", plan.seed, report["coverage"]);
        coverage.add(&serde_json::from_value(report["coverage"].clone()).expect("counts"));
        idle.retain(|guarantee| plan.members == 1 || !OF_ONE_MEMBER.contains(guarantee));
        idle.retain(|guarantee| report["judged"][guarantee].as_u64().unwrap_or(0) == 0);
    }
    assert!(idle.is_empty(), "{idle:?} checked nothing");
    for (what, least) in floors {
        assert!(coverage.0.get(*what) >= Some(least), "too few {what}: {coverage:?}");
    }
}

/// Runs a noisy world that is cut down to two bursts, a power cut in the first one, and the storm. Returns
/// its coverage.
fn short_noisy_world(members: usize, groups: u32, quota_bytes: Option<u64>) -> Value {
    let fault = Fault::PowerCut { after: 1, in_table: false, down_ms: 200 };
    let plan = Plan {
        groups,
        moves_ranges: groups > 1,
        quota_bytes,
        faults: vec![Timed { at_ms: 2_000, member: 0, fault }],
        calm_ms: 3_000,
        duration_ms: 4_500,
        ..Plan::calm(1, members).with_noise()
    };
    let report = replay(&plan);
    assert_counted(&report["judged"], OF_NOISE.into_iter().chain([MODEST_CLIENT]));
    assert_counted(&report["coverage"], ["power_cuts", "shed", "rate_limited"]);
    assert_counted(&report["coverage"], ["heartbeats_in_a_flood", "flood_puts_over_the_heartbeat_bound"]);
    report["coverage"].clone()
}

fn without_clients(shape: Plan) -> Plan {
    Plan {
        joiners: 0,
        grows_at_ms: None,
        shrinks_at_ms: None,
        clients: Vec::new(),
        watchers: 0,
        keepers: 0,
        duration_ms: 0,
        quota_bytes: None,
        ..shape
    }
}

/// Runs a world that has next to nothing but the phase `name`. Returns its coverage.
fn phase_world(shape: Plan, name: &str, phase: Value) -> Value {
    let mut scenario = json!(without_clients(shape));
    scenario[name] = phase;
    replay(&scenario)["coverage"].clone()
}

/// Runs a world that has next to nothing but its availability phase, with a fixed one-way delay and disk
/// step. Returns its coverage.
fn availability_world(members: usize, delay_ms: u64, sync_ms: u64, phase: Value) -> Value {
    availability_world_of(Plan::calm(1, members), delay_ms, sync_ms, phase)
}

/// Like `availability_world`, with the members, groups and sets of `shape`.
fn availability_world_of(shape: Plan, delay_ms: u64, sync_ms: u64, mut phase: Value) -> Value {
    let plan = without_clients(shape);
    phase["network"] = json!({ "min_ms": delay_ms, "max_ms": delay_ms, "lost_one_in": 0 });
    phase["disk"] = json!({ "min_ms": sync_ms, "max_ms": sync_ms });
    let mut scenario = json!(plan);
    scenario["availability"] = phase;
    let report = replay(&scenario);
    assert_counted(&report["judged"], OF_AVAILABILITY);
    report["coverage"].clone()
}

#[test]
#[ignore = "slow"]
fn leases_keep_both_bounds_on_slow_disks_and_through_a_pause() {
    let slow = json!({ "min_ms": 1_000, "max_ms": 1_000 });
    let pause = json!({ "pauses": true, "at_ms": 500, "ms": 14_000 });
    for (members, phase) in
        [(3, json!({ "disks": [slow, slow, slow] })), (1, json!({ "disks": [], "interruption": pause }))]
    {
        assert_eq!(phase_world(Plan::calm(1, members), "lease_time", phase)["leases_timed"], 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_half_alive_member_costs_the_others_a_bounded_log() {
    for (fault, covers, rebuilds) in [
        ("slow_link", "retention_with_a_slow_link", true),
        ("hung_disk", "retention_with_a_hung_disk", true),
        ("burst", "retention_in_a_burst", false),
    ] {
        let coverage = phase_world(Plan::calm(1, 3), "retention", json!({ "fault": fault, "member": 0 }));
        assert_eq!(coverage[covers], 1, "{coverage}");
        assert_eq!(coverage["retention_rebuilds"].is_u64(), rebuilds, "{coverage}");
    }
}

#[test]
#[ignore = "slow"]
fn a_copy_ends_although_its_source_or_its_link_fails() {
    for (fault, step, covers) in [
        (json!("hung_source"), "transfer", "copies_with_a_hung_source"),
        (json!({ "silent_link": 2_500 }), "catch_up", "copies_with_a_silent_link"),
    ] {
        let phase = json!({ "fault": fault, "step": step, "after_ms": 500 });
        assert_eq!(phase_world(Plan::calm(1, 3), "copy", phase)[covers], 1);
    }
}

#[test]
#[ignore = "slow"]
fn the_others_serve_while_a_fault_that_was_aimed_at_an_event_lasts() {
    let transfer = json!({ "move_leader": 1 });
    let cases = [
        ("vote", transfer.clone(), json!({ "power_loss": 1 }), "aimed_at_a_vote"),
        ("election", json!("kill_leader"), json!("pause"), "aimed_at_an_election"),
        ("first_commit", json!("kill_all"), json!("stalled_disk"), "aimed_at_a_first_commit"),
        (
            "transfer",
            transfer,
            json!({ "cut_links": { "deaf": true, "mute": false } }),
            "aimed_at_a_transfer",
        ),
        ("membership", json!({ "replace": 1 }), json!({ "kill": 0 }), "aimed_at_a_membership_change"),
        ("cut", Value::Null, json!("full_disk"), "aimed_at_a_cut"),
        ("lock", Value::Null, json!({ "kill": 1 }), "aimed_at_a_lock"),
        ("flush", Value::Null, json!("stalled_disk"), "aimed_at_a_flush"),
        ("purge", Value::Null, json!({ "power_loss": 0 }), "aimed_at_a_purge"),
        ("compaction", Value::Null, json!("pause"), "aimed_at_a_compaction"),
    ];
    let rounds = cases.iter().map(|(event, cause, strike, _)| {
        let first = json!({ "event": event, "strike": strike, "after_ms": 1, "ms": 100 });
        json!({ "cause": cause, "pair": { "first": first }, "is_lasting": true })
    });
    let coverage = phase_world(Plan { groups: 3, ..Plan::calm(1, 3) }, "rounds", rounds.collect());
    for (event, .., counter) in cases {
        assert_eq!(coverage[counter], 1, "{event}: {coverage}");
    }
}

#[test]
#[ignore = "slow"]
fn a_member_returns_after_a_long_stall_and_a_second_fault() {
    let first = json!({ "event": "compaction", "strike": "stalled_disk", "ms": 60_000 });
    let second = json!({ "strike": { "power_loss": 2 }, "after_ms": 5, "victim": 1, "ms": 500 });
    let rounds = json!([{ "pair": { "first": first, "second": second } }]);
    let coverage = phase_world(Plan::calm(1, 3), "rounds", rounds);
    assert_eq!((&coverage["second_faults"], &coverage["power_cuts"]), (&json!(1), &json!(1)), "{coverage}");
}

#[test]
#[ignore = "slow"]
fn a_member_stays_cut_off_when_the_partition_of_another_ends() {
    let cut = json!({ "cut_links": { "deaf": false, "mute": true } });
    let first = json!({ "event": "first_commit", "strike": cut, "victim": 1, "ms": 1_500 });
    let second = json!({ "event": "first_commit", "strike": cut, "after_ms": 25, "ms": 400 });
    let round =
        json!({ "cause": "kill_all", "pair": { "first": first, "second": second }, "is_lasting": true });
    let coverage = phase_world(Plan { groups: 3, ..Plan::calm(1, 3) }, "rounds", json!([round]));
    assert_eq!(coverage["second_faults"], 1);
}

#[test]
#[ignore = "slow"]
fn the_version_of_a_new_cluster_rises_although_the_leader_loses_power() {
    let first = json!({ "event": "version_rise", "strike": { "power_loss": 1 }, "ms": 200 });
    let mut scenario = json!(Plan { calm_ms: 5_000, duration_ms: 5_000, ..Plan::calm(1, 3) });
    scenario["aims"] = json!([{ "at_ms": 0, "pair": { "first": first } }]);
    let coverage = &replay(&scenario)["coverage"];
    assert_eq!((&coverage["aimed_at_a_version_rise"], &coverage["power_cuts"]), (&json!(1), &json!(1)));
}

#[test]
#[ignore = "slow"]
fn a_lease_expires_across_sets_whose_locks_outlast_a_request() {
    let phase = json!({ "disks": vec![json!({ "min_ms": 1_500, "max_ms": 1_500 }); 6] });
    let coverage = phase_world(Plan { groups: 3, ..Plan::calm(1, 6).with_sets(2) }, "lease_time", phase);
    assert_eq!(coverage["leases_timed"], 1);
}

#[test]
fn revocations_share_commits() {
    let coverage = availability_world(3, 15, 2, json!({ "burst": "revocations" }));
    assert_eq!(coverage["timed_in_revocation_bursts"], 3 * 150, "grants, puts and revocations");
}

#[test]
#[ignore = "slow"]
fn a_burst_of_large_writes_waits() {
    let coverage = availability_world(1, 1, 30, json!({ "burst": "large_writes" }));
    assert_eq!(coverage["timed_in_large_write_bursts"], 100);
}

#[test]
fn clients_leave_a_member_whose_disk_is_full() {
    let coverage = availability_world(3, 1, 2, json!({ "burst": "writes", "fault": "full_disk" }));
    assert!(coverage["timed_with_a_full_disk"].as_u64() > Some(200), "{coverage}");
    assert_eq!(coverage["timed_watches_resumed"], 1, "only the watch on that member ends");
}

#[test]
#[ignore = "slow"]
fn a_leader_keeps_its_quorum_at_a_round_trip_of_one_heartbeat_interval() {
    let phase = json!({ "burst": "writes", "fault": "isolated", "hits_leader": true, "connect_ms": 300 });
    let coverage = availability_world(3, 50, 50, phase);
    assert!(coverage["timed_with_long_round_trips"].as_u64() > Some(200), "{coverage}");
}

#[test]
#[ignore = "slow"]
fn two_members_elect_a_leader_and_serve_on_slow_disks_and_slow_links() {
    for (delay_ms, sync_ms) in [(1, 300), (50, 150), (150, 2)] {
        let phase = json!({ "burst": "writes", "fault": "down", "hits_leader": true });
        let coverage = availability_world(3, delay_ms, sync_ms, phase);
        assert!(coverage["timed_with_a_member_down"].as_u64() > Some(200), "{coverage}");
    }
}

#[test]
#[ignore = "slow"]
fn all_groups_follow_the_home_leader_in_a_partial_partition() {
    let ring = json!({ "burst": "writes", "cuts": [[0, 2], [1, 3], [2, 4], [3, 0], [4, 1]] });
    let coverage = availability_world_of(Plan::calm(1, 5).with_groups(3), 1, 2, ring);
    assert!(coverage["timed_with_cut_links"].as_u64() > Some(200), "{coverage}");
}

#[test]
#[ignore = "slow"]
fn a_home_leader_that_is_cut_off_from_a_set_hands_over() {
    let phase = json!({ "burst": "writes", "cuts": [[0, 3], [0, 4], [0, 5]] });
    let coverage = availability_world_of(Plan { groups: 3, ..Plan::calm(1, 6).with_sets(2) }, 1, 2, phase);
    assert!(coverage["timed_across_sets"].as_u64() > Some(200), "{coverage}");
}

#[test]
#[ignore = "slow"]
fn other_sets_leave_a_former_leader_whose_disk_is_stalled() {
    // In the second world the former leader has a commit without a revision, which it keeps reporting.
    for (groups, sync_ms) in [(3, 2), (5, 6)] {
        let phase = json!({ "burst": "writes", "fault": "stalled_disk", "hits_last_set": true });
        let coverage =
            availability_world_of(Plan { groups, ..Plan::calm(1, 6).with_sets(2) }, 1, sync_ms, phase);
        assert!(coverage["timed_with_a_stalled_disk"].as_u64() > Some(200), "{coverage}");
    }
}

#[test]
#[ignore = "slow"]
fn reads_from_other_sets_do_not_wait_for_a_member_whose_disk_is_full() {
    let phase = json!({ "burst": "writes", "fault": "full_disk" });
    let coverage = availability_world_of(Plan { groups: 4, ..Plan::calm(1, 6).with_sets(2) }, 1, 2, phase);
    assert!(coverage["timed_with_a_full_disk"].as_u64() > Some(200), "{coverage}");
}

#[test]
#[ignore = "slow"]
fn a_member_is_replaced_although_connections_take_over_a_second() {
    let actions = json!([[0, { "replace": { "member": 1, "as_learner": true } }]]);
    let phase = json!({ "burst": "writes", "connect_ms": 1_300, "actions": actions });
    assert_eq!(availability_world(3, 1, 2, phase)["member_changes_before_timing"], 1);
}

#[test]
fn a_member_serves_after_a_transfer_to_one_that_never_starts() {
    let phase = json!({ "burst": "writes", "actions": [[0, { "add": { "is_learner": false } }]] });
    assert_eq!(availability_world(1, 1, 2, phase)["member_changes_before_timing"], 1);
}

#[test]
#[ignore = "slow"]
fn a_full_disk_raises_no_alarm_on_a_slow_link() {
    let coverage = availability_world(3, 250, 2, json!({ "burst": "writes", "fault": "full_disk" }));
    assert!(coverage["timed_with_a_full_disk"].as_u64() > Some(200), "{coverage}");
}

#[test]
#[ignore = "slow"]
fn a_seed_is_one_world_and_a_member_restarts_with_its_dictionaries() {
    // A dictionary needs samples of five keys. The mixed workload has only eight under each prefix.
    let run =
        || replay(&shortened(Plan { compresses: true, profile: Profile::Kubernetes, ..Plan::new(1, 1) }));
    let (first, again) = std::thread::scope(|scope| {
        let other = scope.spawn(run);
        (run(), other.join().expect("no panic"))
    });
    assert_eq!(first, again, "the same from two processes");
    assert!(first["revisions"].as_u64() > Some(500), "clients did something: {first}");
    assert!(first["watch_events"].as_u64() > Some(500), "and watched: {first}");
    let coverage = &first["coverage"];
    assert_counted(coverage, ["compressed_bytes", "dictionaries_added", "starts_with_dictionaries"]);
}

#[test]
fn auth_tokens_are_the_same_in_each_run_of_a_seed() {
    let mut scenario = json!(without_clients(Plan::calm(1, 1)));
    let (network, disk) = (&scenario["network"], &scenario["disk"]);
    scenario["availability"] = json!({ "burst": "logins", "network": network, "disk": disk });
    assert_eq!(replay(&scenario)["digest"].as_str().expect("a digest"), replay(&scenario)["digest"]);
}

#[test]
#[ignore = "slow"]
fn what_failed_once_does_not_fail_again() {
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/cases");
    let mut seen = 0;
    for case in std::fs::read_dir(cases).expect("cases are kept") {
        let path = case.expect("an entry").path();
        let report = simtest(&["replay", path.to_str().expect("a name")]);
        assert!(report["answered"].as_u64() > Some(0), "{path:?} asks for nothing: {report}");
        seen += 1;
    }
    assert!(seen > 0, "{cases} is empty");
}

#[test]
#[ignore = "slow"]
fn worlds_with_faults_hold_every_guarantee() {
    // Seed 4 runs in full, including its availability phase.
    let summary = simtest(&["seeds", "4..5"]);
    assert_eq!(summary["seeds"], 1);
    let others = [2, 5].map(|seed| shortened(Plan::new(seed, 1))).map(|plan| (replay(&plan), plan));
    check_reports(
        others.into_iter().chain([(summary, Plan::new(4, 1))]),
        &[("power_cuts_with_unsynced_data", 4), ("kills", 1), ("stops", 1)],
    );
}

#[test]
#[ignore = "slow"]
fn three_members_are_one_store() {
    check_worlds(
        (1..3).map(|seed| shortened(Plan::new(seed, 3))),
        &[
            ("members_apart", 5),
            ("leader_changes", 3),
            ("power_cuts_with_unsynced_data", 3),
            ("torn_frames", 1),
        ],
    );
}

#[test]
fn repeated_power_cuts_tear_frames() {
    let cut = |n| Timed {
        at_ms: 1_000 * n,
        member: 0,
        fault: Fault::PowerCut { after: n, in_table: false, down_ms: 50 },
    };
    let plan = Plan {
        faults: (1..=16).map(cut).collect(),
        calm_ms: 18_000,
        duration_ms: 18_000,
        ..Plan::calm(2, 1)
    };
    let report = replay(&plan);
    // About half of the power cuts wait for a frame that they can tear.
    assert!(report["coverage"]["torn_frames"].as_u64() >= Some(4), "{report}");
}

#[test]
#[ignore = "slow"]
fn lasting_rot_is_repaired_from_a_peer() {
    let fault = Fault::Rot { bits: 8, ms: 6_000, restart: false };
    let mut plan = Plan {
        faults: vec![Timed { at_ms: 6_000, member: 1, fault }],
        calm_ms: 12_000,
        duration_ms: 12_000,
        ..Plan::calm(2, 3)
    };
    // Only values in sealed segments are repaired one by one.
    plan.sizes.segment_bytes = 64 << 10;
    let report = replay(&plan);
    assert!(report["coverage"]["rot_healed"].as_u64() > Some(0), "{report}");
}

/// Runs a repair world of three members with one round. Returns its coverage.
fn repair_world(round: Value) -> Value {
    let mut scenario = json!(Scenario::of_repair(&Plan::calm(1, 3)));
    (scenario["repair"], scenario["copy"]) = (json!([round]), Value::Null);
    replay(&scenario)["coverage"].clone()
}

#[test]
#[ignore = "slow"]
fn a_rebuild_keeps_the_last_copy_of_a_value_through_a_power_cut() {
    let coverage = repair_world(json!({
        "shape": "last_copy",
        "victims": [
            { "member": 0, "outage": "stop", "files": [["table", "deleted"]] },
            { "member": 1, "values": [0] },
            { "member": 2, "values": [0] },
        ],
        "crashes": [{ "member": 0, "trigger": "copy", "after": 10, "loses_power": true, "down_ms": 100 }],
    }));
    assert_counted(&coverage, ["corrupt_value", "power_cuts", "rebuilds_checked"]);
}

#[test]
#[ignore = "slow"]
fn a_member_sets_aside_an_applied_entry_that_the_majority_has_lost() {
    let coverage =
        repair_world(json!({ "shape": "divergence", "victims": [{ "member": 0 }, { "member": 1 }] }));
    assert!(coverage["installs"].as_u64() > Some(0), "{coverage}");
}

#[test]
#[ignore = "slow"]
fn members_repair_drawn_corruption() {
    let coverage = &simtest(&["seeds", "7..8", "--members", "3", "--repair"])["coverage"];
    assert_counted(coverage, ["rounds_files", "rounds_scattered", "rounds_no_room", "rebuilds_checked"]);
}

#[test]
#[ignore = "slow"]
fn several_groups_are_one_store() {
    // This seed has failed before. Its faults may not depose the leader, so also stop the members that it
    // does not stop early.
    let mut plan = shortened(Plan::new(5031, 3).with_groups(3));
    let stop = |(at_ms, member)| Timed { at_ms, member, fault: Fault::Stop { down_ms: 100 } };
    plan.faults.extend([(1_000, 0), (2_000, 1)].map(stop));
    check_worlds([plan], &[("leader_changes", 1), ("ranges_moved", 10)]);
}

/// Runs a short world of two sets with one fault, and then the availability phase. Each of `covers` must
/// occur.
fn short_world_with_sets(seed: u64, fault: Fault, mut phase: Value, covers: [&str; 2]) {
    let mut scenario = json!(Plan {
        faults: vec![Timed { at_ms: 1_000, member: 0, fault }],
        calm_ms: 3_000,
        duration_ms: 3_500,
        shrinks_at_ms: None,
        joiners: 0,
        grows_at_ms: None,
        groups: 3,
        ..Plan::calm(seed, 6).with_sets(2)
    });
    phase["network"] = json!({ "min_ms": 1, "max_ms": 5, "lost_one_in": 0 });
    phase["disk"] = json!({ "min_ms": 1, "max_ms": 2 });
    scenario["availability"] = phase;
    let report = replay(&scenario);
    assert_counted(&report["coverage"], ["slices_moved", "indexes_checked"].into_iter().chain(covers));
}

#[test]
#[ignore = "slow"]
fn two_replica_sets_are_one_store() {
    let fault = Fault::CrashInMove { role: MoveRole::Target, outage: Outage::Power, down_ms: 200 };
    let phase = json!({ "burst": "revocations", "fault": "down", "hits_leader": true, "connect_ms": 300 });
    short_world_with_sets(1, fault, phase, ["target_crashes_in_a_move", "timed_across_sets"]);
}

#[test]
#[ignore = "slow"]
fn a_set_that_is_down_stops_only_its_own_keys() {
    let fault = Fault::CrashInMove { role: MoveRole::Source, outage: Outage::Kill, down_ms: 200 };
    let phase = json!({ "burst": "writes", "fault": "set_down" });
    short_world_with_sets(2, fault, phase, ["source_crashes_in_a_move", "timed_with_a_set_down"]);
}

#[test]
#[ignore = "slow"]
fn a_set_without_a_quorum_stops_only_its_own_keys() {
    let fault = Fault::CrashInMove { role: MoveRole::HomeLeader, outage: Outage::Power, down_ms: 200 };
    let phase = json!({ "burst": "writes", "fault": "set_without_quorum" });
    short_world_with_sets(
        3,
        fault,
        phase,
        ["home_leader_crashes_in_a_move", "timed_with_a_set_without_quorum"],
    );
}

#[test]
#[ignore = "slow"]
fn a_minority_that_restarts_alone_takes_nothing_back() {
    let summary = replay(&shortened(Plan::new(12, 3)));
    assert_counted(&summary["judged"], OF_RECOVERY);
    for (what, least) in [("blackouts", 2), ("rejected_unconfirmed", 1)] {
        assert!(summary["coverage"][what].as_u64() >= Some(least), "too few {what}: {summary}");
    }
}

#[test]
#[ignore = "slow"]
fn heartbeats_pass_a_noisy_client_that_fills_one_member() {
    let coverage = short_noisy_world(1, 1, Some(1 << 20));
    assert!(coverage["heartbeats_in_the_reserve"].as_u64() > Some(0), "the store never was full: {coverage}");
}

#[test]
#[ignore = "slow"]
fn heartbeats_pass_a_noisy_client_on_three_members() {
    assert_counted(&short_noisy_world(3, 1, None), ["rejected_by_prefix_quota"]);
}

#[test]
#[ignore = "slow"]
fn heartbeats_pass_a_noisy_client_on_three_groups() {
    assert_counted(&short_noisy_world(3, 3, None), ["rejected_by_prefix_quota"]);
}
