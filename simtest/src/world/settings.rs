//! The settings with which a member starts the plan.

use server_base::settings::Settings;

use super::network::Host;
use super::sets::SET_SIZE;
use super::{PART_KEYS, Plan, SCRUB, member, noise};
use crate::settings;

/// The initial split keys between raft groups. They divide the keys of both workload profiles.
const BOUNDARIES: &str =
    "/registry/events/,/registry/leases/,/registry/m,/registry/pods/,/registry/s,a,b,c,d,e,f,g,h,m";

/// The space that the log reserves for use when the disk is full.
const RESERVE_BYTES: u64 = 1 << 20;

/// The interval at which the leader compares the members' data.
const COMPARE_MS: u64 = 3_000;

/// The production settings for the member on `host`, with the plan's sizes.
pub(super) fn settings_of(plan: &Plan, host: Host) -> Settings {
    let mut flags = Vec::new();
    if plan.members > 1 {
        let listed = |host: Host| format!("m{host}={}", member::peer_url(host));
        // A joiner gets the real member list once it has been added.
        let all: Vec<String> = (1..=plan.founders().max(host)).map(listed).collect();
        let (all, url) = (all.join(","), member::peer_url(host));
        flags.push(format!("--name=m{host}"));
        flags.push(format!("--initial-cluster={all}"));
        flags.push(format!("--initial-advertise-peer-urls={url}"));
        flags.push(format!("--listen-peer-urls={url}"));
    }
    if plan.recovers {
        flags.push("--bcrypt-cost=4".to_owned());
    }
    if plan.sets > 1 && plan.joiners == 0 {
        flags.push(format!("--replication-factor={SET_SIZE}"));
    }
    if plan.groups > 1 {
        flags.push(format!("--raft-groups={}", plan.groups));
        let more = if plan.noisy { format!(",{}", noise::BOUNDARY) } else { String::new() };
        flags.push(format!("--raft-boundaries={BOUNDARIES}{more}"));
    }
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut settings = settings::of_flags(&flags).expect("the program starts with these flags");
    if let Some(most) = plan.request_bytes_max {
        settings.max_request_bytes = most;
    }
    if let Some(quota) = plan.quota_bytes {
        settings.quota_bytes = i64::try_from(quota).expect("a quota is small");
    }
    settings.engine.log.segment_bytes = plan.sizes.segment_bytes;
    settings.engine.log.tail_bytes = plan.sizes.tail_bytes;
    settings.engine.log.reserve_bytes = RESERVE_BYTES;
    settings.engine.log.prepare_after_bytes = u64::from(plan.sizes.segment_bytes) / 2;
    settings.engine.memtable_bytes_max = plan.sizes.memtable_bytes;
    settings.engine.log_bytes_max_since_flush = 4 * u64::from(plan.sizes.segment_bytes);
    settings.engine.block_cache_bytes = plan.sizes.block_cache_bytes;
    // Keep no extra log, so that a member that is down while a segment fills needs an install.
    settings.kept_log_bytes = if plan.keeps_whole_log() == Some(host - 1) { u64::MAX } else { 0 };
    settings.compare_ms = COMPARE_MS;
    if plan.members > 1 {
        // Scrub often, so that corruption is found and repaired from a peer.
        settings.scrub_interval = SCRUB;
    }
    settings.part_keys = PART_KEYS;
    // Watchers catch up from the log, from the index, or from both.
    settings.narrow_changes_max = [0, 4, settings.narrow_changes_max][(plan.seed as usize % 3 + host) % 3];
    settings
}
