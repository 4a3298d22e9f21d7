#!/usr/bin/env bash
# Three members with three raft groups, whose ranges manage themselves under load. The size threshold is 8 MiB, and ranges rest for 30 s.
#
#   scripts/tests/groups/ranges.sh [--megabytes 200] [--rate 600] [--quiet-seconds 300] [--timeout 300] [split] [merge] [balance] [-- FLAG...]
#
# split    kubemix loads --megabytes and runs for 30 s. Every range must end up within the threshold, and start at a resource or a
#          namespace, unless that alone is too large.
# merge    The keys are deleted and compacted. Every automatic boundary must go. It runs `split` first.
# balance  --rate puts a second go to one range. Within --timeout the reconciler must be done, and then do nothing for --quiet-seconds.
#          Meanwhile no group may have more than 35 % above the mean: the policy's 25 %, and 10 % for sampling.
#
# Without a phase, all run. No request may fail, no event be lost and no watch be canceled. Exits 1 otherwise. --timeout is the number of
# seconds that the reconciler has in each phase. Flags after -- go to the members.
# env: SERVER (default target/release/keelson), LOAD (target/release/keelson-load), PORT=25390, TMPDIR, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/common.sh"
cd "$ROOT"
PORT=${PORT:-25390}
MEGABYTES=200 RATE=600 QUIET=300 TIMEOUT=300 NAMED=() FLAGS=(--raft-groups 3)
parse_options '--megabytes=#MEGABYTES --rate=#RATE --quiet-seconds=#QUIET --timeout=#TIMEOUT split|merge|balance@NAMED --+FLAGS' "$@"
PHASES=${NAMED[*]:-split merge balance}
THRESHOLD=$((8 << 20))
COMMON='"split_bytes": '$THRESHOLD', "merge_bytes": 2097152, "merge_after_seconds": 10, "rest_seconds": 30'
prepare_run

# start_writer PREFIX RATE: puts at a fixed rate, with a watcher that must receive each, until stop_writer.
start_writer() {
  rm -f "$DIR/over"
  while [ ! -e "$DIR/over" ] && [ -d "/proc/$$" ]; do
    run_load writer watch --endpoint "$(client_url 2)" --prefix "$1" --rate "$2" --seconds 10 --watchers 1 --connections 1 \
      --keys 10000 --value-size 64 --seed "$RANDOM"
    [ ! -s "$DIR/findings" ] || sleep 1
  done &
  WRITER=$!
  HELPERS+=("$WRITER")
}
stop_writer() { touch "$DIR/over"; wait "$WRITER"; }
# delete_prefix PREFIX/: also waits until the watch that lasts for the whole run has received the deletion.
delete_prefix() {
  local response
  response=$(gateway 1 kv/deleterange "$(jq -n --arg key "$1" '{key: $key | @base64, range_end: ($key[:-1] + "0") | @base64}')") ||
    abort "deleting $1 failed: $response"
  wait_for "the watch has the deletion of $(jq -r .deleted <<<"$response") keys" 60 yes was_watched "$(jq -r .header.revision <<<"$response")"
}
was_watched() { if grep -q "\"mod_revision\":\"$1\"" "$DIR/watch"; then echo yes; else echo no; fi; }
automatic_boundaries() { ranges --json | jq -r 'select(.automatic) | .key'; }
automatic_count() { automatic_boundaries | wc -l; }

