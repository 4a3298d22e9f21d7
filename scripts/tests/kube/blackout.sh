#!/usr/bin/env bash
# A Kubernetes control plane on three members with TLS. All three are killed under load, one comes back alone for 30 s, then the
# others. Every acknowledged object must be there, and a new Deployment must get its pods (there is no kubelet to run them).
#
#   scripts/tests/kube/blackout.sh
#
# kube-apiserver, kube-controller-manager, kubectl and etcdctl come from PATH.
# env: SERVER (default target/release/keelson), PORT=24890, APIPORT=26743, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
SERVER=$(realpath "${SERVER:-target/release/keelson}") PORT=${PORT:-24890} APIPORT=${APIPORT:-26743}
DIR=$(mktemp -d -t keelson-blackout.XXXXXX) TLS=$DIR/tls PIDS=()
SCHEME=https CLUSTER_OPTIONS=(--tls)
ENDPOINTS=$(client_urls)
clean_up() {
  stop_processes KILL "${PIDS[@]}"
  stop_cluster
  remove_unless_kept
}
trap clean_up EXIT
fail() { KEEP=1; echo "FAIL: $*" >&2; exit 1; }
within() { # SECONDS COMMAND...
  local end=$((SECONDS + $1))
  shift
  until "$@" >"$DIR/last" 2>&1; do
    [ $SECONDS -lt $end ] || fail "$*: $(tail -1 "$DIR/last")"
    sleep 1
  done
}
ctl() { etcdctl --cacert "$TLS/ca.crt" --cert "$TLS/root.crt" --key "$TLS/root.key" --command-timeout 3s "$@"; }
k() { kubectl --kubeconfig "$DIR/kubeconfig" --cache-dir "$DIR/cache" --request-timeout 10s "$@"; }
has_pods() { [ "$(k get pods -l "app=$1" -o name | wc -l)" -eq 5 ]; }
objects() { k get configmaps,deployments,replicasets,pods,namespaces,serviceaccounts,clusterroles -A -o name | sort -u; }

start_cluster
within 30 ctl --endpoints "$ENDPOINTS" endpoint health
openssl genrsa -out "$DIR/accounts.key" 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >"$DIR/tokens.csv"
print_kubeconfig "https://127.0.0.1:$APIPORT" "$TLS/ca.crt" "$token" >"$DIR/kubeconfig"
# The advertised address must not be loopback; it is published, and never dialled.
kube-apiserver --etcd-servers "$ENDPOINTS" --etcd-cafile "$TLS/ca.crt" --etcd-certfile "$TLS/root.crt" --etcd-keyfile "$TLS/root.key" \
  --bind-address 127.0.0.1 --advertise-address 192.0.2.1 --secure-port "$APIPORT" --token-auth-file "$DIR/tokens.csv" \
  --tls-cert-file "$TLS/member.crt" --tls-private-key-file "$TLS/member.key" --authorization-mode RBAC \
  --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$DIR/accounts.key" \
  --service-account-signing-key-file "$DIR/accounts.key" --service-cluster-ip-range 10.0.0.0/24 >"$DIR/apiserver.log" 2>&1 &
PIDS+=($!)
within 180 k get --raw /readyz
# With leader election it would exit during the outage, and nothing here restarts it.
kube-controller-manager --kubeconfig "$DIR/kubeconfig" --leader-elect=false --secure-port 0 >"$DIR/controller-manager.log" 2>&1 &
PIDS+=($!)
k create deployment before --image none:1 --replicas 5 >/dev/null
within 120 has_pods before
objects >"$DIR/expected"

(for n in $(seq 100000); do k create configmap "load-$n" -o name >>"$DIR/expected" 2>/dev/null || break; done) &
load=$!
within 120 grep -q configmap/load-30 "$DIR/expected"
kill -9 "$(pid_of 1)" "$(pid_of 2)" "$(pid_of 3)"
sleep 1
acknowledged=$(grep -c configmap/load- "$DIR/expected")
restart_member 1
sleep 30
if ctl --endpoints "${ENDPOINTS%%,*}" get /registry/configmaps/default/load- --prefix --keys-only --consistency s >"$DIR/alone" 2>&1; then
  served=$(grep -c load- "$DIR/alone" || true)
  echo "alone, member 1 serves $served of $acknowledged acknowledged ConfigMaps"
  # The last one may have been committed by the other two.
  [ "$served" -ge $((acknowledged - 1)) ] || fail "it serves an old state"
else
  grep -q 'end of its log was committed' "$DIR/alone" || fail "no reason is given: $(tail -1 "$DIR/alone")"
  echo "alone, member 1 rejects reads: the end of its log is unconfirmed"
fi
wait "$load"
restart_member 2
restart_member 3
within 30 ctl --endpoints "$ENDPOINTS" endpoint health
within 180 k get --raw /readyz
within 60 objects
missing=$(sort -u "$DIR/expected" | comm -23 - "$DIR/last")
[ -z "$missing" ] || fail "missing: $missing"
for n in 0 10 20; do
  stored=$(ctl --endpoints "https://127.0.0.1:$((PORT + n))" get /registry/configmaps/default/load- --prefix --keys-only | grep -c load-)
  [ "$stored" -ge "$acknowledged" ] || fail "port $((PORT + n)) has $stored of $acknowledged ConfigMaps"
done
k create deployment after --image none:1 --replicas 5 >/dev/null
within 180 has_pods after
echo "all $(wc -l <"$DIR/expected") objects are there, and a new Deployment has its pods"
