//! `keelson recover` on the survivor of a lost quorum.

use server_base::protocol::pb::etcdserverpb as pb;

use super::SHARED_FLAGS;
use crate::common::auth::add_user;
use crate::common::hosts::Hosts;
use crate::common::kv::{grant, next, open_watch, put_leased, watch_of};
use crate::common::program::keelson;

pub(super) const GROUPS: &str = "--raft-groups=3 --raft-boundaries=b,l";

/// Runs a subcommand against member 0. Returns its stdout, or its stderr if it fails.
pub(super) fn run(hosts: &Hosts, words: &str) -> Result<String, String> {
    run_at(hosts, 0, words).map(|(stdout, _)| stdout)
}

/// Runs a subcommand against member `n`. Returns its stdout and stderr, or its stderr if it fails.
pub(super) fn run_at(hosts: &Hosts, n: usize, words: &str) -> Result<(String, String), String> {
    let mut command = keelson(&[]);
    command.args(words.split(' ')).env("ETCDCTL_ENDPOINTS", hosts.address(n).to_string());
    let output = command.current_dir(hosts.root()).output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok((stdout, stderr)) } else { Err(stderr) }
}

/// The number that follows `marker` in a command's output.
pub(super) fn number_after(output: &str, marker: &str) -> i64 {
    let rest = output.split_once(marker).unwrap_or_else(|| panic!("no {marker} in {output}")).1;
    rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap().parse().unwrap()
}

/// The compaction revision with which member 0 ends a watch from `start_revision`; 0 if it sends events.
pub(super) async fn resume_watch(hosts: &Hosts, start_revision: i64) -> i64 {
    let create = pb::WatchCreateRequest { start_revision, ..watch_of("a", "z") };
    next(&mut open_watch(&hosts.connect(0).await, create).await).await.compact_revision
}

#[tokio::test]
#[ignore = "slow"]
async fn neither_a_watch_nor_an_old_member_crosses_the_loss() {
    for flags in ["", GROUPS] {
        let mut hosts = Hosts::new(SHARED_FLAGS);
        hosts.start_together(&[0, 1, 2], 3, flags);
        let kept = hosts.put(0, "kept", "yes").await;
        hosts.stop(0);
        let seen = hosts.put(1, "lost", "yes").await;
        for n in [1, 2] {
            let error = run(&hosts, "recover --data-dir m0").unwrap_err();
            assert!(error.contains("have a quorum") && hosts.files(0, "recovery").is_empty(), "{error}");
            assert!(error.contains(&format!("m2 ({})", hosts.peer_url(2))), "{error}");
            hosts.kill(n);
        }
        let report = run(&hosts, "recover --data-dir m0").unwrap();
        assert!(report.contains(&format!("last write: revision {kept} at 2")), "{report}");
        assert_eq!(
            run(&hosts, "recover --data-dir m0"),
            Ok(report.replace("is recovered", "is already recovered"))
        );

        hosts.start(0, 3, flags);
        let first = hosts.put(0, "new", "yes").await;
        let revision = number_after(&report, "new revision: ");
        assert!((kept + 1_000_000_000..100_000_000_000_000).contains(&revision), "{report}");
        assert_eq!((first, resume_watch(&hosts, seen + 1).await), (revision + 1, revision));
        assert_eq!(resume_watch(&hosts, first).await, 0);
        for n in [1, 2] {
            hosts.spawn(n, 3, flags);
            assert_eq!(hosts.exit_code(n), Some(0), "an old member stops");
            std::fs::remove_dir_all(hosts.dir(n)).unwrap();
        }
        hosts.add(1).await;
        for (key, want) in [("kept", Some("yes")), ("lost", None), ("new", Some("yes"))] {
            assert_eq!(hosts.get(1, key).await.as_deref(), want, "{key}");
            hosts.put(1, key, "again").await;
        }
        assert!(!hosts.stop(0).contains("single-member cluster"));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_configuration_stays_and_backups_go_on() {
    let (mut hosts, flags) = (Hosts::new(SHARED_FLAGS), format!("{GROUPS} --max-cluster-version=10"));
    hosts.start(0, 1, &flags);
    let old = hosts.put(0, "key", "old").await;
    grant(&hosts.connect(0).await, 7, 600).await;
    put_leased(&hosts.connect(0).await, "key", "leased", 7).await;
    add_user(&hosts.connect(0).await, "ada", Some("secret")).await;
    std::fs::write(hosts.root().join("policy"), "quotas: [{prefix: k, hard_keys: 9}]").unwrap();
    for words in
        ["policy set policy", "ranges policy set --split-bytes 900MiB", "groups add", "backup --to backups"]
    {
        run(&hosts, words).unwrap();
    }
    let configuration = |hosts: &Hosts| {
        let texts = ["policy", "ranges policy", "versions"].map(|words| run(hosts, words).unwrap());
        (texts, ["groups", "ranges"].map(|words| run(hosts, words).unwrap().lines().count()))
    };
    let before = configuration(&hosts);
    assert!(run(&hosts, "recover --data-dir m0").unwrap_err().contains("stopped member"));
    hosts.kill(0);

    assert!(run(&hosts, "recover --data-dir m0 --bump-revision 0").unwrap().contains("not bumped"));
    let bumped = run(&hosts, "recover --data-dir m0 --bump-revision 500").unwrap();
    assert_eq!(number_after(&bumped, "new revision: "), 503);
    assert!(number_after(&run(&hosts, "recover --data-dir m0").unwrap(), "new revision: ") > 1_000_000_503);
    hosts.start(0, 1, &flags);
    assert_eq!((hosts.get(0, "key").await.as_deref(), configuration(&hosts)), (Some("leased"), before));
    let users = hosts.connect(0).await.auth().user_list(pb::AuthUserListRequest {}).await.unwrap();
    assert_eq!(users.into_inner().users, ["ada"]);
    hosts.connect(0).await.revoke(7).await;
    assert_eq!(hosts.get(0, "key").await, None, "the key was still attached");
    run(&hosts, "backup --to backups").unwrap();

    run(&hosts, "backup --from-data-dir m0/before-recovery-1 --to earlier").unwrap();
    run(&hosts, &format!("restore --from earlier --at {old} --exact-key key")).unwrap();
    assert_eq!(hosts.get(0, "key").await.as_deref(), Some("old"));
}
