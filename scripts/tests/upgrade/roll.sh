#!/usr/bin/env bash
# Rolls three members from a release to this build and back under write load, and checks that no acknowledged write is lost.
# Then rolls forward and removes the hold. If that raises the cluster version, the old binary must neither start on a directory nor join;
# otherwise a rollback must still work. It does so for each number of raft groups, and then for six members in two replica sets.
# In each roll, leadership passes between the two binaries in both directions.
# On the way, learners copy the compacted store and must serve the voters' data: a new binary from old members, an old binary from
# new members under the hold, and a new binary from new members without it.
#
#   [RELEASE=09fabe97 | OLD=path] [NEW=path] [PORT=15000] [RAFT_GROUPS="1 3"] [TWO_SETS=1] scripts/tests/upgrade/roll.sh
#
# Without OLD the release is built from git, and without NEW this checkout is. Uses 70 ports from PORT on, on 127.0.0.1.
# RAFT_GROUPS="" runs only the sets. TWO_SETS=0 skips them, and is needed if OLD is release 1068678.
# Needs curl and jq. After a failure the data directories and logs are kept.
set -euo pipefail
export LC_ALL=C
RELEASE=${RELEASE:-09fabe97}
PORT=${PORT:-15000} RAFT_GROUPS=${RAFT_GROUPS-1 3}
LAYOUTS=$RAFT_GROUPS
if [ "${TWO_SETS:-1}" = 1 ] && [ "$RELEASE" != 1068678 ]; then LAYOUTS+=" sets"; fi
# Acknowledged writes between two steps, and the seconds that anything may take.
WRITES=${WRITES:-30} PATIENCE=${PATIENCE:-120}
# shellcheck source=scripts/lib.sh
. "$(dirname "$(realpath "$0")")/../../lib.sh"
TARGET=${CARGO_TARGET_DIR:-$ROOT/target}

fail() { echo "FAILED: $*" >&2; exit 1; }
for tool in curl jq; do command -v "$tool" >/dev/null || fail "$tool is not installed"; done
[ -n "${OLD:-}" ] || OLD=$(build_release "$RELEASE")
if [ -z "${NEW:-}" ]; then
  cargo build --locked --manifest-path "$ROOT/Cargo.toml" --target-dir "$TARGET" -p server
  NEW=$TARGET/debug/keelson
fi
for binary in "$OLD" "$NEW"; do [ -x "$binary" ] || fail "$binary is not an executable"; done

WORK=$(mktemp -d "${TMPDIR:-/tmp}/keelson-roll.XXXXXX")
MEMBERS=() WRITERS=() WATCHER=()
finish() {
  local status=$?
  kill -KILL "${WRITERS[@]}" "${WATCHER[@]}" "${MEMBERS[@]}" 2>/dev/null || true
  wait 2>/dev/null
  if [ "$status" = 0 ]; then rm -rf "$WORK"; else echo "data and logs are in $WORK" >&2; fi
}
trap finish EXIT
trap 'exit 130' INT TERM

client() { echo "http://127.0.0.1:$((PORT + 10 * ($1 - 1)))"; }
peer() { echo "http://127.0.0.1:$((PORT + 10 * ($1 - 1) + 1))"; }
get() { curl -sf --noproxy '*' -m 10 "$(client "$1")$2"; }
post() { curl -sf --noproxy '*' -m 10 "$(client "$1")/v3/$2" -d "$3"; }
await() { # WHAT COMMAND...
  local deadline=$((SECONDS + PATIENCE))
  until "${@:2}" >/dev/null; do
    [ "$SECONDS" -lt "$deadline" ] || fail "timed out waiting for $1"
    sleep 0.2
  done
}

