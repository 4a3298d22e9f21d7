//! The fixtures that the releases with format version 10 or later add: a restored member before and after its first
//! start, and a location that was followed.

use super::Fixture;

const RELEASE: &str = "c561b789";

#[tokio::test]
#[ignore = "slow"]
async fn a_restored_member_opens_before_and_after_its_bump() {
    let fixture = Fixture::unpack(RELEASE, "restored");
    fixture.serves_and_continues(&[]).await;

    let directory = |name| fixture.dir.path().join(name);
    std::fs::remove_dir_all(directory("m1")).unwrap();
    std::fs::rename(directory("unstarted"), directory("m1")).unwrap();
    let [member] = fixture.start();
    let first = crate::common::kv::put(&member.address, "new", "").await;
    assert!(first > 6_000_000_000_000, "{first}");
    let served = super::Client::connect(member.address, false).await.record().await;
    let restored = fixture.record.iter().filter(|it| it.starts_with("key ") && !it.contains("/a/counter"));
    let lost = Vec::from_iter(restored.filter(|line| !served.contains(line)));
    assert!(lost.is_empty(), "{lost:?}");
}

#[test]
fn a_followed_location_has_every_revision() {
    let dir = tempfile::tempdir().unwrap();
    compat::archive::unpack(compat::release_file(RELEASE, "followed.tar.gz"), &dir);
    let fixture = Fixture { dir, record: Vec::new() };
    fixture.check("check backup --identity identity.txt", Ok("all intact"));
    // Only increments have revisions 2 and 3, and those after 4.
    for (revisions, want) in [("1..3", "2 created"), ("4..", "3 changed")] {
        fixture.check(&format!("diff --from backup --identity identity.txt --rev {revisions}"), Ok(want));
    }
    fixture.check("restore --from backup --identity identity.txt --data-dir m1", Ok("up to revision 7"));
}
