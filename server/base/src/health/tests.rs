//! Table tests of the rules: each row changes the facts of a healthy cluster.

use std::path::Path;

use raft::activity::{self, Rejections, WatcherLag};
use raft::request::{Alarm, AlarmKind};

use super::thresholds::*;
use super::*;

const NOW: u64 = 1_800_000_000;
const DAY: u64 = 86_400;
const GIB: u64 = 1 << 30;

type Change = fn(&mut Cluster);

/// Members m0, m1 and so on, in sets of `size`. They started ten minutes ago.
fn healthy(count: u32, size: u32) -> Cluster {
    let metrics = format!(
        "etcd_server_has_leader 1\nkeelson_set_has_leaders 1\netcd_debugging_mvcc_current_revision 100\n\
         etcd_server_quota_backend_bytes {GIB}\netcd_mvcc_db_total_size_in_bytes 4096\nprocess_start_time_seconds {}\n",
        NOW - 600
    );
    let details = Details {
        time_ms: NOW * 1000,
        earlier_revision: 90,
        disk_bytes: Some((50 * GIB, 100 * GIB)),
        syncs: 100,
        shared_flags: vec![("election-timeout".into(), "1000".into()), ("max-txn-ops".into(), "128".into())],
        ..Details::default()
    };
    let report = Report {
        metrics: Metrics(metrics),
        readiness: Readiness::Ready,
        clock_offset_ms: Some(0),
        details: Some(details),
        ..Report::default()
    };
    let member = |n: u32| Member {
        id: n.into(),
        name: format!("m{n}"),
        set: Some(n / size),
        client_urls: vec![format!("http://m{n}:2379")],
        peer_urls: vec![format!("http://m{n}:2380")],
        release: Some("0.3.0".to_owned()),
        cluster_versions: Some((10, 10)),
        contact: Contact::Responded,
        report: Some(report.clone()),
        ..Member::default()
    };
    Cluster { id: 1, time_ms: NOW * 1000, members: (0..count).map(member).collect(), ..Cluster::default() }
}

impl Cluster {
    fn report(&mut self, n: usize) -> &mut Report {
        self.members[n].report.as_mut().expect("a report")
    }

    fn of(&mut self, n: usize) -> &mut Details {
        self.report(n).details.as_mut().expect("details")
    }

    fn set(&mut self, n: usize, series: &str, value: u64) -> &mut Cluster {
        let text = &mut self.report(n).metrics.0;
        let others = text.lines().filter(|line| !line.starts_with(&format!("{series} ")));
        *text = others.fold(format!("{series} {value}\n"), |text, line| text + line + "\n");
        self
    }

    fn set_all(&mut self, series: &str, value: u64) -> &mut Cluster {
        for n in 0..self.members.len() {
            if self.members[n].report.is_some() {
                self.set(n, series, value);
            }
        }
        self
    }

    fn lose(&mut self, n: usize, contact: Contact) -> &mut Cluster {
        (self.members[n].contact, self.members[n].report) = (contact, None);
        self
    }

    fn kill(&mut self, n: usize) -> &mut Cluster {
        self.lose(n, Contact::Down("refused".to_owned()))
    }

    fn add(&mut self, role: Role) -> &mut Cluster {
        self.members.push(Member { role, ..healthy(4, 4).members.remove(3) });
        self
    }

    fn with_history(&mut self, history_bytes: u64) -> &mut Cluster {
        self.space = Some(Space { live_bytes: 10, history_bytes, ..Space::default() });
        self.set_all("etcd_mvcc_db_total_size_in_bytes", GIB / 2)
    }

    fn with_watcher(&mut self, lag_revisions: u64) -> &mut Cluster {
        let watcher =
            WatcherLag { member: "m1".into(), key: "/secret".into(), lag_revisions, ..Default::default() };
        self.activity.get_or_insert_default().watchers.push(watcher);
        self
    }

