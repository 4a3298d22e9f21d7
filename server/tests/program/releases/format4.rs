//! The fixtures of format version 4, in `simtest/compat/formats/4`. They have the layout of those in `format3`.

use std::path::Path;

use super::Fixture;
use super::format3::{compare_state, json};
use super::record::Client;

#[tokio::test]
#[ignore = "slow"]
async fn two_sets_open_with_all_their_data() {
    let fixture = unpack("two-sets");
    assert_eq!(json(&fixture, "inspect m4")[0]["identity"]["format_version"], 4);
    let members: [_; 6] = fixture.start();
    for member in &members {
        Client::connect(member.address, false).await;
    }
    compare_state(&fixture, &members[0]).await;
    fixture.compare(&members[0], &[]).await.write().await;
}

#[tokio::test]
async fn their_backup_is_restored_with_all_its_data() {
    let fixture = unpack("two-sets-backup");
    fixture.restore();
    let [member] = fixture.start();
    // A restore founds a new cluster.
    fixture.compare(&member, &["identity ", "member "]).await.write().await;
}

fn unpack(name: &str) -> Fixture {
    Fixture::unpack_file(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../simtest/compat/formats/4/{name}.tar.gz")),
    )
}
