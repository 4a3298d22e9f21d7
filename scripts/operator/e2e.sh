#!/usr/bin/env bash
# keelson-operator on a real Kubernetes: API server, controller manager, scheduler, and kwok for kubelets.
#
#   scripts/operator-e2e.sh [--nodes 20] [--kills 10] [--preemptible 200] [--idle 0]
#
# Two replicas with the role and the settings of the chart replace all nodes for a newer kernel, two at a time, as a manifest of
# Clusterman asks for it; the one that works is killed with -9 again and again. A disruption budget that never allows is named while
# other nodes go on. Deadlines end in undoing and in force. Preemptible nodes, hundreds of them with minutes to live, are drained before
# their end. The audit log of the API server tells what was really asked of it. With --idle, memory and CPU time are measured for so
# many seconds at 100 nodes and 1000 pods. Exits 1 on any finding.
# env: SHARED (default ../shared) has peers/kube-run.sh, PEERS (default ~/.cache/keelson-peers) the binaries, helm among them,
#      SERVER the store: a release build of keelson by default; etcd works too. OPERATOR (default target/debug/keelson-operator),
#      PORT=24010, APIPORT=24020, KEEP=1 keeps logs and data.
set -euo pipefail
cd "$(dirname "$0")/.."
export APIPORT=${APIPORT:-24020}
PORT=${PORT:-24010}
NODES=20 KILLS=10 PREEMPTIBLE=200 IDLE=0
while [ $# -gt 0 ]; do
  case $1 in
  --nodes) NODES=$2; shift 2 ;;
  --kills) KILLS=$2; shift 2 ;;
  --preemptible) PREEMPTIBLE=$2; shift 2 ;;
  --idle) IDLE=$2; shift 2 ;;
  *) sed -n '2,16p' "$0" | sed 's/^# \{0,1\}//'; exit 2 ;;
  esac
done
OPERATOR=$(realpath "${OPERATOR:-${CARGO_TARGET_DIR:-target}/debug/keelson-operator}")
. scripts/kube/common.sh
. scripts/kube/operator.sh
STORE= POLLER=
end_servers() {
  for pid in "${REPLICAS[@]:-}" $POLLER $STORE; do [ -z "$pid" ] || kill -9 "$pid" 2>/dev/null || true; done
}

CLIENT=http://127.0.0.1:$PORT PEER=http://127.0.0.1:$((PORT + 1))
"$SERVER" --data-dir "$DIR/data" --listen-client-urls "$CLIENT" --advertise-client-urls "$CLIENT" --listen-peer-urls "$PEER" \
  --initial-advertise-peer-urls "$PEER" --initial-cluster "default=$PEER" >"$DIR/store.log" 2>&1 &
STORE=$!
mkdir -p "$RUN"
echo "$AUDIT_POLICY" >"$DIR/audit.yaml"
export APISERVER_EXTRA="--audit-policy-file=$DIR/audit.yaml --audit-log-path=$DIR/audit.log --audit-log-maxsize=1000"
kube up "$CLIENT" || { finding "Kubernetes did not come up"; exit 1; }
write_provider
install_chart

say "$NODES nodes, 60 pods, and one whose disruption budget never lets it go"
nodes "$NODES" old 6.8.0-48 "pool: web, clusterman.com/pool: default"
k create deployment web --image=none:1 --replicas=60 >/dev/null
k create deployment store --image=none:1 --replicas=1 >/dev/null
k create pdb web --selector=app=web --min-available=50 >/dev/null
k create pdb store --selector=app=store --min-available=1 >/dev/null
ready() { k get deployment "$1" -o 'jsonpath={.status.readyReplicas}'; }
wait_for "pods ready" 180 60 ready web
wait_for "the store" 60 1 ready store
k apply -f - >/dev/null <<T
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata: {name: web}
spec:
  nodes: {matchLabels: {pool: web}}
  provider: test
  budget: {maxUnavailable: 2, maxPerZone: 2}
  settle: 1m
T
"$OPERATOR" migrate --from operator/examples/clusterman.yaml >"$DIR/migration.yaml"
k apply -f "$DIR/migration.yaml" >/dev/null || finding "the API server refuses what was made of Clusterman's manifest"

started=$(date +%s.%N)
replica 0
first() { grep -h -m1 '"drain moves on"' "$DIR"/replica-*.log >/dev/null && echo yes; }
wait_for "first decision" 30 yes first
decided=$(date -d "$(jq -r 'select(.msg == "drain moves on") | .ts' "$DIR/replica-0.log" | head -1)" +%s.%N)
took=$(awk -v from="$started" -v to="$decided" 'BEGIN {printf "%.1f", to - from}')
say "first decision $took s after the start"
awk -v took="$took" 'BEGIN {exit took > 3}' || finding "the first decision took $took s"
status() { k get nodemigration my-test-migration-220912 -o "jsonpath={.status.$1}"; }
names() { status 'conditions[?(@.type=="Blocked")].message' | grep -o 'PDB default/store needs 1 of 1 pods healthy' || true; }
wait_for "who blocks" 10 "PDB default/store needs 1 of 1 pods healthy" names
replica 1
poll &
POLLER=$!
# At any moment of its work, and never while nobody works: another one takes over only after 15 seconds.
for _ in $(seq "$KILLS"); do
  works() { [ -n "$(leader)" ] && echo yes; }
  wait_for "a replica works" 60 yes works
  sleep "$((RANDOM % 9)).$((RANDOM % 10))"
  victim=$(leader)
  [ -n "$victim" ] || { finding "no replica works any more"; break; }
  kill -9 "${REPLICAS[$victim]}"
  wait "${REPLICAS[$victim]}" 2>/dev/null || true
  say "killed replica $victim: $(k get nodemigration my-test-migration-220912 --no-headers)"
  replica "$victim"
done
wait_for "all but one node are new" 600 $((NODES - 1)) status asDesired
k delete pdb store >/dev/null
wait_for "migration" 120 Completed status phase
[ "$(wc -l <"$ENDED")" = "$NODES" ] || finding "$(wc -l <"$ENDED") machines ended, of $NODES"
[ -z "$(cut -d' ' -f4 "$ENDED" | sort | uniq -d)" ] || finding "a machine ended twice"
[ "$(most_away web)" -le 2 ] || finding "$(most_away web) nodes were away at once"
check_audit none

. scripts/kube/operator-deadlines.sh
. scripts/kube/operator-preemptible.sh

[ -z "$(awk '$3 != 0' "$ENDED")" ] || finding "machines ended with pods on them: $(awk '$3 != 0' "$ENDED" | head -3)"
[ ! -s "$DIR/short" ] || finding "a disruption budget did not hold: $(head -3 "$DIR/short")"
check_audit forced
grep -q '^forced ' <<<"$(forced_pods)" || finding "nothing was deleted at the deadline that wanted it"
panicked=$(cat "$DIR"/replica-*.log | grep -ci panicked || true)
[ "$panicked" = 0 ] || finding "$panicked panics"
if [ "$IDLE" -gt 0 ]; then . scripts/kube/operator-idle.sh; fi
tell_findings