split() {
  local key parent inside=0
  # No splits by load: those may fall inside a small namespace.
  set_range_policy "{$COMMON, \"split_writes_per_second\": 1000000}"
  # A node stands for 200 kB, mostly of pods.
  run_load kubemix kubemix --endpoint "$(client_url 1)" --nodes $((5 * MEGABYTES)) --pods-by-node 50 --seconds 30 \
    --values random --churn "$(jq -n "$MEGABYTES / 200")"
  start_writer /registry/pods/namespace-000/writer- 20
  wait_for "all ranges within 8 MiB" "$TIMEOUT" yes all_within $THRESHOLD
  stop_writer
  for key in $(automatic_boundaries | grep -vE '^/registry/[^/]+(/[^/]+)?[/0]$' || true); do
    inside=$((inside + 1)) parent=${key%/*}/
    run_load parent list --endpoint "$(client_url 1)" --prefix "$parent" --key-size 200
    # Sizes of ranges are estimates.
    [ "$(jq .received_bytes "$DIR/parent.json")" -gt $((THRESHOLD * 9 / 10)) ] || finding "a range starts at $key, although $parent fits in one"
  done
  [ "$(automatic_count)" -gt 0 ] || finding "no range was split"
  ranges --json | jq -rs '"split: \(map(.bytes) | add / 1e6 | round) MB in \(length) ranges, the largest \(map(.bytes) | max / 104857.6 | round / 10) MiB"'
  echo "  $(automatic_count) automatic boundaries, $inside of them inside a resource or namespace that is too large"
  jq -r '"  kubemix: \(.operations) requests, \(.events) events, \(.errors) errors"' "$DIR/kubemix.json"
}

merge() {
  local before
  before=$(range_count)
  delete_prefix /registry/
  compact_all
  start_writer /registry/pods/namespace-000/writer- 20
  wait_for "automatic boundaries" "$TIMEOUT" 0 automatic_count
  stop_writer
  echo "merge: from $before ranges to $(range_count)"
}

transactions() { "$SERVER" groups --json --endpoints "$(client_url 1)" | jq -cs 'map(.transactions)'; }
# rates_since TRANSACTIONS SECONDS: each group's transactions a second.
rates_since() { transactions | jq -c --argjson old "$1" --argjson seconds "$2" '[., $old] | transpose | map((.[0] - .[1]) / $seconds | round)'; }
balance() {
  local start=$SECONDS last=$SECONDS seen now before rates
  set_range_policy "{$COMMON, \"split_writes_per_second\": $((RATE / 5)), \"merge_writes_per_second\": $((RATE / 50)),
    \"move_writes_per_second\": $((RATE / 6)), \"split_after_seconds\": 5, \"move_after_seconds\": 10}"
  seen=$(actions) before=$(transactions)
  start_writer /skewed/ "$RATE"
  sleep 3
  echo "balance: writes a second by group at first: $(rates_since "$before" 3)"
  while [ $((SECONDS - last)) -lt "$QUIET" ] && [ $((last - start)) -le "$TIMEOUT" ]; do
    sleep 5
    now=$(actions)
    [ "$now" = "$seen" ] || seen=$now last=$SECONDS before=$(transactions)
  done
  rates=$(rates_since "$before" $((SECONDS > last ? SECONDS - last : 1)))
  ranges >"$DIR/ranges"
  ranges plan >"$DIR/plan"
  echo "  last action after $((last - start)) s, then none for $((SECONDS - last)) s; writes a second by group: $rates"
  stop_writer
  [ $((last - start)) -le "$TIMEOUT" ] || finding "the reconciler still acts after $TIMEOUT s"
  jq -e 'min > 0 and max <= 1.35 * add / length' <<<"$rates" >/dev/null || finding "the load is uneven: $rates"
  [ ! -s "$DIR/findings" ] || cat "$DIR/ranges" "$DIR/plan"
  delete_prefix /skewed/
}

start_cluster
# One watch of all keys lasts for the whole run. It receives only deletions, which keeps it cheap.
curl -sSN "$(client_url 3)/v3/watch" -d '{"create_request": {"key": "AA==", "range_end": "AA==", "filters": ["NOPUT"]}}' >"$DIR/watch" &
WATCH=$!
HELPERS+=("$WATCH")
await "$WATCH" grep -q '"created":true' "$DIR/watch"
[[ $PHASES != *split* && $PHASES != *merge* ]] || split
[[ $PHASES != *merge* ]] || merge
[[ $PHASES != *balance* ]] || balance
if ! kill -0 "$WATCH" 2>/dev/null || grep -q '"canceled":true' "$DIR/watch"; then finding "the watch of all keys has ended"; fi
echo "in $SECONDS s: $(action_summary)"
tell_findings
