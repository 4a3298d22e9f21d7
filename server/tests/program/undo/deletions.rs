//! `--before-delete`: each deleted key returns with its own last value, and no other key changes.

use super::{Cluster, built_in, object, terminating};
use crate::backups::expect;

const DEFINITION: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";

impl Cluster {
    /// Runs writes such as `a=1`, deletions such as `-a`, `backup` and `compact`.
    async fn play(&self, script: &str) {
        for word in script.split(' ') {
            match (word, word.split_once('=')) {
                (_, Some((key, value))) => _ = self.put(key, value).await,
                ("backup", _) => expect(self.run("backup --to backups"), Ok("")),
                ("compact", _) => self.compact().await,
                _ => self.delete(word.strip_prefix('-').unwrap()).await,
            }
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn each_key_returns_with_its_last_value_and_live_keys_keep_theirs() {
    for flags in ["", "--raft-groups=3 --raft-boundaries=k/b,k/d"] {
        for (ending, source) in [("k/z=new", ""), ("k/z=new backup compact", " --from backups")] {
            let cluster = Cluster::new(1, flags).await;
            cluster
                .play("k/a=a k/b=old k/e=old k/z=old -k/a k/b=b -k/b k/c=old -k/c k/c=c -k/c k/d=d -k/d")
                .await;
            cluster.play(&format!("-k/e k/e=again {ending}")).await;
            let undo = format!("restore --before-delete{source}");
            let result = cluster.run(format!("{undo} --exact-key k/a --exact-key k/b"));
            expect(result, Ok("2 recreated, 0 reverted, 0 deleted, 0 left deleted"));
            let result = cluster.run(format!("{undo} --prefix k/"));
            expect(result, Ok("only --at reverts it: k/e"));
            cluster.check(format!("{undo} --exact-key k/e"), Err("nothing was restored"));
            assert_eq!(cluster.values("k/").await, ["a", "b", "c", "d", "again", "new"], "{flags} {ending}");
        }
    }
}

#[tokio::test]
async fn deletions_are_found_across_compactions_and_backups() {
    let cluster = Cluster::new(1, "").await;
    cluster
        .play("k/a=a k/b=b k/c=old k/d=old -k/a backup -k/b k/c=c compact -k/c backup compact k/d=d -k/d")
        .await;
    let undo = "restore --prefix k/ --before-delete";
    assert_eq!(cluster.listed(&format!("{undo} --dry-run")), ["k/d"]);
    cluster.check(format!("{undo} --dry-run"), Ok("stay deleted, and are not listed"));
    cluster.check(format!("{undo}=k/c --from backups --dry-run"), Ok("2 would be recreated"));
    cluster.check(format!("{undo} --from backups"), Ok("between it and the deletion are missing"));
    assert_eq!(cluster.values("k/").await, ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn backups_revert_live_keys_only_with_at() {
    let cluster = Cluster::new(1, "").await;
    cluster.play("k/a=old k/b=old k/c=old -k/c backup -k/a k/b=new").await;
    let restore = "restore --prefix k/ --from backups";
    cluster.check(restore, Ok("only --at reverts it: k/b"));
    cluster.check(restore, Err("nothing was restored"));
    assert_eq!(cluster.values("k/").await, ["old", "new"]);
    cluster.check(format!("{restore} --at now"), Ok("1 reverted"));
}

#[tokio::test]
async fn an_object_whose_termination_began_before_a_compaction_needs_a_backup() {
    let cluster = Cluster::new(1, "").await;
    let [slow, quick] = ["/registry/secrets/shop/slow", "/registry/secrets/shop/quick"];
    for key in [slow, quick] {
        cluster.put(key, built_in(key, b"")).await;
    }
    cluster.put(slow, terminating(slow)).await;
    cluster.play("backup compact -/registry/").await;
    let undo = "restore --prefix /registry/secrets/ --before-delete --controllers-stopped";
    let result = cluster.run(undo);
    expect(result.clone(), Ok("1 recreated, 0 reverted, 0 deleted, 1 left deleted"));
    expect(result, Ok(&format!("its last value has been compacted: {slow}")));
    cluster.check(format!("{undo} --from backups"), Ok("1 recreated"));
    assert_eq!(cluster.values(slow).await, [built_in(slow, b"")]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_definition_returns_with_its_objects() {
    let widgets = "/registry/example.com/widgets/";
    let [gone, first, second] = ["a/gone", "a/w", "b/w"].map(|name| format!("{widgets}{name}"));
    for point in ["--before-delete", "--at 6", "--before-delete --from backups"] {
        let cluster = Cluster::new(1, "").await;
        for key in [DEFINITION, &gone, &first, &second] {
            cluster.put(key, built_in(key, b"")).await;
        }
        cluster.delete(&gone).await;
        cluster.put(DEFINITION, terminating(DEFINITION)).await;
        cluster.play(&format!("-{first} -{second} -{DEFINITION}")).await;
        if point.contains("--from") {
            cluster.play("backup compact").await;
        }
        let restore = format!("restore --exact-key {DEFINITION} {point} --controllers-stopped");
        assert_eq!(cluster.listed(&restore), [DEFINITION, &first, &second], "{point}");
        // The objects are not selected, so they are never reverted.
        cluster.put(&first, object("edited", &[])).await;
        cluster.run(format!("{restore} --overwrite-objects"));
        assert_eq!(cluster.values(&first).await, [object("edited", &[])], "{point}");
    }
}
