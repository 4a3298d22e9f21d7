//! The first start on a directory of an earlier release, which ends the rollback to a cluster version below 10.

use super::record::Client;
use super::{Fixture, flags};
use crate::common::program::{Running, port};
use crate::common::{local, page, until};

#[tokio::test]
#[ignore = "slow"]
async fn a_majority_serves_and_the_last_member_follows_later() {
    for &release in &compat::RELEASES[1..] {
        let name = if release == "1068678" { "three-members" } else { "three-groups" };
        starts_without_m3(&Fixture::unpack(release, name), [1, 2]).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn so_does_a_cluster_that_c561b789_has_held_at_version_9() {
    let fixture = Fixture::unpack("c561b789", "held");
    assert_eq!(fixture.inspect("m1")["identity"]["format_version"], 9);
    starts_without_m3(&fixture, [1, 2]).await;

    let fixture = Fixture::unpack("c561b789", "held-backup");
    fixture.restore();
    fixture.serves_and_continues(&["identity ", "member "]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn so_do_two_sets() {
    for release in &compat::RELEASES[2..] {
        starts_without_m3(&Fixture::unpack(release, "two-sets"), [1, 2, 4, 5, 6]).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_directory_is_marked_without_a_quorum_and_only_by_a_start() {
    let fixture = Fixture::unpack("30f283f4", "three-groups");
    let address = local(port());
    let (before, start) = (fixture.files(&["m1"]), flags(1, address));
    for (words, succeeds) in [
        ("check m1", true),
        ("inspect m1", true),
        ("backup --to=offline --from-data-dir=m1", true),
        (&format!("{start} --max-cluster-version=9"), false),
    ] {
        let (succeeded, output) = fixture.run(words);
        assert_eq!(succeeded, succeeds, "{words}: {output}");
        assert!(fixture.files(&["m1"]) == before, "{words}");
    }
    let (process, lines) = Running::begin(&mut fixture.command(&start));
    lines.find("cluster version is below 10");
    assert_eq!(page(address, "GET", "/readyz").await.status, 503);
    drop(process);
    assert_eq!(fixture.inspect("m1")["identity"]["format_version"], 10);
}

async fn starts_without_m3<const N: usize>(fixture: &Fixture, majority: [usize; N]) {
    let members = fixture.start_members(majority, "");
    let is_at = async |version: u32| {
        let shown = page(members[0].address, "GET", "/version").await.text;
        shown.contains(&format!(r#""keelsoncluster":"{version}""#))
    };
    assert!(is_at(raft::FormatVersion::OLDEST.number()).await, "a higher version needs all members");
    // A member is ready once its own set is, but it reads from all sets.
    Client::connect(members[0].address, false).await;
    fixture.compare(&members[0], &[]).await.write().await;

    let [last] = fixture.start_members([3], "");
    let record = async |address| {
        let mut lines = Client::connect(address, true).await.record().await;
        lines.retain(|line| !line.starts_with("identity "));
        lines
    };
    assert_eq!(record(last.address).await, record(members[0].address).await);
    until(async || is_at(raft::FormatVersion::NEWEST.number()).await).await;
}
