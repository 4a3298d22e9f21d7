#!/usr/bin/env bash
# kube-apiserver on a cluster that grows from one replica set to two, and shrinks back.
#
#   scripts/tests/kube/sets.sh [--megabytes 40] [--pods 30] [--timeout 90] [-- FLAG...]
#
# A Deployment is scaled up and down all the time; there are no nodes, so its pods stay pending. Three members are added, and the ConfigMaps,
# pods, leases and events move to them. The move is slowed, and the home leader is killed with SIGKILL during it. Once the API server has
# compacted past the move, the source's space must come back. Then the new set is drained and, after another compaction, removed.
#
# No ConfigMap may be lost or changed, one watch must see every pod come and go, and neither the API server nor a controller may find a
# revision compacted or list again. Exits 1 otherwise. --timeout is the number of seconds for each step. Flags after -- go to the members.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=25390, APIPORT=25470, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../sets/common.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-25470} APISERVER_ONLY=1 APISERVER_EXTRA="--etcd-compaction-interval=15s ${APISERVER_EXTRA:-}"
PORT=${PORT:-25390}
# An idle watch resumes from its last progress notification, which must be newer than the last compaction. Space comes back in whole
# segments, and the default size is more than all data here.
MEGABYTES=40 PODS=30 TIMEOUT=90 FLAGS=(--watch-progress-notify-interval 2s --log-segment-bytes 1MiB)
parse_options '--megabytes=#MEGABYTES --pods=#PODS --timeout=#TIMEOUT --+FLAGS' "$@"
[ "$MEGABYTES" -ge 10 ] || reject "--megabytes must be at least 10, or the freed space does not show"
need "scripts/peers/kube.sh builds it" "$PEERS/bin/kube-controller-manager"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
. scripts/tests/kube/common.sh
OBJECTS=$((2 * MEGABYTES)) MOVED=(configmaps events leases pods) CHILDREN=()
end_servers() {
  stop_processes TERM "${CHILDREN[@]}"
  [ -z "${CLUSTER_PID:-}" ] || stop_cluster
}

store() { "$PEERS/bin/etcdctl" --endpoints "$(client_urls)" --command-timeout 60s "$@"; }
# The ConfigMaps with their revisions, from the store: the API server would respond from its cache.
checksum() { "$PEERS/bin/etcdctl" --endpoints "$(client_url "$1")" get --prefix /registry/configmaps/large/ -w json | jq -c .kvs | cksum; }
# check_objects WHEN MEMBER...
check_objects() {
  local n
  for n in "${@:2}"; do [ "$(checksum "$n")" = "$CHECKSUM" ] || finding "$1, the ConfigMaps differ at member $n"; done
}
stored_pods() { store get --prefix /registry/pods/default/ --keys-only -w json | jq '.count // 0'; }
watched_pods() { awk -F'"' '$4 == "ADDED" {n++} $4 == "DELETED" {n--} END {print n + 0}' "$DIR/watch"; }
has_moved_keys() { sets moves --json | jq '(.moves[0].moved_keys // 0) > 0'; }
source_bytes() { metric_sum etcd_mvcc_db_total_size_in_bytes '' 1 2 3; }
freed_megabytes() { echo $(((before - $(source_bytes)) / 3000000)); }
is_space_back() { if [ $((2 * $(freed_megabytes))) -ge "$MEGABYTES" ]; then echo yes; else echo "only $(freed_megabytes) MB"; fi; }
# The revision of a set's last move, until a compaction has passed it.
history_until() { set_field "$1" .history_until; }
scale_for_ever() {
  local replicas
  while [ ! -e "$DIR/over" ]; do
    for replicas in "$PODS" $((PODS / 3)); do
      # It may fail while there is no leader.
      kube k scale deployment scaled --replicas="$replicas" >/dev/null 2>&1 || true
      sleep 3
    done
  done
}

