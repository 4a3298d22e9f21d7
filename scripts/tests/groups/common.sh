# shellcheck shell=bash
# What the scripts about raft groups share. They run three members with start_cluster of lib.sh, and need curl and jq.

# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib.sh"
need "install it" curl jq

# prepare_run: sets SERVER, LOAD and DIR. At the end, the cluster and the processes in HELPERS are stopped, and DIR is removed unless there
# are findings or KEEP is set.
prepare_run() {
  : "${SERVER:=target/release/keelson}" "${LOAD:=target/release/keelson-load}"
  need "cargo build --release" "$SERVER" "$LOAD"
  DIR=$(mktemp -d -t keelson-groups.XXXXXX) HELPERS=()
  trap finish_run EXIT
  trap 'exit 130' INT TERM
}
finish_run() {
  stop_processes TERM "${HELPERS[@]}"
  stop_cluster
  remove_unless_kept
}

ranges() { "$SERVER" ranges "$@" --endpoints "$(client_url 1)"; }
range_count() { ranges --json | wc -l; }
set_range_policy() { ranges policy set - <<<"$1" >/dev/null; } # JSON
# actions [KIND]: how many actions the reconciler has carried out.
actions() { metric_sum keelson_range_actions_total "${1:+kind=\"$1\",}outcome=\"done\"" 1 2 3; }
action_summary() { echo "$(actions split) splits, $(actions merge) merges, $(actions move) moves, $(actions lead) leader changes"; }
# all_within BYTES: prints yes if no range is larger.
all_within() { ranges --json | jq -rs --argjson most "$1" 'map(.bytes) | max | if . <= $most then "yes" else "a range of \(.) bytes" end'; }

# has_watchers MEMBER COUNT: at least so many.
has_watchers() { [ "$(metric_sum etcd_debugging_mvcc_watcher_total '' "$1")" -ge "$2" ]; }
newest_revision() { gateway 1 kv/range '{"key": "AA=="}' | jq -r .header.revision; }
compact_all() { gateway 1 kv/compaction "{\"revision\": $(newest_revision)}" >/dev/null || finding "the compaction failed"; }
# run_load NAME ARGUMENT...: runs keelson-load, and leaves its report in $DIR/NAME.json. A failed request or lost event is a finding.
run_load() { "$LOAD" "${@:2}" --json >"$DIR/$1.json" || finding "$1 failed: $(jq -c .error_kinds "$DIR/$1.json")"; }
