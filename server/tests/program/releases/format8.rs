//! The fixture that the releases with format version 8 or later add to those in `format3`: the voter m1, and
//! its standby m2.

use super::format3::compare_state;
use super::surface::wait_for_metrics;
use super::{Fixture, Member};
use crate::common::scrape::Scrape;
use crate::common::{page, until};

const RELEASES: [&str; 1] = ["30f283f4"];

#[tokio::test]
async fn a_standby_keeps_its_role_and_follows_the_log() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release, "standby");
        let [voter, standby] = fixture.start();
        compare_state(&fixture, &voter).await;
        fixture.compare(&voter, &[]).await.write().await;
        assert!(metrics(&standby).await.value("keelson_is_standby") > 0.0);
        let revision = metrics(&voter).await.value("etcd_debugging_mvcc_current_revision");
        until(async || metrics(&standby).await.value("etcd_debugging_mvcc_current_revision") >= revision)
            .await;
        // Some metrics appear with the first failure.
        drop(standby);
        wait_for_metrics(release, "standby-metric", &[voter.address]).await;
    }
}

async fn metrics(member: &Member) -> Scrape {
    Scrape::new(&page(member.address, "GET", "/metrics").await.text)
}