start_cluster
kube up "$(client_urls)" || abort "kube-apiserver did not start"
kube components
kube k create namespace large >/dev/null
printf '{"metadata":{"generateName":"large-"},"data":{"x":"%s"}}' "$(head -c 375000 /dev/urandom | base64 -w0)" >"$DIR/large.json"
for _ in $(seq $OBJECTS); do
  json_curl -fS -o /dev/null --data-binary "@$DIR/large.json" "https://127.0.0.1:$APIPORT/api/v1/namespaces/large/configmaps" ||
    abort "a ConfigMap was not created"
done
start_watch "https://127.0.0.1:$APIPORT/api/v1/namespaces/default/pods?watch=1"
CHILDREN+=("$WATCH")
kube k create deployment scaled --image=none:1 --replicas="$PODS" >/dev/null
wait_for "pods" "$TIMEOUT" "$PODS" stored_pods
# By now the controllers have added their own ConfigMap to the namespace.
await "$CLUSTER_PID" kube k -n large get configmap kube-root-ca.crt
CHECKSUM=$(checksum 1)
count_caches
scale_for_ever &
SCALING=$!
CHILDREN+=("$SCALING")

say "growing to six members"
sets add m4="$(peer_url 4)" m5="$(peer_url 5)" m6="$(peer_url 6)" --json >"$DIR/added.json" || abort "the set was not added"
for n in 4 5 6; do
  mapfile -t joining < <(jq -r ".members[$((n - 4))].flags[]" "$DIR/added.json")
  launch_member $n "${joining[@]}" "${FLAGS[@]}"
  CHILDREN+=("$MEMBER_PID")
done
wait_for "set 1" "$TIMEOUT" active set_field 1 .state
group=$(set_field 1 '.groups[0]') before=$(source_bytes)

# The ConfigMaps take 20 s.
sets rate $((MEGABYTES * 50))KB >/dev/null
for resource in "${MOVED[@]}"; do
  { ranges split --at "/registry/$resource/" && ranges split --at "/registry/${resource}0" &&
    ranges move "/registry/$resource/" --to "$group"; } >/dev/null 2>"$DIR/move.log" || abort "$resource: $(cat "$DIR/move.log")"
done
wait_for "a move is under way" "$TIMEOUT" true has_moved_keys
leader=$(leader_number 60)
kill_member "$leader"
say "killed member $leader, the home leader"
wait_for "the move is still under way" "$TIMEOUT" true has_moved_keys
restart_member "$leader"
timeout "$TIMEOUT" "$SERVER" sets moves --wait --endpoints "$(client_urls)" || abort "the moves did not end"
sets
[ "$(set_field 1 .keys)" -gt $OBJECTS ] || finding "set 1 has only $(set_field 1 .keys) keys"
check_objects "after the move" 1 2 3 4 5 6

wait_for "history of the move" "$TIMEOUT" null history_until 0
wait_for "half of the moved bytes are free" "$TIMEOUT" yes is_space_back
say "each member of set 0 stores $(freed_megabytes) MB less, after $MEGABYTES MB have moved"

say "shrinking to three members"
sets rate 32MiB >/dev/null
timeout "$TIMEOUT" "$SERVER" sets drain 1 --wait --endpoints "$(client_urls)" || abort "set 1 was not drained"
wait_for "set 1" "$TIMEOUT" removable set_field 1 .state
sets remove 1 || abort "set 1 was not removed"
[ "$(store member list | wc -l)" = 3 ] || finding "members are left: $(store member list)"
check_objects "after the removal" 1 2 3

touch "$DIR/over"
wait "$SCALING"
kube k scale deployment scaled --replicas=$((PODS + 1)) >/dev/null
wait_for "pods in the store" "$TIMEOUT" $((PODS + 1)) stored_pods
wait_for "pods that the watch knows" 30 $((PODS + 1)) watched_pods
check_watch pods
check_running kube-apiserver kube-controller-manager
find_lists
echo "in $SECONDS s: $(wc -l <"$DIR/watch") pod events, $(metric_sum keelson_set_moved_slices_total '' 1) slices moved"
cat "$DIR/lists"
tell_findings
