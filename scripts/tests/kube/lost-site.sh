#!/usr/bin/env bash
# kube-apiserver on three voters, with TLS and a standby 60 ms away. The whole site is lost, and the standby is promoted by the steps of
# docs/operate/standby.md.
#
#   scripts/tests/kube/lost-site.sh
#
# The link fails first, so a watch sees objects that the standby never gets. After the promotion, more objects are created than were lost.
# The watch then resumes, and must get every new object or be told to list again. The list must have all replicated objects unchanged, all
# new ones, and no lost one. Exits 1 otherwise.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=25690, APIPORT=25750, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[ $# = 0 ] || usage
export APIPORT=${APIPORT:-25750} APISERVER_ONLY=1
PORT=${PORT:-25690} FLAGS=()
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
. scripts/tests/kube/common.sh
. scripts/tests/standby.sh
export APISERVER_EXTRA="--etcd-cafile=$DIR/tls/ca.crt --etcd-certfile=$DIR/tls/root.crt --etcd-keyfile=$DIR/tls/root.key"
end_servers() { stop_sites; }
OBJECTS=https://127.0.0.1:$APIPORT/api/v1/namespaces/written/configmaps

store() { "$PEERS/bin/etcdctl" --endpoints "$(client_url "$1")" --dial-timeout 30s --command-timeout 30s "${@:2}"; }
# create KIND COUNT: creates KIND-1 and so on, and saves them in $DIR/KIND.
create() {
  local n
  for n in $(seq "$2"); do json_curl -f "$OBJECTS" -d "{\"metadata\":{\"name\":\"$1-$n\"},\"data\":{\"x\":\"$RANDOM\"}}"; done >"$DIR/$1"
}
summary() { jq -r '[.metadata | .name, .resourceVersion, .uid] + [.data.x] | join(" ")' "$@" | sort; }
has_object() { [ -n "$(store "$1" get --consistency s --keys-only "/registry/configmaps/written/$2")" ]; }

start_sites
kube up "$(client_urls)"
kube k create namespace written >/dev/null
start_watch "$OBJECTS?watch=true"
create kept 30
await "$CLUSTER_PID" has_object 4 kept-30
say "the standby follows, $(standby_lag) s behind"

stop_processes KILL "$LINK_PID"
create lost 10
await "$WATCH" grep -q '"lost-10"' "$DIR/watch"
kill -KILL "$(cat "$RUN/kube-apiserver.pid")"
for n in 1 2 3; do kill_member $n; done
kube down
stop_processes TERM "$WATCH" "$CLUSTER_PID"
CLUSTER_PID=
rm -r "$DIR"/m[123]
seen=$(tail -1 "$DIR/watch" | jq -er .object.metadata.resourceVersion)
say "the site is lost; the watch has seen revision $seen"

stop_processes TERM "${ADDED_PIDS[4]}"
"$SERVER" recover --data-dir "$DIR/m4"
start_link
start_standby
kube up "$(client_url 4)"
create new 30

json_curl "$OBJECTS?watch=true&timeoutSeconds=5&resourceVersion=$seen" >"$DIR/resumed"
if jq -se '.[0] | (.object // .).code == 410' "$DIR/resumed" >/dev/null; then
  say "the resumed watch is told to list again"
elif [ "$(jq .object "$DIR/resumed" | summary)" != "$(summary "$DIR/new")" ]; then
  finding "the resumed watch skips objects, and gets no error"
fi
# An API server that had outlived the site would resume its own watch.
[[ $(timeout 60 "$PEERS/bin/etcdctl" --endpoints "$(client_url 4)" watch --prefix /registry/ --rev $((seen + 1)) 2>&1) == *compacted* ]] ||
  finding "a watch of the store resumes across the loss"
json_curl -f "$OBJECTS" | jq '.items[]' | summary | diff - <(summary "$DIR/kept" "$DIR/new") || finding "the list has other objects"

store 4 member add m5 --peer-urls "$(peer_url 5)" >/dev/null
identify 5 4 5
start_added 5 "${IDENTITY[@]}" --initial-cluster-state existing
create last 1
await "${ADDED_PIDS[5]}" has_object 5 last-1
say "a new voter has joined the promoted standby"
tell_findings
