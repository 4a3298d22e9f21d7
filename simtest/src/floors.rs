//! The coverage that `simtest seeds` requires of each kind of world.

use simtest::cli::WorldArguments;
use simtest::world::Coverage;

/// An event, and its minimum count per thousand seeds.
type Floor = (&'static str, u64);

/// The minimum count of each event per thousand seeds. A lower count means that the plans or faults no longer
/// exercise that case.
const FLOORS: [Floor; 5] = [
    ("power_cuts_with_unsynced_data", 500),
    ("torn_frames", 200),
    ("ends_in_a_flush_or_merge", 300),
    ("ends_in_recovery", 100),
    ("kills", 300),
];

/// Additional minimum counts for clusters of several members.
const CLUSTER_FLOORS: [Floor; 10] = [
    ("blackouts", 500),
    ("rejected_unconfirmed", 5000),
    ("leader_changes", 1000),
    ("members_apart", 1000),
    ("entries_cut_off", 100),
    ("deposed_leaders", 50),
    ("installs", 100),
    ("members_replaced", 300),
    ("disks_lost", 100),
    ("rot_healed", 20),
];

/// Additional minimum counts for clusters with several raft groups.
const GROUP_FLOORS: [Floor; 12] = [
    ("auto_splits", 10_000),
    ("auto_merges", 10_000),
    ("auto_moves", 10_000),
    ("absent_members_installed", 100),
    ("installs_keeping_entries", 10),
    ("ranges_moved", 10_000),
    ("hot_ranges_moved", 10_000),
    ("group_transactions", 10_000),
    ("group_transactions_lost", 150),
    ("groups_born", 500),
    ("groups_retired", 1_000),
    ("back_to_one_group", 100),
];

/// Minimum counts for clusters with several replica sets, beside [`FLOORS`].
const SET_FLOORS: [Floor; 27] = [
    ("timed_across_sets", 10_000),
    ("timed_with_a_set_down", 10_000),
    ("timed_with_a_set_without_quorum", 10_000),
    ("slices_moved", 50_000),
    ("slices_at_an_unchanged_revision", 5_000),
    ("leased_keys_moved", 1_000),
    ("compactions_in_a_move", 400),
    ("moves_back", 500),
    ("moves_paused", 300),
    ("moves_cancelled", 300),
    ("home_leader_crashes_in_a_move", 200),
    ("source_crashes_in_a_move", 200),
    ("target_crashes_in_a_move", 200),
    ("target_set_crashes_in_a_move", 200),
    ("sets_apart", 300),
    ("rejected_for_an_unavailable_set", 300),
    ("transactions_over_sets", 1_000),
    ("revocations_over_sets", 200),
    ("large_deletions_over_sets", 100),
    ("watch_streams_across_a_move", 1_000),
    ("installs_in_a_later_set", 20),
    ("members_replaced_in_a_later_set", 50),
    ("sets_added", 150),
    ("sets_removed", 150),
    ("sets_removed_under_load", 30),
    ("indexes_checked", 5_000),
    ("rot_healed", 20),
];

/// Additional minimum counts for single-member clusters.
const LONE_FLOORS: [Floor; 5] = [
    ("rot_refused_by_name", 50),
    // In a segment or a table.
    ("data_rot_refused_by_name", 10),
    ("refused_for_space", 10_000),
    ("deletes_and_compactions_on_a_full_disk", 1_000),
    ("lies_refused_by_name", 30),
];

/// Minimum counts for noisy worlds, of any shape, beside [`FLOORS`].
const NOISY_FLOORS: [Floor; 6] = [
    ("shed", 50_000),
    ("rate_limited", 10_000),
    ("rejected_by_prefix_quota", 2_000),
    ("heartbeats_in_a_flood", 20_000),
    ("heartbeats_in_the_reserve", 1_000),
    ("flood_puts_over_the_heartbeat_bound", 10_000),
];

/// Additional minimum counts for worlds with compression. Events are summed over all members.
const COMPRESSION_FLOORS: [Floor; 5] = [
    ("compressed_bytes", 10_000_000),
    ("precompressed_bytes", 5_000_000),
    ("dictionaries_added", 1_000),
    ("dictionaries_dropped", 200),
    ("starts_with_dictionaries", 1_000),
];

/// Minimum counts of the requests that the availability checker has timed. To reach them, a hundred seeds
/// need one of the rare bursts and a few of the other bursts.
const AVAILABILITY_FLOORS: [Floor; 9] = [
    ("leases_timed_on_slow_disks", 50),
    ("timed_with_slow_connects", 20_000),
    ("timed_with_long_round_trips", 10_000),
    ("timed_with_slow_disks", 10_000),
    ("timed_in_write_bursts", 20_000),
    ("timed_in_large_write_bursts", 1_000),
    ("timed_in_revocation_bursts", 45_000),
    ("timed_in_login_bursts", 10_000),
    ("timed_in_lease_bursts", 20_000),
];

/// Additional minimum counts for the availability phase of clusters that can lose a member.
const LASTING_FAULT_FLOORS: [Floor; 13] = [
    ("retention_with_a_slow_link", 50),
    ("retention_with_a_hung_disk", 50),
    ("retention_in_a_burst", 20),
    ("retention_rebuilds", 100),
    ("timed_with_cut_links", 10_000),
    ("timed_with_a_stalled_disk", 1_000),
    ("timed_after_a_stall", 1_000),
    ("transfers_before_timing", 20),
    ("member_changes_before_timing", 20),
    ("timed_with_a_member_down", 10_000),
    ("timed_with_a_member_isolated", 10_000),
    ("timed_with_a_full_disk", 10_000),
    ("timed_watches_resumed", 400),
];

/// Additional minimum counts for worlds of three members, including repair worlds.
pub(crate) const COPY_FLOORS: [Floor; 4] = [
    ("copies_with_a_hung_source", 10),
    ("copies_with_a_dead_source", 10),
    ("copies_with_a_slow_source", 10),
    ("copies_with_a_silent_link", 30),
];

/// Minimum counts of aimed faults, in all worlds but repair worlds.
const AIM_FLOORS: [Floor; 6] = [
    ("aimed_at_a_flush", 300),
    ("aimed_at_a_purge", 300),
    ("aimed_at_a_compaction", 200),
    ("aimed_at_a_version_rise", 50),
    ("second_faults", 300),
    ("faults_of_an_hour", 5),
];

/// Additional minimum counts of aimed faults, with three or more members.
const CLUSTER_AIM_FLOORS: [Floor; 6] = [
    ("transfers_in_an_hour", 5),
    ("aimed_at_a_vote", 500),
    ("aimed_at_an_election", 1_000),
    ("aimed_at_a_first_commit", 1_000),
    ("aimed_at_a_transfer", 300),
    ("aimed_at_a_membership_change", 50),
];

/// Additional minimum counts of aimed faults, with several raft groups or replica sets.
const GROUP_AIM_FLOORS: [Floor; 2] = [("aimed_at_a_cut", 200), ("aimed_at_a_lock", 200)];

/// Minimum counts for repair worlds, of any shape.
const REPAIR_FLOORS: [Floor; 24] = [
    ("rounds_files", 800),
    ("rounds_scattered", 150),
    ("rounds_last_copy", 150),
    ("rounds_divergence", 150),
    ("rounds_no_room", 50),
    ("rounds_identity", 50),
    ("rounds_destroyed", 50),
    ("corrupt_value", 1_000),
    ("corrupt_newest_segment", 200),
    ("corrupt_other_segment", 200),
    ("corrupt_log_end", 100),
    ("corrupt_run", 100),
    ("corrupt_table", 300),
    ("corrupt_manifest", 100),
    ("corrupt_current", 50),
    ("corrupt_committed", 30),
    ("corrupt_peers", 30),
    ("stores_discarded", 10),
    ("rebuilds_checked", 500),
    ("crashes_aimed_at_copy", 200),
    ("crashes_aimed_at_mark", 200),
    ("ends_in_recovery", 100),
    ("replacements_in_a_repair", 200),
    ("repair_reads_checked", 50_000),
];

/// The minimum counts are checked only for at least this many seeds.
const SEEDS_MIN: u64 = 100;

/// The floors of the faults and phases of such a `world`, except for its copy phase. `is_timed` says whether
/// any seed has an availability phase.
pub(crate) fn of_world(world: &WorldArguments, is_timed: bool) -> Vec<Floor> {
    let WorldArguments { members, groups, sets, noisy, compression, repair } = *world;
    if repair {
        return REPAIR_FLOORS.to_vec();
    }
    let is_plain = !noisy && sets <= 1;
    let tables: [(bool, &[Floor]); 12] = [
        (true, &FLOORS),
        (noisy, &NOISY_FLOORS),
        (!noisy && sets > 1, &SET_FLOORS),
        (is_plain && members == 1, &LONE_FLOORS),
        (is_plain && members > 1, &CLUSTER_FLOORS),
        (is_plain && members > 1 && groups > 1, &GROUP_FLOORS),
        (true, &AIM_FLOORS),
        (members >= 3, &CLUSTER_AIM_FLOORS),
        (groups > 1 || sets > 1, &GROUP_AIM_FLOORS),
        (compression, &COMPRESSION_FLOORS),
        (is_timed, &AVAILABILITY_FLOORS),
        (is_timed && members >= 3, &LASTING_FAULT_FLOORS),
    ];
    tables.into_iter().filter(|(applies, _)| *applies).flat_map(|(_, floors)| floors).copied().collect()
}

/// The counters that stayed below their `floors` in `seeds` worlds. The result is empty if there are too few
/// seeds to tell.
pub(crate) fn missed(floors: &[Floor], coverage: &Coverage, seeds: u64) -> Vec<String> {
    let missed = |&(what, floor): &Floor| {
        let (count, least) = (coverage.0.get(what).copied().unwrap_or(0), floor * seeds / 1000);
        (seeds >= SEEDS_MIN && count < least).then(|| format!("{what}: {count} of {least}"))
    };
    floors.iter().filter_map(missed).collect()
}
