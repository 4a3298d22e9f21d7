//! The fixtures that the releases with format version 8 or later add to those in `format3`: the voter m1 with
//! its standby m2, and a recovered member with backups from before and after its recovery.

use super::format3::compare_state;
use super::surface::wait_for_metrics;
use super::{Fixture, Member};
use crate::common::scrape::Scrape;
use crate::common::until;

const RELEASES: &[&str] = compat::RELEASES.split_at(7).1;

#[tokio::test]
#[ignore = "slow"]
async fn a_standby_keeps_its_role_and_follows_the_log() {
    for &release in RELEASES {
        let fixture = Fixture::unpack(release, "standby");
        let [voter, standby] = fixture.start();
        compare_state(&fixture, &voter).await;
        fixture.compare(&voter, &[]).await.write().await;
        assert!(Scrape::of(standby.address).await.value("keelson_is_standby") > 0.0);
        let revision = Scrape::of(voter.address).await.value("etcd_debugging_mvcc_current_revision");
        until(async || {
            Scrape::of(standby.address).await.value("etcd_debugging_mvcc_current_revision") >= revision
        })
        .await;
        // Some metrics appear with the first failure.
        drop(standby);
        wait_for_metrics(release, "standby-metric", &[voter.address]).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_recovered_member_serves_is_backed_up_and_goes_back() {
    // The first digits of each fixture's revision: 0.1.4 added a billion, and later releases count from the clock.
    for (release, revisions) in [
        ("30f283f4", "revisions 10000000"),
        ("d1a992d1", "revisions 63401420916"),
        ("09fabe97", "revisions 63709762868"),
        ("c561b789", "revisions 63905919555"),
    ] {
        let fixture = Fixture::unpack(release, "recovered");
        let run = |words: &str, want: &str| {
            let (succeeded, output) = fixture.run(words);
            assert!(succeeded && output.contains(want) && !output.contains("stale"), "{words}: {output}");
        };
        let [member] = fixture.start();
        fixture.compare(&member, &[]).await.write().await;
        let backup = |member: &Member| format!("backup --to=backup --endpoints={}", member.address);
        run(&backup(&member), revisions);
        drop(member);
        assert!(fixture.run("recover --data-dir=m1 --undo").1.contains("keys were written"));
        run("recover --data-dir=m1 --undo --force", "undone-recovery-1");
        let [member] = fixture.start();
        run(&format!("{} --reinstate --keep=1", backup(&member)), "kept as the newest of another history");
        run("backup --to=backup --check", "revisions 1 to");
        drop(member);
        run("recover --data-dir=m1", "is recovered");

        let fixture = Fixture::unpack(release, "recovered");
        std::fs::remove_dir_all(fixture.dir.path().join("m1")).unwrap();
        fixture.restore();
        let [member] = fixture.start();
        fixture.compare(&member, &["identity ", "member "]).await;
    }
}
