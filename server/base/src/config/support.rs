//! The flags of etcd that have no effect in Keelson.
//!
//! A flag that is not in the table works. One that is, is accepted; set to anything but its default, it earns a warning.
//! No flag belongs here if ignoring it would lose data or let someone in. Help shows this table's words, so there is no
//! second list.

use clap::CommandFactory;

use super::flags::Flags;
use super::given::Given;
use super::notice::Notice;
use crate::values::{Kind, Switch, kind_of};

const NO_CALLS: &str = "a member does not connect to its own client URLs";
const ONE_ATTEMPT: &str = "connections to the discovery service use built-in timeouts";
const ONLY_ETCD_FILES: &str = "there are no snapshot or WAL files to retain";
const ONLY_BBOLT: &str = "there is no bbolt backend";
const OWN_LIMITS: &str = "peer connections use built-in timeouts";
const NO_BATCHES: &str = "background table merges remove compacted versions";

/// Every flag that does not simply work.
const TABLE: &[(&str, &str)] = &[
    // Member
    (
        "wal-dir",
        "the log also stores the values and is always in the data directory; put --data-dir on the fast disk",
    ),
    ("snapshot-count", "the log is truncated by size, not by entry count"),
    ("initial-election-tick-advance", "election timers are never advanced at startup"),
    ("max-snapshots", ONLY_ETCD_FILES),
    ("max-wals", ONLY_ETCD_FILES),
    ("backend-bbolt-freelist-type", ONLY_BBOLT),
    ("backend-batch-interval", ONLY_BBOLT),
    ("backend-batch-limit", ONLY_BBOLT),
    ("socket-reuse-address", "SO_REUSEADDR is always set"),
    ("raft-read-timeout", OWN_LIMITS),
    ("raft-write-timeout", OWN_LIMITS),
    // Clustering
    ("discovery-dial-timeout", ONE_ATTEMPT),
    ("discovery-keepalive-time", ONE_ATTEMPT),
    ("discovery-keepalive-timeout", ONE_ATTEMPT),
    ("pre-vote", "pre-vote is always enabled"),
    ("v2-deprecation", "there is no v2 store"),
    // Security
    ("client-cert-file", NO_CALLS),
    ("client-key-file", NO_CALLS),
    // Features
    ("compact-hash-check-time", "consistency checks run every --compare-interval"),
    ("compaction-batch-limit", NO_BATCHES),
    ("compaction-sleep-interval", NO_BATCHES),
    ("downgrade-check-time", "enabling a downgrade is not supported"),
    ("bootstrap-defrag-threshold-megabytes", "space is reclaimed in the background"),
    ("snapshot-catchup-entries", "the log is retained by size; use --kept-log-bytes"),
    // Unsafe
    ("unsafe-no-fsync", "writes are always synced before they are acknowledged"),
];

/// Why `flag` has no effect; `None` if it works.
pub(crate) fn no_effect_reason(flag: &str) -> Option<&'static str> {
    TABLE.iter().find(|(known, _)| *known == flag).map(|(_, reason)| *reason)
}

/// Warns about each setting without effect.
pub(crate) fn warn(given: &[Given], notices: &mut Vec<Notice>) {
    let command = Flags::command();
    for (position, one) in given.iter().enumerate() {
        let overridden = given[position + 1..].iter().any(|later| later.flag == one.flag);
        let argument = command.get_arguments().find(|argument| argument.get_long() == Some(&one.flag));
        let Some(argument) = argument.filter(|_| !overridden) else {
            continue;
        };
        if is_default(argument, &one.value) {
            continue;
        }
        if let Some(reason) = no_effect_reason(&one.flag) {
            notices.push(Notice::Warning(format!("{} has no effect: {reason}", one.setting())));
        }
    }
}

fn is_default(argument: &clap::Arg, value: &str) -> bool {
    let default =
        argument.get_default_values().first().and_then(|default| default.to_str()).unwrap_or_default();
    match kind_of(argument) {
        Kind::Switch => value.parse::<Switch>() == default.parse::<Switch>(),
        // An empty text asks for nothing.
        _ => value == default || value.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::given::Origin;

    #[test]
    fn every_row_is_a_flag() {
        let command = Flags::command();
        for (position, (flag, _)) in TABLE.iter().enumerate() {
            assert!(
                command.get_arguments().any(|argument| argument.get_long() == Some(flag)),
                "--{flag} is no flag"
            );
            assert!(TABLE[position + 1..].iter().all(|(other, _)| other != flag), "--{flag} stands twice");
        }
    }

    #[test]
    fn only_settings_that_differ_from_the_default_are_warned_about() {
        for (flag, values, warned, why) in [
            ("unsafe-no-fsync", &["false"][..], false, "its default"),
            ("unsafe-no-fsync", &["F"], false, "its default in other words"),
            ("unsafe-no-fsync", &["true"], true, "a benchmark would be misled"),
            ("unsafe-no-fsync", &["true", "false"], false, "the last one counts"),
            ("wal-dir", &[""], false, "asks for nothing"),
            ("wal-dir", &["/w"], true, "the log is elsewhere"),
            ("snapshot-count", &["10000"], false, "its default"),
            ("snapshot-count", &["5"], true, "nothing to tune"),
            ("name", &["x"], false, "works"),
        ] {
            let one = |value: &&str| Given {
                flag: flag.into(),
                value: (*value).into(),
                origin: Origin::CommandLine,
            };
            let mut notices = Vec::new();
            warn(&values.iter().map(one).collect::<Vec<_>>(), &mut notices);
            assert_eq!(!notices.is_empty(), warned, "--{flag}={values:?}: {why}");
        }
    }
}