    fn quota(&mut self, kind: &str, used: u64) -> &mut Cluster {
        self.set_all(&format!(r#"keelson_quota_limit_keys{{kind="{kind}",prefix="/secret"}}"#), 100);
        self.set_all(r#"keelson_quota_used_keys{prefix="/secret"}"#, used)
    }

    fn expires(&mut self, days: u64) -> &mut Cluster {
        self.set(
            1,
            r#"keelson_certificate_expiry_timestamp_seconds{certificate="ca",port="peer"}"#,
            NOW + days * DAY,
        )
    }

    fn aged(&mut self) -> &mut Cluster {
        self.set_all("process_start_time_seconds", NOW - 9 * DAY)
    }

    fn backed_up(&mut self, hours_ago: u64) -> &mut Cluster {
        self.set(1, r#"keelson_last_backup_timestamp_seconds{kind="snapshot"}"#, NOW - hours_ago * 3600)
    }
}

fn changed(mut cluster: Cluster, change: Change) -> Cluster {
    change(&mut cluster);
    cluster.measure_lags();
    cluster
}

/// The findings as `name(members)`, with `!` before a critical one.
fn brief(cluster: &Cluster) -> String {
    let brief = |finding: &Finding| {
        let mark = if finding.severity == Severity::Critical { "!" } else { "" };
        format!("{mark}{}({})", finding.name, finding.members.join(","))
    };
    Vec::from_iter(findings(cluster).iter().map(brief)).join(" ")
}

/// Changes to three healthy members, and their findings. A row without findings stays just within a limit.
#[rustfmt::skip]
const THREE: &[(Change, &str)] = &[
    (|_| {}, ""),
    (|c| _ = c.kill(2), "!quorum-at-risk(m2) member-down(m2)"),
    (|c| _ = c.lose(2, Contact::Hung(String::new())), "!quorum-at-risk(m2) member-stalled(m2)"),
    (|c| c.of(2).disk_wait_ms = 5001, "!quorum-at-risk(m2) member-stalled(m2)"),
    (|c| c.of(2).disk_wait_ms = 5000, ""),
    (|c| _ = c.kill(1).kill(2), "!quorum-lost(m1,m2) member-down(m1) member-down(m2)"),
    (|c| _ = c.set_all("etcd_server_has_leader", 0), "!quorum-lost()"),
    (|c| _ = c.set(2, "etcd_server_has_leader", 0), "!quorum-at-risk(m2) !member-without-leader(m2)"),
    (|c| _ = c.lose(1, Contact::NotAsked).lose(2, Contact::NotAsked), ""),
    (|c| _ = c.lose(2, Contact::Responded), ""),
    (|c| c.members.truncate(2), "!quorum-at-risk()"),
    (|c| c.members.truncate(1), ""),
    (|c| _ = c.set(2, "etcd_debugging_mvcc_current_revision", 89), "member-lagging(m2)"),
    (|c| _ = c.set(2, "etcd_debugging_mvcc_current_revision", 90), ""),
    (|c| c.report(2).readiness = Readiness::Unready("disk full".into()), "!quorum-at-risk(m2) member-not-ready(m2)"),
    (|c| c.report(1).unreachable = vec![2], "member-cut-off(m1,m2)"),
    (|c| c.report(0).unreachable = vec![1, 2], "member-cut-off(m0)"),
    (|c| c.kill(2).report(0).unreachable = vec![2], "!quorum-at-risk(m2) member-down(m2)"),
    (|c| c.add(Role::Learner).kill(3).members[3].client_urls.clear(), "member-never-started(m3)"),
    (|c| c.kill(2).members[2] = Member { id: 2, set: Some(0), contact: Contact::Down(String::new()), ..Member::default() }, "!quorum-at-risk(2) member-down(2)"),
    (|c| _ = c.add(Role::Learner), "learner-not-promoted(m3)"),
    (|c| _ = c.add(Role::Learner).set(3, "process_start_time_seconds", NOW - 60), ""),
    (|c| _ = c.add(Role::Standby).set(3, "etcd_debugging_mvcc_current_revision", 1), ""),
    (|c| _ = c.add(Role::Standby).set(0, r#"keelson_standby_lag_seconds{standby="3"}"#, 31), "standby-lagging(m3)"),
    (|c| _ = c.add(Role::Standby).set(0, r#"keelson_standby_lag_seconds{standby="3"}"#, 30), ""),
    (|c| (0..6).for_each(|term| c.of(term % 2).elections.push((0, term as u64))), "frequent-elections(m0,m1)"),
    (|c| (0..15).for_each(|n| c.of(n % 3).elections.push((0, n as u64 / 3))), ""),
    (|c| c.of(0).elections = (0..6).map(|group| (group, 2)).collect(), ""),
    (|c| c.add(Role::Standby).of(3).elections = (0..6).map(|term| (0, term)).collect(), ""),
    (|c| c.alarms.push(Alarm { member: 1, kind: AlarmKind::NoSpace }), "!alarm-nospace(m1)"),
    (|c| c.alarms.push(Alarm { member: 9, kind: AlarmKind::Corrupt }), "!alarm-corrupt()"),
    (|c| c.of(1).found_corruption = true, "corruption(m1)"),
    (|c| _ = c.set(1, "keelson_mended_total", 1), ""),
    (|c| c.set(1, "keelson_mended_total", 1).report(1).details = None, "corruption(m1)"),
    (|c| c.of(1).found_divergence = true, "!member-diverged(m1)"),
    (|c| _ = c.set(1, "keelson_diverged_bytes", 1), "!member-diverged(m1)"),
    (|c| c.of(1).disk_bytes = Some((GIB / 2, 100 * GIB)), "disk-nearly-full(m1)"),
    (|c| c.of(1).disk_bytes = Some((2 * GIB, 100 * GIB)), ""),
    (|c| _ = c.set(1, "keelson_engine_short_of_space", 1), "!disk-nearly-full(m1)"),
    (|c| _ = c.set(1, "etcd_mvcc_db_total_size_in_bytes", GIB / 100 * 91), "quota-nearly-full(m1)"),
    (|c| _ = c.set(1, "etcd_mvcc_db_total_size_in_bytes", GIB / 100 * 90), ""),
    (|c| _ = c.quota("hard", 91), "prefix-quota()"),
    (|c| _ = c.quota("hard", 90), ""),
    (|c| _ = c.quota("soft", 101), "prefix-quota()"),
    (|c| _ = c.quota("soft", 100), ""),
    (|c| _ = c.with_history(11), "history-not-compacted(m0,m1,m2)"),
    (|c| _ = c.with_history(10), ""),
    (|c| c.with_history(11).of(1).has_auto_compaction = true, ""),
    (|c| _ = c.with_history(11).set_all("etcd_debugging_mvcc_compact_revision", 5), ""),
    (|c| _ = c.with_history(11).set_all("etcd_debugging_mvcc_compact_revision", 5).aged().backed_up(1), "history-not-compacted(m0,m1,m2)"),
    (|c| c.of(1).slow_syncs = 3, "slow-syncs(m1)"),
    (|c| c.of(1).slow_syncs = 2, ""),
    (|c| (c.of(1).slow_syncs, c.of(1).syncs) = (9, 1000), ""),
    (|c| c.of(1).rejected = 1, "requests-rejected(m1)"),
    (|c| (c.of(1).rejected, c.of(1).rejected_system) = (1, 1), "!requests-rejected(m1)"),
    (|c| _ = c.with_watcher(1001), "watcher-lagging(m1)"),
    (|c| _ = c.with_watcher(1000), ""),
    (|c| _ = c.with_watcher(5000).set_all("etcd_debugging_mvcc_current_revision", 9000), ""),
    (|c| _ = c.expires(14), ""),
    (|c| _ = c.expires(13), "certificate-expires(m1)"),
    (|c| _ = c.expires(1), "!certificate-expires(m1)"),
    (|c| c.of(1).peer_certificates.get_or_insert_default().own_rejection = Some("revoked".into()), "!certificate-rejected(m1)"),
    (|c| c.report(2).clock_offset_ms = Some(-1001), "clock-differs(m2)"),
    (|c| c.report(2).clock_offset_ms = Some(1000), ""),
    (|c| (1..3).for_each(|n| c.report(n).clock_offset_ms = Some(5000)), "clock-differs(m0)"),
    (|c| c.members[1].release = Some("0.2.0".into()), "releases-differ(m1)"),
    (|c| c.members[1].cluster_versions = Some((9, 10)), "version-held(m1)"),
    (|c| c.of(1).shared_flags[1].1 = "64".into(), "flags-differ(m1)"),
    (|c| c.of(1).shared_flags[0].1 = "2000".into(), "flags-differ(m1)"),
    (|c| c.of(1).shared_flags[0].1 = "3000".into(), ""),
    (|c| _ = c.set(1, "etcd_server_quota_backend_bytes", 2 * GIB), "flags-differ(m1)"),
    (|c| _ = c.aged(), "backup-missing()"),
    (|c| _ = c.aged().backed_up(27), "backup-old(m1)"),
    (|c| _ = c.aged().backed_up(26), ""),
    (|c| _ = c.backed_up(27), "backup-old(m1)"),
    (|c| c.backed_up(27).report(0).details = None, "backup-old(m1)"),
    (|c| c.of(1).move_idle_ms = 300_001, "move-stuck()"),
    (|c| c.of(1).move_idle_ms = 300_000, ""),
    (|c| c.gaps.push(Gap { member: Some(1), reason: "\x1b[2J".into(), ..Gap::default() }), "not-examined(m1)"),
];

#[test]
fn each_fault_of_three_members_has_its_findings() {
    for (row, (change, want)) in THREE.iter().enumerate() {
        assert_eq!(brief(&changed(healthy(3, 3), *change)), *want, "row {row}");
    }
}

#[test]
fn each_replica_set_has_its_own_quorum_and_quota() {
    let table: [(Change, &str); 6] = [
        (|_| {}, ""),
        (|c| (2..9).for_each(|n| c.lose(n, Contact::NotAsked).members[n].set = None), ""),
        (|c| _ = c.kill(4), "!quorum-at-risk(m4) member-down(m4)"),
        (
            |c| _ = c.kill(4).kill(5).set(3, "keelson_set_has_leaders", 0),
            "!quorum-lost(m4,m5) member-down(m4) member-down(m5)",
        ),
        (
            |c| _ = c.kill(1).kill(2).set_all("etcd_server_has_leader", 0),
            "!quorum-lost(m1,m2) member-down(m1) member-down(m2)",
        ),
        (|c| (3..6).for_each(|n| _ = c.set(n, "etcd_server_quota_backend_bytes", 2 * GIB)), ""),
    ];
    for (change, want) in table {
        assert_eq!(brief(&changed(healthy(9, 3), change)), want);
    }
    let evidence = |count| findings(healthy(count, 3).kill(1)).remove(0).evidence;
    assert!(evidence(9).contains("replica set 0") && !evidence(3).contains("set"));
}

#[test]
fn a_member_may_stop_only_if_the_others_can_do_without_it() {
    let table: [(u32, u32, Change, &str); 14] = [
        (3, 3, |_| {}, ""),
        (
            3,
            3,
            |c| c.of(0).peer_certificates.get_or_insert_default().own_rejection = Some("revoked".into()),
            "revoked",
        ),
        (1, 1, |_| {}, "would keep 0 of 1 voters, and needs 1"),
        (3, 3, |c| _ = c.kill(0), ""),
        (3, 3, |c| _ = c.kill(1), "m1 is down"),
        (5, 5, |c| _ = c.kill(1), "m1 is down"),
        (3, 3, |c| _ = c.set(1, "etcd_debugging_mvcc_current_revision", 1), "m1 is 99 revisions"),
        (3, 3, |c| c.report(1).unreachable = vec![2], "m1 is cut off from m2"),
        (3, 3, |c| c.report(1).unreachable = vec![0], ""),
        (3, 3, |c| _ = c.lose(1, Contact::Responded), "m1 did not report"),
        (3, 3, |c| _ = c.add(Role::Standby).kill(3), ""),
        (9, 3, |c| _ = c.kill(4), ""),
        (9, 3, |c| _ = c.kill(4).kill(5), "replica set 1 would keep 1"),
        (9, 3, |c| c.kill(4).members[4].set = None, "the replica set of m4 is unknown"),
    ];
    for (row, (count, size, change, want)) in table.into_iter().enumerate() {
        let cluster = changed(healthy(count, size), change);
        let obstacles = obstacles_to_stopping(&cluster, &cluster.members[0]).join("; ");
        assert!(
            obstacles.contains(want) && obstacles.is_empty() == want.is_empty(),
            "row {row}: {obstacles}"
        );
    }
}

#[test]
fn views_from_both_sides_of_a_partition_show_a_member_that_is_cut_off_and_not_down() {
    let majority = changed(healthy(3, 3), |c| {
        c.applied_index = 7;
        c.kill(2);
        (0..2).for_each(|n| c.report(n).unreachable = vec![2]);
    });
    // It still lists a member that was removed, and its offset is relative to its own clock.
    let minority = changed(healthy(4, 4), |c| {
        c.kill(0).kill(1).kill(3).set(2, "etcd_server_has_leader", 0).report(2).clock_offset_ms = Some(9000);
    });
    let merged = Cluster::merge(vec![minority, majority]).expect("there are views");
    assert_eq!(brief(&merged), "!quorum-at-risk(m2) !member-without-leader(m2) member-cut-off(m2)");
}

#[test]
fn findings_name_keys_unless_those_are_removed_and_have_no_control_characters() {
    let cluster = changed(healthy(3, 3), |c| {
        c.with_watcher(5000).with_history(11).quota("soft", 101).of(0).rejected = 1;
        c.space.as_mut().expect("set above").prefix = Some(("/secret".into(), 21));
        let client = activity::ClientName { user: "u\x1b[2J".into(), ..Default::default() };
        let rejections = Rejections { client, prefix: "/secret".into(), per_second: 1.0 };
        c.activity.get_or_insert_default().rejections.push(rejections);
        c.members[0].name = "m\n0".into();
    });
    let (shown, hidden) = (findings(&cluster), findings(&cluster.without_key_names()));
    assert_eq!((shown.len(), hidden.len()), (4, 4));
    for (shown, hidden) in shown.iter().zip(&hidden) {
        assert!(
            shown.evidence.contains("/secret") && !hidden.evidence.contains("secret"),
            "{shown:?} {hidden:?}"
        );
        assert!(!shown.members.iter().chain([&shown.evidence]).any(|text| text.contains(char::is_control)));
    }
}

fn repository_file(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).expect(path)
}

fn all_findings() -> Vec<Finding> {
    let several_sets = findings(healthy(9, 3).kill(4).kill(5));
    THREE
        .iter()
        .flat_map(|(change, _)| findings(&changed(healthy(3, 3), *change)))
        .chain(several_sets)
        .collect()
}

#[test]
fn each_finding_is_in_the_manual_and_points_to_a_section_of_it() {
    let listed = repository_file("docs/operate/troubleshooting.md");
    for Finding { name, manual, .. } in all_findings() {
        assert!(listed.contains(&format!("`{name}`")), "troubleshooting.md lacks {name}");
        let (page, anchor) = manual.split_once('#').unwrap_or((&manual, ""));
        let slug = |heading: &str| {
            heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-").replace('\'', "")
        };
        let has_anchor =
            repository_file(page).lines().any(|line| line.starts_with('#') && slug(line) == anchor);
        assert!(anchor.is_empty() || has_anchor, "{manual}");
    }
}

/// Every alert is listed, so a new one needs a decision. Alerts also wait before they fire, which the rules do not.
#[test]
fn the_alerts_have_the_same_thresholds_and_severities() {
    let (days, hours) = (|limit: std::time::Duration| limit.as_secs() / DAY, BACKUP_AGE.as_secs() / 3600);
    let corruption = format!("[{}h]) > 0", CORRUPTION_WINDOW.as_secs() / 3600);
    let shared = [
        ("QuorumLost", "quorum-lost", vec![]),
        ("SetWithoutLeader", "quorum-lost", vec![]),
        ("SetUnavailable", "quorum-lost", vec![]),
        (
            "QuorumAtRisk",
            "quorum-at-risk",
            vec!["<= floor((keelson:members - keelson:learners > 1) / 2) + 1".to_owned()],
        ),
        ("MemberDown", "member-down", vec![]),
        ("NoLeader", "member-without-leader", vec![]),
        (
            "FrequentElections",
            "frequent-elections",
            vec![format!("[{}m]", ELECTION_WINDOW.as_secs() / 60), format!(">= {ELECTIONS}\n")],
        ),
        (
            "SlowSyncs",
            "slow-syncs",
            vec![format!("quantile({SYNC_QUANTILE},"), format!("> {} ", SLOW_SYNC.as_secs_f64())],
        ),
        ("SystemRequestsShed", "requests-rejected", vec!["> 0\n".to_owned()]),
        ("RequestsShed", "requests-rejected", vec!["> 0\n".to_owned()]),
        ("SoftQuotaExceeded", "prefix-quota", vec![]),
        (
            "HardQuotaNearlyFull",
            "prefix-quota",
            ["bytes", "keys"].map(|unit| format!(" {FULL} * keelson_quota_limit_{unit}")).into(),
        ),
        ("MoveStuck", "move-stuck", vec![format!("[{}m]) == 0", MOVE_IDLE.as_secs() / 60)]),
        ("NoRecentBackup", "backup-old", vec![format!("> {hours} * 3600\n"), format!("offset {hours}h")]),
        (
            "CertificateExpiresSoon",
            "certificate-expires",
            vec![format!("< {} * 86400\n", days(EXPIRY_WARNING))],
        ),
        (
            "CertificateExpiring",
            "certificate-expires",
            vec![format!("< {} * 86400\n", days(EXPIRY_CRITICAL))],
        ),
        (
            "Damage",
            "corruption",
            vec![format!("damages_total{corruption}"), format!("mended_total{corruption}")],
        ),
        ("MembersDiffer", "member-diverged", vec![corruption.clone()]),
        ("StandbyBehind", "standby-lagging", vec![format!("> {}\n", STANDBY_LAG.as_secs())]),
    ];
    let only_alerts = [
        "BackupBehind",
        "RequestsFailing",
        "SystemRequestsSlow",
        "DrainStuck",
        "ResourceFillsQuota",
        "PeersRefused",
        "MemberFarBehind",
        "MemberCannotKeepUp",
    ];
    let (file, findings) = (repository_file("charts/keelson/files/alerts.yaml"), all_findings());
    let alerts =
        Vec::from_iter(file.split("- alert: Keelson").skip(1).filter_map(|alert| alert.split_once('\n')));
    assert_eq!(alerts.len(), shared.len() + only_alerts.len());
    for (alert, text) in alerts.into_iter().filter(|(alert, _)| !only_alerts.contains(alert)) {
        let (_, name, parts) = shared.iter().find(|(known, ..)| *known == alert).expect(alert);
        parts.iter().for_each(|part| assert!(text.contains(part), "Keelson{alert} lacks {part:?}"));
        let severity =
            if text.contains("{severity: critical}") { Severity::Critical } else { Severity::Warning };
        assert!(
            findings.iter().any(|it| it.name == *name && it.severity == severity),
            "Keelson{alert}: {severity:?}"
        );
    }
}