start() { # MEMBER BINARY HOLD: the hold is a variable, which release 1068678 ignores; it would reject the flag
  local n cluster='' flags=("$LAYOUT_FLAG" --raft-boundaries "h,p")
  for n in "${VOTERS[@]}"; do cluster+="${cluster:+,}m$n=$(peer "$n")"; done
  if [ "$1" = 7 ]; then cluster+=",m7=$(peer 7)" flags=(--initial-cluster-state existing); fi
  KEELSON_MAX_CLUSTER_VERSION=$3 "$2" --name "m$1" --data-dir "$DIR/m$1" --initial-cluster "$cluster" \
    --listen-client-urls "$(client "$1")" --advertise-client-urls "$(client "$1")" \
    --listen-peer-urls "$(peer "$1")" --initial-advertise-peer-urls "$(peer "$1")" \
    --strict-reconfig-check=false --memtable-bytes 1048576 --log-segment-bytes 1048576 "${flags[@]}" >>"$DIR/m$1.log" 2>&1 &
  MEMBERS[$1]=$!
}
stop() { # MEMBER SIGNAL
  kill "-$2" "${MEMBERS[$1]}"
  wait "${MEMBERS[$1]}" 2>/dev/null || [ "$2" = KILL ] || fail "member $1 did not stop cleanly"
  unset "MEMBERS[$1]"
}
ready() { await "member $1 to be ready" get "$1" /readyz; }

