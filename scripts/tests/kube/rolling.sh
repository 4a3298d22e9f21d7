#!/usr/bin/env bash
# What operators do to a cluster of three under a running Kubernetes: certificates replaced, members restarted one after the other,
# a dead one replaced.
#
#   scripts/tests/kube/rolling.sh [--nodes 20] [--pods 60] [--clear] [-- FLAG...]
#
# Members, etcdctl and kube-apiserver speak mutual TLS, unless --clear is given. Meanwhile a deployment is scaled up and down, and
# something is written every 200 ms. A finding is: the apiserver or anybody who watches it had to list again, a write failed twice in a
# row, a component ended or lost its leader lease, a deployment did not get its pods. Exits 1 on any. Flags after -- go to every member.
# env: as for rounds.sh; PORT=24820, APIPORT=26663.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-26663}
PORT=${PORT:-24820}
NODE_COUNT=20 PODS=60 SCHEME=https FLAGS=()
parse_options '--nodes=NODE_COUNT --pods=PODS --clear:SCHEME=http --+FLAGS' "$@"
. scripts/tests/kube/common.sh
ENDPOINTS=$(client_urls)
if [ "$SCHEME" = https ]; then
  CLUSTER_OPTIONS=(--tls)
  export ETCDCTL_CACERT=$DIR/tls/ca.crt ETCDCTL_CERT=$DIR/tls/root.crt ETCDCTL_KEY=$DIR/tls/root.key
  export APISERVER_EXTRA="--etcd-cafile=$DIR/tls/ca.crt --etcd-certfile=$DIR/tls/alice.crt --etcd-keyfile=$DIR/tls/alice.key"
fi
etcdctl() { "$PEERS/bin/etcdctl" --endpoints "${AT:-$ENDPOINTS}" --command-timeout 5s "$@" 2>/dev/null; }
healthy() { etcdctl endpoint health | grep -c 'is healthy'; }
# Whether all members have come as far as the one that is furthest, give or take a moment.
in_step() { etcdctl endpoint status | awk -F', ' '{at = $12 + 0; if (!n++ || at < low) low = at; if (at > high) high = at} END {print (n == 3 && high - low < 200) ? "yes" : "no"}'; }

start_on_cluster "$NODE_COUNT"
kube k create configmap written >/dev/null

write_on() { # a small write every 200 ms, tried once more if it fails
  local n=0 failed=0 slowest=0 began took
  while [ ! -e "$DIR/over" ]; do
    n=$((n + 1)) began=$(now_ms)
    if ! write "$n"; then
      failed=$((failed + 1))
      sleep 1
      write "$n" || finding "write $n failed twice, at $(date +%H:%M:%S)"
    fi
    took=$(($(now_ms) - began))
    [ $took -le $slowest ] || slowest=$took
    sleep 0.2
  done
  echo "$n writes, $failed tried again, the slowest took $slowest ms" >"$DIR/writes"
}
write() {
  [ "$(admin_curl -m 10 -o /dev/null -w '%{http_code}' -X PATCH -H 'Content-Type: application/merge-patch+json' \
    -d "{\"data\":{\"n\":\"$1\"}}" "https://127.0.0.1:$APIPORT/api/v1/namespaces/default/configmaps/written")" = 200 ]
}
scale_to_and_fro "$PODS" &
SCALING=$!
write_on &
WRITING=$!
sleep 10

if [ "$SCHEME" = https ]; then
  # By the same authority: the apiserver reads that one only when it starts.
  mkdir "$DIR/new"
  cp "$DIR"/tls/ca.* "$DIR/new"
  scripts/tls/certificates.sh "$DIR/new"
  for name in member root alice; do
    mv "$DIR/new/$name.key" "$DIR/new/$name.crt" "$DIR/tls"
  done
  say "all certificates are new"
  sleep 5
  wait_for "members healthy with new certificates" 20 3 healthy
fi

restart() { # N: as docs/operate/cluster.md says
  kill_member "$1" TERM
  restart_member "$1"
  wait_for "m$1 restarted, members healthy" 60 3 healthy
  wait_for "members in step" 60 yes in_step
}
last=$(leader_number)
for n in 1 2 3; do [ "$n" = "$last" ] || restart "$n"; done
restart "$last"

dead=$(($(leader_number) % 3 + 1))
kill_member "$dead"
rm -rf "${DIR:?}/m$dead"/*
say "m$dead is dead, and so is its disk"
sleep 5
id=$(etcdctl member list | awk -F', ' -v url="$(peer_url $dead)" '$4 == url {print $1}')
AT=$(client_url $((dead % 3 + 1))),$(client_url $(((dead + 1) % 3 + 1)))
# etcdctl pads the ID to 16 characters here, but not in the member list.
wait_for "m$dead removed" 60 "Member $id removed" eval 'etcdctl member remove '"$id"' | tr -s " " | grep -o "^Member [0-9a-f]* removed"'
wait_for "m$dead added" 60 "Member" eval 'etcdctl member add m'"$dead"' --peer-urls='"$(peer_url $dead)"' | grep -o "^Member" | head -1'
unset AT
restart_member "$dead" --initial-cluster-state existing
wait_for "the new member healthy" 60 3 healthy
wait_for "members in step" 60 yes in_step
sleep 10
touch "$DIR/over"
wait $SCALING $WRITING

find_lists
check_components
cat "$DIR/writes" "$DIR/lists"
tell_findings
