# shellcheck shell=bash
# What the upgrade tests share: the binaries OLD and NEW, members, a write load, and the check that no acknowledged write is lost.
# Set RELEASE before you source it.

PORT=${PORT:-15000} RAFT_GROUPS=${RAFT_GROUPS-1 3}
LAYOUTS=$RAFT_GROUPS
if [ "${TWO_SETS:-1}" = 1 ]; then LAYOUTS+=" sets"; fi
# Acknowledged writes between two steps, and the seconds that anything may take.
WRITES=${WRITES:-30} PATIENCE=${PATIENCE:-120}
# shellcheck source=scripts/lib.sh
. "$(dirname "$(realpath "$0")")/../../lib.sh"
TARGET=${CARGO_TARGET_DIR:-$ROOT/target}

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

get() { curl -sf --noproxy '*' -m 10 "$(client_url "$1")$2"; }
post() { curl -sf --noproxy '*' -m 10 "$(client_url "$1")/v3/$2" -d "$3"; }
await() { # WHAT COMMAND...
  local deadline=$((SECONDS + PATIENCE))
  until "${@:2}" >/dev/null; do
    [ "$SECONDS" -lt "$deadline" ] || fail "timed out waiting for $1"
    sleep 0.2
  done
}

start() { # MEMBER BINARY HOLD
  local cluster=("${VOTERS[@]}") flags=("$LAYOUT_FLAG" --raft-boundaries "h,p")
  if [ "$1" = 7 ]; then cluster+=(7) flags=(--initial-cluster-state existing); fi
  identify "$1" "${cluster[@]}"
  KEELSON_MAX_CLUSTER_VERSION=$3 SERVER=$2 launch_member "$1" "${IDENTITY[@]}" \
    --strict-reconfig-check=false --memtable-bytes 1048576 --log-segment-bytes 1048576 "${flags[@]}"
  MEMBERS[$1]=$MEMBER_PID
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
progress() { await "writes to be acknowledged" has_lines "$DIR/acknowledged" $(($(wc -l <"$DIR/acknowledged") + WRITES)); }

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
is_at() { get "$1" /version | jq -e --arg version "$2" '.keelsoncluster == $version'; }
all_at() { for member in "${VOTERS[@]}"; do await "cluster version $1 on member $member" is_at "$member" "$1"; done; }

add_learner() {
  rm -rf "$DIR/m7"
  if has_sets; then
    admin sets add-member 1 "m7=$(peer_url 7)" --learner >/dev/null || fail "the learner was not added"
    LEARNER=$(post 1 cluster/member/list '{"linearizable":true}' | jq -r '.members[] | select(.isLearner).ID')
    return
  fi
  LEARNER=$(post 1 cluster/member/add "{\"peerURLs\":[\"$(peer_url 7)\"],\"isLearner\":true}" | jq -r .member.ID) ||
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
  [[ $(curl -s --noproxy '*' -m 10 "$(client_url "$1")/v3/kv/range" -d "$(range_at $(($2 - 1)))") = *"has been compacted"* ]]
}
has_ended() { ! kill -0 "$1" 2>/dev/null; }

has_sets() { [ "${LAYOUT:?}" = sets ]; }
. "$ROOT/scripts/tests/upgrade/sets-load.sh"

begin_layout() {
  VOTERS=(1 2 3) LAYOUT_FLAG=--raft-groups=$LAYOUT
  if has_sets; then VOTERS+=(4 5 6) LAYOUT_FLAG=--replication-factor=3; fi
  echo "${#VOTERS[@]} members, $LAYOUT_FLAG"
  DIR=$(mktemp -d "$WORK/layout-$LAYOUT.XXX")
  : >"$DIR/acknowledged"
}
end_layout() { # OUTCOME
  local member writer
  touch "$DIR/stop"
  for writer in "${WRITERS[@]}"; do wait "$writer" || fail "a writer failed"; done
  WRITERS=()
  verify "$1"
  if has_sets; then end_sets_load; fi
  for member in "${VOTERS[@]}"; do stop "$member" TERM; done
}