# Keys and values are written directly in base64. The three prefixes lie in different raft groups, or in two sets.
PREFIXES=(YTAv azAv ejAv)
write() { # WRITER: puts, and transactions over two groups, through each member in turn; records what is acknowledged
  local n=0 key other keys response padding
  padding=$(printf 'dmFs%.0s' {1..1000})
  while [ ! -e "$DIR/stop" ]; do
    n=$((n + 1))
    printf -v key '%s%d%07d' "${PREFIXES[n / ${#VOTERS[@]} % 3]}" "$1" "$n"
    keys=("$key")
    if ((n % 4)); then
      response=$(post $((n % ${#VOTERS[@]} + 1)) kv/put "{\"key\":\"$key\",\"value\":\"$key$padding\"}") || continue
    else
      other=${PREFIXES[(n / ${#VOTERS[@]} + 1) % 3]}${key:4}
      keys+=("$other")
      response=$(post $((n % ${#VOTERS[@]} + 1)) kv/txn "{\"success\":[{\"requestPut\":{\"key\":\"$key\",\"value\":\"$key\"}},
        {\"requestPut\":{\"key\":\"$other\",\"value\":\"$other\"}}]}") || continue
    fi
    [[ $response =~ \"revision\":\"([0-9]+)\" ]] || fail "a response without a revision: $response"
    for key in "${keys[@]}"; do echo "$key $key ${BASH_REMATCH[1]}" >>"$DIR/acknowledged"; done
  done
}
has_acknowledged() { [ "$(wc -l <"$DIR/acknowledged")" -ge "$1" ]; }
progress() { await "writes to be acknowledged" has_acknowledged $(($(wc -l <"$DIR/acknowledged") + WRITES)); }

read_all() { post "$1" kv/range '{"key":"AA==","range_end":"AA=="}' >"$DIR/range"; }
verify() { # WHEN: every member has every acknowledged key, with its value and revision
  local member
  sort "$DIR/acknowledged" >"$DIR/expected"
  for member in "${VOTERS[@]}"; do
    await "a read from member $member" read_all "$member"
    jq -r '.kvs[] | "\(.key) \(.value[:12]) \(.mod_revision)"' "$DIR/range" | sort | comm -23 "$DIR/expected" - >"$DIR/lost"
    [ ! -s "$DIR/lost" ] || fail "$1: member $member lacks $(wc -l <"$DIR/lost") acknowledged writes; see $DIR/lost"
  done
  if has_sets; then verify_sets "$1"; fi
  echo "  $1: $(wc -l <"$DIR/expected") acknowledged keys are on all members"
}
takes_lead() { # MEMBER: only the leader accepts the request
  local id member
  id=$(post "$1" maintenance/status '{}' | jq -r .header.member_id)
  for member in 1 2 3; do
    if post "$member" maintenance/transfer-leadership "{\"targetID\":\"$id\"}"; then
      post "$1" maintenance/status '{}' | jq -e '.leader == .header.member_id'
      return
    fi
  done
  false
}
pass_leadership() { # while member 1 runs another binary than member 2
  local member
  for member in 2 1 2; do
    await "member $member to take over" takes_lead "$member"
    progress
  done
}
roll() { # BINARY HOLD: the second member of each set is killed, the others are stopped
  local member
  if has_sets; then start_move; fi
  for member in "${VOTERS[@]}"; do
    if ((member % 3 == 2)); then stop "$member" KILL; else stop "$member" TERM; fi
    progress
    start "$member" "$1" "$2"
    ready "$member"
    progress
    if ((member == 1)); then pass_leadership; fi
  done
  if has_sets; then finish_move; fi
}
is_at() { get "$1" /version | jq -e --arg version "$2" '.keelsoncluster == $version'; }
all_at() { for member in "${VOTERS[@]}"; do await "cluster version $1 on member $member" is_at "$member" "$1"; done; }

add_learner() {
  rm -rf "$DIR/m7"
  if has_sets; then
    admin sets add-member 1 "m7=$(peer 7)" --learner >/dev/null || fail "the learner was not added"
    LEARNER=$(post 1 cluster/member/list '{"linearizable":true}' | jq -r '.members[] | select(.isLearner).ID')
    return
  fi
  LEARNER=$(post 1 cluster/member/add "{\"peerURLs\":[\"$(peer 7)\"],\"isLearner\":true}" | jq -r .member.ID) ||
    fail "the learner was not added"
}
remove_learner() {
  stop 7 TERM
  post 1 cluster/member/remove "{\"ID\":\"$LEARNER\"}" >/dev/null || fail "the learner was not removed"
}
has_learned() { get 7 /metrics | grep -E '^etcd_debugging_mvcc_keys_total [1-9]'; }
write_large_values() { # random, so that they stay too large for the index when compressed; each call overwrites the last one's
  local prefix bytes key
  for prefix in "${PREFIXES[@]}"; do
    for bytes in 65 300 5000 70000; do
      printf -v key '%sbig%05d' "$prefix" "$bytes"
      await "a put of $bytes bytes" post 1 kv/put "{\"key\":\"$key\",\"value\":\"$(head -c "$bytes" /dev/urandom | base64 -w 0)\"}"
    done
    await "a deletion" post 1 kv/deleterange "{\"key\":\"${prefix}big00300\"}"
  done
}
last_revision() { awk '$3 > last { last = $3 } END { print last }' "$1"; }
range_at() { echo "{\"key\":\"AA==\",\"range_end\":\"AA==\",\"revision\":$1,\"serializable\":true}"; }
read_at() { post "$1" kv/range "$(range_at "$2")" | jq -ce '.kvs[]' >"$DIR/m$1.keys"; } # MEMBER REVISION
has_compacted() { # MEMBER REVISION
  [[ $(curl -s --noproxy '*' -m 10 "$(client "$1")/v3/kv/range" -d "$(range_at $(($2 - 1)))") = *"has been compacted"* ]]
}
join_learner() { # WHO BINARY HOLD: compacts, starts a learner, and compares its keys, values and revisions with a voter's
  local member compacted revision
  write_large_values
  progress
  verify "before $1 joins"
  # `verify` has waited for the watch of the sets to reach this revision, so the watch can still resume.
  compacted=$(last_revision "$DIR/expected")
  post 1 kv/compaction "{\"revision\":$compacted}" >/dev/null || fail "the compaction at revision $compacted failed"
  for member in "${VOTERS[@]}"; do await "member $member to compact" has_compacted "$member" "$compacted"; done
  write_large_values
  add_learner
  start 7 "$2" "$3"
  await "$1 to copy the store" has_learned
  progress
  for revision in "$compacted" "$(last_revision "$DIR/acknowledged")"; do
    for member in 1 7; do await "member $member to serve revision $revision" read_at "$member" "$revision"; done
    cmp -s "$DIR/m1.keys" "$DIR/m7.keys" || fail "$1 differs from member 1 at revision $revision; see $DIR/m1.keys and m7.keys"
  done
  await "$1 to reject a compacted revision" has_compacted 7 "$compacted"
  echo "  $1 has the same $(wc -l <"$DIR/m7.keys") keys as member 1"
}
has_ended() { ! kill -0 "$1" 2>/dev/null; }
identity_and_sizes() { cat "$1/IDENTITY"; find "$1" -type f ! -name LOCK -printf '%P %s %T@\n' | sort; }
old_version() { # the newest cluster version of the old binary; release 1068678 reports none
  get 1 /metrics | awk 'BEGIN { version = 2 } $1 == "keelson_max_cluster_version" { version = $2 } END { print version }'
}
old_is_rejected() {
  local before
  stop 3 TERM
  before=$(identity_and_sizes "$DIR/m3")
  start 3 "$OLD" 0
  await "the old binary to exit" has_ended "${MEMBERS[3]}"
  if wait "${MEMBERS[3]}"; then fail "the old binary exited without an error"; fi
  tail -n 1 "$DIR/m3.log" | grep -E 'IDENTITY: written by another version|but this binary supports versions' | sed 's/^/    /' ||
    fail "the old binary did not reject the directory by name"
  [ "$before" = "$(identity_and_sizes "$DIR/m3")" ] || fail "the old binary changed the directory"
  start 3 "$NEW" 0
  ready 3
  add_learner
  start 7 "$OLD" 0
  await "an old learner to be rejected" grep "supports cluster versions up to $OLD_VERSION" "$DIR/m7.log"
  grep -m 1 -o 'member [0-9a-f]* supports[^"]*' "$DIR/m7.log" | sed 's/^/    /'
  # Release 1068678 keeps retrying; later ones exit.
  if [ "$OLD_VERSION" = 2 ]; then stop 7 KILL; else await "the old learner to exit" has_ended "${MEMBERS[7]}"; fi
  start 7 "$NEW" 0
  await "the learner to join once it is upgraded" has_learned
  remove_learner
}

has_sets() { [ "$LAYOUT" = sets ]; }
# shellcheck source=scripts/tests/upgrade/sets-load.sh
. "$ROOT/scripts/tests/upgrade/sets-load.sh"

for LAYOUT in $LAYOUTS; do
  VOTERS=(1 2 3) LAYOUT_FLAG=--raft-groups=$LAYOUT
  if has_sets; then VOTERS+=(4 5 6) LAYOUT_FLAG=--replication-factor=3; fi
  echo "${#VOTERS[@]} members, $LAYOUT_FLAG"
  DIR=$WORK/layout-$LAYOUT
  mkdir "$DIR"
  : >"$DIR/acknowledged"
  for member in "${VOTERS[@]}"; do start "$member" "$OLD" 0; done
  for member in "${VOTERS[@]}"; do ready "$member"; done
  OLD_VERSION=$(old_version)
  if [ "$OLD_VERSION" -gt 2 ]; then all_at "$OLD_VERSION"; fi
  if has_sets; then start_sets_load; fi
  for writer in 1 2; do write "$writer" & WRITERS+=($!); done
  progress
  # Without a hold: only the old members keep the learner from using newer messages.
  join_learner "a new learner of old members" "$NEW" 0
  remove_learner

  roll "$NEW" "$OLD_VERSION"
  all_at "$OLD_VERSION"
  verify "upgraded, held at version $OLD_VERSION"
  join_learner "an old learner of new members" "$OLD" "$OLD_VERSION"
  "$NEW" versions --endpoints "$(client 1)" | sed 's/^/    /'
  remove_learner
  if has_sets; then old_restores_backup; fi
  roll "$OLD" "$OLD_VERSION"
  verify "rolled back"
  if grep -E 'unknown (kind|message type|request type)|malformed' "$DIR"/m?.log; then fail "a member received a message that it cannot decode"; fi

  roll "$NEW" "$OLD_VERSION"
  roll "$NEW" 0
  newest=$("$NEW" versions --json --endpoints "$(client 1)" | jq '.members[0].newest_cluster_version')
  all_at "$newest"
  verify "at version $newest without a hold"
  join_learner "a new learner at version $newest" "$NEW" 0
  remove_learner

  if [ "$newest" -gt "$OLD_VERSION" ]; then
    old_is_rejected
    outcome="rollback rejected"
  else
    roll "$OLD" 0
    outcome="rolled back without a hold"
  fi
  progress

  touch "$DIR/stop"
  for writer in "${WRITERS[@]}"; do wait "$writer" || fail "a writer failed"; done
  WRITERS=()
  verify "$outcome"
  if has_sets; then end_sets_load; fi
  for member in "${VOTERS[@]}"; do stop "$member" TERM; done
done
echo "passed"
