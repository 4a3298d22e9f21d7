//! Encrypted and clean backups in a directory. `backups` has those in S3, and `backup_of_sets` those of
//! several sets.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use age::secrecy::ExposeSecret as _;
use server_base::client::{Client, ClientOptions};
use server_base::protocol::pb::etcdserverpb as pb;
use server_tools::backup::{Catalogue, Recipients, SaveOptions, save_cluster};

use crate::backups::expect;
use crate::common::kv::{deletion, put};
use crate::common::program::{Running, keelson, member, outcome, port};
use crate::common::{block_on, connect, local, paths, served, served_with, settings, soon, until};

/// Writes the identity file `name` and the recipients file `name.pub`.
#[expect(deprecated, reason = "the kind of key that age-keygen makes")]
pub(crate) fn keygen(dir: &Path, name: &str) {
    let key = age::x25519::Identity::generate();
    std::fs::write(dir.join(name), format!("# created: now\n{}\n", key.to_string().expose_secret())).unwrap();
    std::fs::write(
        dir.join(format!("{name}.pub")),
        format!("\u{feff}# {name}\r\n\r\n{} \r\n", key.to_public()),
    )
    .unwrap();
}

pub(crate) fn contains(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

/// A working directory with the keys `a` and `b`. `TMPDIR` is its missing subdirectory `tmp`, so staging
/// fails unless a test creates it.
pub(crate) struct Place(tempfile::TempDir);

impl Place {
    pub(crate) fn new() -> Place {
        let dir = tempfile::tempdir().unwrap();
        keygen(dir.path(), "a");
        keygen(dir.path(), "b");
        Place(dir)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn run(&self, args: &str) -> (bool, String) {
        outcome(keelson(&[]).args(args.split_whitespace()).current_dir(&self.0).env("TMPDIR", "tmp").output())
    }

    /// Runs the binary, and checks its outcome as [`expect`] does.
    #[track_caller]
    pub(crate) fn check(&self, args: &str, want: Result<&str, &str>) {
        expect(self.run(args), want);
    }

    pub(crate) fn files(&self, directory: &str) -> BTreeMap<String, Vec<u8>> {
        let entries = std::fs::read_dir(self.path(directory)).unwrap().map(Result::unwrap);
        entries.map(|it| (it.file_name().into_string().unwrap(), std::fs::read(it.path()).unwrap())).collect()
    }

    fn has(&self, directory: &str, text: &str) -> bool {
        self.files(directory).values().any(|bytes| contains(bytes, text))
    }

    /// The files in `enc` that backups share.
    fn shared(&self) -> Vec<String> {
        self.files("enc").into_keys().filter(|name| name.ends_with("Z.age")).collect()
    }

    pub(crate) fn assert_restores(&self, flags: &str, want: (u32, i64)) {
        let dir = tempfile::tempdir().unwrap();
        expect(
            self.run(&format!("restore {flags} --bump-revision 0 --data-dir {}", dir.path().display())),
            Ok("restored"),
        );
        served_with(settings(dir.path()), dir, async |running| {
            assert_eq!(hash(&connect(running.client).await).await, want, "{flags}");
        });
    }
}

/// The hash, and its revision.
pub(crate) async fn hash(client: &Client) -> (u32, i64) {
    let response =
        soon(client.maintenance().hash_kv(pb::HashKvRequest { revision: 0 })).await.unwrap().into_inner();
    (response.hash, response.header.unwrap().revision)
}

#[test]
#[ignore = "slow"]
fn encrypted_backups_are_incremental_and_reveal_nothing() {
    let (place, mut want) = (Place::new(), (0, 0));
    served(async |running| {
        let (client, endpoints) = (connect(running.client).await, format!("--endpoints {}", running.client));
        let backup = |flags: &str| place.run(&format!("backup --to enc {endpoints} {flags}"));
        let size = || place.files("enc").values().map(Vec::len).sum::<usize>();
        soon(put(&client, "/secrets/HIDDEN-1", "HIDDEN".repeat(40_000))).await;
        expect(backup("--recipients-file a.pub --recipients-file b.pub"), Ok("to 2, encrypted"));
        let first = size();
        soon(put(&client, "/secrets/HIDDEN-2", "HIDDEN")).await;
        expect(backup("--recipients-file b.pub --recipients-file a.pub"), Ok("to 3, encrypted"));
        assert!(first > 240_000 && size() < first + 100_000, "{first} bytes, then {}", size());
        for (name, bytes) in place.files("enc") {
            let is_age = bytes.starts_with(b"age-encryption.org/v1\n");
            assert!(
                (is_age || name.ends_with(".backup") || name == "LOCK") && !contains(&bytes, "HIDDEN"),
                "{name}"
            );
        }
        place.check("backup --to enc --list", Ok("to 3, encrypted"));
        place.check("backup --to enc --check --identity a", Ok("no corruption"));
        place.check(
            "diff --from enc --identity b --rev 2..",
            Ok("HIDDEN-2 @3 version 1\n1 created, 0 changed"),
        );
        soon(put(&client, "/secrets/HIDDEN-2", "accident")).await;
        place.check(
            &format!("restore --from enc --identity a --at now --prefix / {endpoints}"),
            Ok("1 reverted"),
        );

        let old = place.shared();
        expect(backup("--recipients-file b.pub --keep 1"), Ok("to 5, encrypted"));
        place.check("check enc", Ok("backups: 1,"));
        assert!(place.shared().iter().all(|name| !old.contains(name)), "a removed key reads no file");
        place.check("backup --to enc --check --identity a", Err("no identity matches"));
        want = hash(&client).await;
    });
    place.assert_restores("--from enc --identity a --identity b", want);
}

#[test]
#[ignore = "slow"]
fn mistakes_and_corruption_are_named_and_write_nothing() {
    let place = Place::new();
    served(async |running| {
        soon(put(&connect(running.client).await, "/secrets/k", "v".repeat(1000))).await;
        let backup = |flags: &str| place.run(&format!("backup --endpoints {} {flags}", running.client));
        let restore = |flags: &str| place.run(&format!("restore --data-dir new {flags}"));
        for _ in 0..2 {
            expect(backup("--to enc --recipients-file a.pub"), Ok("encrypted"));
            expect(backup("--to plain"), Ok("copied"));
        }
        let before = (place.files("enc"), place.files("plain"));
        let private = std::fs::read_to_string(place.path("a")).unwrap().lines().last().unwrap().to_owned();
        for (got, want) in [
            (backup("--to enc --keep 1"), "holds encrypted backups"),
            (backup("--to plain --keep 1 --recipients-file a.pub"), "holds plain backups"),
            (backup("--to new --recipient="), "not one public key"),
            (backup(&format!("--to new --recipient {private}")), "is a private key"),
            (backup("--to new --recipients-file a"), "line 2 is a private key"),
            (backup("--to new --recipients-file a.pub --recipients-file /dev/null"), "has no key"),
            (backup("--to new --recipients-file /dev/zero"), "larger than"),
            (backup("--to new --identity a"), "to encrypt, pass"),
            (backup("--to enc --check"), "--identity"),
            (restore("--from enc"), "--identity"),
            (restore("--from enc --identity b"), "no identity matches"),
            (restore("--from enc --identity a.pub"), "is a public key"),
            (restore(&format!("--from enc --identity {private}")), "No such file"),
            (restore("--from plain --identity a"), "holds plain backups"),
        ] {
            assert!(!got.1.contains(&private), "{want}");
            expect(got, Err(want));
        }
        assert!(before == (place.files("enc"), place.files("plain")));

        let entries: Vec<_> = before.0.iter().filter(|(name, _)| name.ends_with(".backup")).collect();
        let is_in_both = |name: &String| entries.iter().all(|(_, entry)| contains(entry, name));
        let name =
            place.shared().into_iter().filter(is_in_both).max_by_key(|name| before.0[name].len()).unwrap();
        for at in [0, 40, before.0[&name].len() - 1] {
            let mut bytes = before.0[&name].clone();
            bytes[at] ^= 1;
            std::fs::write(place.path("enc").join(&name), bytes).unwrap();
            expect(restore("--from enc --identity a"), Err(&format!("{name} is corrupt")));
            place.check("check enc", Err(&name));
        }
        expect(backup("--to enc --recipients-file a.pub"), Ok("copying it again"));
        place.check("check enc", Ok("backups: 3"));

        for (name, bytes) in &before.1 {
            std::fs::write(place.path("enc").join(name), bytes).unwrap();
        }
        expect(restore("--from enc --identity a"), Err("both plain and encrypted"));
        assert!(!place.path("new").exists());
    });
}

#[test]
fn an_interrupted_backup_leaves_its_files_to_the_next_and_a_corrupt_member_adds_none() {
    let (place, dir) = (Place::new(), tempfile::tempdir().unwrap());
    let data = dir.path().to_owned();
    let mut settings = settings(&data);
    settings.engine.log.tail_bytes = 0;
    served_with(settings, dir, async |running| {
        let client = connect(running.client).await;
        soon(put(&client, "/secrets/k", "v".repeat(200_000))).await;
        let (mut catalogue, mut how) = (Catalogue::open(&place.path("enc")).unwrap(), SaveOptions::default());
        how.recipients = Some(Recipients::load(&[], &[place.path("a.pub")]).unwrap());
        how.rate = Some(10_000);
        let (options, mut told) = (ClientOptions::default(), |_| ());
        tokio::select! {
            saved = save_cluster(&client, &options, &mut catalogue, &how, &mut told) => panic!("{saved:?}"),
            () = until(async || !place.shared().is_empty()) => {}
        }
        let left = place.shared();
        assert!(!place.has("enc", "/secrets/k") && catalogue.backups().is_empty());
        how.rate = None;
        until(async || save_cluster(&client, &options, &mut catalogue, &how, &mut told).await.is_ok()).await;
        assert!(place.has("enc", &left[0]), "the entry lists it");

        let before = place.files("enc");
        // With the value intact, in the log or in memory, the member would rebuild its tables and be corrupt
        // no longer.
        #[allow(clippy::disallowed_methods, reason = "corrupts a file of the running member")]
        let segment = std::fs::OpenOptions::new().write(true).open(data.join("00000001.seg")).unwrap();
        segment.write_all_at(b"rot", 100_000).unwrap();
        for table in paths(&data).into_iter().filter(|path| path.extension().is_some_and(|it| it == "tab")) {
            std::fs::write(&table, vec![0; std::fs::read(&table).unwrap().len()]).unwrap();
        }
        until(async || {
            let error = save_cluster(&client, &options, &mut catalogue, &how, &mut told).await.unwrap_err();
            error.to_string().contains("checkpoint is corrupt")
        })
        .await;
        assert!(before == place.files("enc"));
    });
}

#[test]
#[ignore = "slow"]
fn a_clean_backup_has_only_retained_data() {
    const PASSWORD: &str = "hunter2-Zq8vLx4TmW9pKd7RbN3c";
    let (place, address) = (Place::new(), local(port()));
    let _member = Running::ready(&mut keelson(&member(&place.path("data"), address.port(), port())));
    let backup = |flags: &str| place.run(&format!("backup --endpoints {address} {flags}"));
    let want = block_on(async {
        let client = connect(address).await;
        let fields: String = (0..60).map(|n| format!("field{n}: default value of this field\n")).collect();
        for n in 0..160 {
            let (app, password) = if n % 4 == 0 { ("deleted-app", PASSWORD) } else { ("web", "RETAINED") };
            soon(put(
                &client,
                format!("/registry/pods/{app}/{n}"),
                format!("name: {n}\npassword: {password}\n{fields}"),
            ))
            .await;
        }
        soon(client.kv().delete_range(deletion("/registry/pods/d", "/registry/pods/e"))).await.unwrap();
        for value in ["old", "new"] {
            soon(put(&client, "k", value)).await;
        }
        soon(client.kv().compact(pb::CompactionRequest { revision: 163, physical: true })).await.unwrap();
        hash(&client).await
    });
    expect(backup("--to clean --clean"), Err("TMPDIR"));
    expect(backup("--to tmp --clean"), Err("inside the backup location"));
    expect(backup("--to plain"), Ok("copied"));
    expect(backup("--to clean --clean"), Ok("revisions 163 to 164, clean,"));
    expect(backup("--to enc --clean --recipients-file a.pub"), Ok("clean, encrypted,"));
    for text in [PASSWORD, "deleted-app"] {
        assert!(place.has("plain", text) && !place.has("clean", text), "{text}");
    }
    assert!(place.has("clean", "RETAINED") && !place.has("enc", "RETAINED"));
    assert_eq!(Vec::from_iter(place.files("tmp").into_keys()), ["LOCK"]);
    place.check("diff --from clean --rev 163..", Ok("1 changed"));
    place.assert_restores("--from clean", want);
    place.assert_restores("--from enc --identity a", want);
}

#[test]
fn the_fixture_of_format_4_restores() {
    let place = Place::new();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../simtest/compat/formats/4/encrypted-backup.tar.gz");
    compat::archive::unpack(archive, &place.0);
    let record: serde_json::Value =
        serde_json::from_slice(&std::fs::read(place.path("hashkv.json")).unwrap()).unwrap();
    let hash = record[0]["HashKV"]["hash"].as_u64().unwrap().try_into().unwrap();
    place.check("check backup", Ok("backups: 2"));
    place.assert_restores("--from backup --identity identity.txt", (hash, 5));
}
