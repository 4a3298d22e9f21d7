//! The manual's procedures where one meets another, and the advice that messages give, on real processes.

#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests of the real program and its files")]

mod advice;
mod forced;
mod lineage;
mod mistakes;
mod recover;
mod restored;
mod retention;
mod root_password;
#[cfg(target_os = "linux")]
mod scrubbed_files;
mod standby;

use std::os::unix::net::UnixDatagram;

use crate::common::hosts::Hosts;
use crate::common::program::{READY, Running};

const FORCE: &str = "--force-new-cluster";
/// Small files, so that a few writes fill and purge the log.
const SHARED_FLAGS: &str = "--log-segment-bytes=1MiB --memtable-bytes=128KiB --kept-log-bytes=1MiB \
                            --quota-backend-bytes=64MiB --log-tail-bytes=0 --strict-reconfig-check=false";

#[test]
#[ignore = "slow"]
fn systemd_hears_of_readiness_only_with_a_quorum() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(3);
    (0..3).for_each(|n| drop(hosts.stop(n)));
    let path = hosts.root().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    let next = || crate::process::told(&manager);
    let (_running, lines) = Running::begin(hosts.command(0, 3, "").env("NOTIFY_SOCKET", path));
    lines.find(READY);
    // The second notification comes five seconds after the member began to serve without a quorum.
    assert_eq!([next(), next()], ["EXTEND_TIMEOUT_USEC=60000000"; 2]);
    hosts.spawn(1, 3, "");
    assert!((0..12).any(|_| next() == "READY=1"));
}

#[tokio::test]
async fn a_new_member_retries_while_its_peer_does_not_list_it() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    hosts.put(0, "key", "value").await;
    hosts.spawn(1, 2, "--initial-cluster-state=existing --log-level=debug");
    assert!(hosts.logs(1, "failed to join the cluster; retrying").contains("member count is unequal"));
    hosts.announce(1).await;
    hosts.logs(1, READY);
    assert_eq!(hosts.get(1, "key").await.as_deref(), Some("value"));
}
