//! `keelson backup --from-data-dir`, on the directories of killed members of release 26b16b3.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::Fixture;
use crate::common::paths;
use crate::encrypted_backups::keygen;

const AS_M1: &str =
    "--name=m1 --initial-advertise-peer-urls=unix://m1:2380 --initial-cluster=m1=unix://m1:2380";

impl Fixture {
    pub(super) fn files(&self, dirs: &[&str]) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = dirs.iter().flat_map(|dir| paths(self.dir.path().join(dir)));
        paths.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
    }

    pub(super) fn inspect(&self, dir: &str) -> serde_json::Value {
        serde_json::from_str(&self.run(&format!("inspect {dir} --json")).1).unwrap()
    }

    fn revision(&self) -> i64 {
        let line = self.record.iter().find_map(|line| line.strip_prefix("revision ")).unwrap();
        line.split(' ').next().unwrap().parse().unwrap()
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn directories_stay_unchanged_and_their_backup_has_all_data() {
    for (name, dirs) in [("one-member", &["m1"][..]), ("three-groups", &["m1"]), ("two-sets", &["m5", "m1"])]
    {
        let fixture = Fixture::unpack("26b16b3", name);
        let before = fixture.files(dirs);
        let backup = format!("backup --to=backup --from-data-dir={}", dirs.join(" --from-data-dir="));
        fixture.check(&backup, Ok(&format!("consistent up to revision {}\n", fixture.revision())));
        assert!(fixture.files(dirs) == before, "{name}");
        let entry = fixture
            .files(&["backup"])
            .into_iter()
            .find(|(path, _)| path.extension().is_some_and(|it| it == "backup"));
        assert!(entry.unwrap().1.starts_with(br#"{"format":4,"#), "earlier releases must reject it");

        std::fs::remove_dir_all(fixture.dir.path().join("m1")).unwrap();
        fixture
            .check(&format!("restore --from=backup --data-dir=m1 --bump-revision=0 {AS_M1}"), Ok("restored"));
        let [member] = fixture.start();
        fixture.compare(&member, &["identity ", "member "]).await;
        fixture.check(&backup, Err("in use by another process"));
    }
}

#[test]
fn bad_directories_are_rejected_and_a_missing_set_needs_newest_keys() {
    let fixture = Fixture::unpack("26b16b3", "two-sets");
    std::fs::write(fixture.dir.path().join("m3/JOINING"), "").unwrap();
    std::fs::remove_file(fixture.dir.path().join("m6/CURRENT")).unwrap();
    keygen(fixture.dir.path(), "key");
    for (flags, wanted) in [
        ("--to=b", Err("no directory is of replica set 1")),
        ("--to=b --from-data-dir=m2", Err("m1 and m2 are both of replica set 0")),
        ("--to=b --from-data-dir=m3", Err("had not finished copying")),
        ("--to=b --from-data-dir=m6", Err("m6: it has no file CURRENT")),
        ("--to=b --from-data-dir=m7", Err("cannot back up m7")),
        ("--to=m1/new/b", Err("--to is inside it")),
        (
            "--to=b --newest-keys --recipients-file=key.pub",
            Ok("replica set 1: no directory\nlost: all keys from"),
        ),
    ] {
        fixture.check(&format!("backup --from-data-dir=m1 {flags}"), wanted);
    }
    fixture.check("backup --to=b --list", Ok("offline, newest keys, encrypted"));
    let restored = format!("up to revision {} ", fixture.revision());
    fixture.check("restore --from=b --identity=key --data-dir=new", Ok(&restored));
}

#[test]
fn the_offline_fixture_gives_every_member_the_same_cluster() {
    let fixture = Fixture::unpack("26b16b3", "two-sets");
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../simtest/compat/formats/4/offline-backup.tar.gz");
    compat::archive::unpack(archive, &fixture.dir);
    let cluster = [1, 2, 3, 4, 5, 6].map(|n| format!("m{n}=unix://m{n}:2380")).join(",");
    let ids = [1, 4].map(|n| {
        let flags =
            format!("--name=m{n} --initial-advertise-peer-urls=unix://m{n}:2380 --initial-cluster={cluster}");
        fixture.check(
            &format!("restore --from=backup --data-dir=new{n} --replication-factor=3 {flags}"),
            Ok("restored"),
        );
        let found = fixture.inspect(&format!("new{n}"));
        for field in ["revision", "compacted"] {
            assert_eq!(found[field], fixture.revision(), "{found}");
        }
        found["identity"]["cluster_id"].clone()
    });
    assert_eq!(ids[0], ids[1]);
    assert_ne!(ids[0], fixture.inspect("m1")["identity"]["cluster_id"]);
}
