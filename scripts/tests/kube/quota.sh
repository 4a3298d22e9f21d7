#!/usr/bin/env bash
# A Kubernetes control plane on one member, while a client fills the store with ConfigMaps up to its quota.
#
#   scripts/tests/kube/quota.sh [--quota-mib 64] [--nospace-alarm-stays] [-- FLAG...]
#
# The client keeps trying for 25 s under the NOSPACE alarm, longer than the renew deadline (10 s) and the duration (15 s) of a leader
# lease. The controller-manager and the scheduler must keep their leases, and they and the API server must keep renewing. Then
# `kubectl delete` and a compaction must clear the alarm, and a new ConfigMap must be accepted. Exits 1 otherwise.
# --nospace-alarm-stays is the control: the member behaves like etcd, the controller-manager must lose its lease, and the script
# disarms the alarm. Flags after -- go to the member. A run takes about 90 s.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=24690, APIPORT=26843, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-26843}
PORT=${PORT:-24690}
QUOTA_MIB=64 CONTROL='' FLAGS=()
parse_options '--quota-mib=#QUOTA_MIB --nospace-alarm-stays:CONTROL=1 --+FLAGS' "$@"
[ -z "$CONTROL" ] || FLAGS+=(--nospace-alarm-stays)
QUOTA=$((QUOTA_MIB << 20))
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
. scripts/tests/kube/common.sh

k() { kube k --request-timeout 20s "$@"; }
alarm() { etcdctl_at "$PORT" alarm list | awk '/NOSPACE/ {found = 1} END {print found ? "active" : "cleared"}'; }
has_space() { if [ "$(status_field "$PORT" dbSize)" -lt $((QUOTA * 9 / 10)) ]; then echo yes; else echo no; fi; }
# Creates one more ConfigMap of 800 KB. The error, if any, is in $DIR/error.
create_filler() { k create --raw /api/v1/namespaces/default/configmaps -f "$DIR/filler.json" >/dev/null 2>"$DIR/error"; }
is_out_of_space() { grep -q 'database space exceeded' "$DIR/error"; }
# One line for each lease: its name, and a value that changes with each renewal. The API server has two: its identity, and its
# endpoint under /registry/masterleases/, which is not an API object.
renewals() {
  k -n kube-system get leases -o 'jsonpath={range .items[*]}{.metadata.name} {.spec.renewTime}{"\n"}{end}'
  etcdctl_at "$PORT" get --prefix /registry/masterleases/ -w fields | awk '$1 == "\"ModRevision\"" {print "masterlease", $3}'
}
lease_count() { renewals | grep -cE '^(kube-controller-manager|kube-scheduler|apiserver-[^ ]*|masterlease) .'; }
lost_lease() { grep -qi 'leaderelection lost' "$RUN/$1.log"; }
# keep_filling SECONDS: every attempt must be rejected for lack of space.
keep_filling() {
  local end=$((SECONDS + $1))
  while [ $SECONDS -lt $end ]; do
    if create_filler; then
      finding "a ConfigMap was accepted under the alarm"
    elif ! is_out_of_space; then
      finding "unexpected error under the alarm: $(cut -c1-300 "$DIR/error")"
    fi
    sleep 0.2
  done
}
# check_renewed FILE: every lease must still exist, and have been renewed since FILE was written by `renewals`.
check_renewed() {
  local name
  renewals >"$DIR/renewals.now" || finding "cannot read the leases"
  while read -r name _; do
    finding "lease $name was not renewed under the alarm"
  done < <(grep -Fxf "$1" "$DIR/renewals.now")
  [ "$(lease_count)" = 4 ] || finding "a lease expired under the alarm; left: $(cut -d' ' -f1 "$DIR/renewals.now" | xargs)"
}
check_leaders() {
  local component
  check_components
  for component in kube-controller-manager kube-scheduler; do
    ! lost_lease $component || finding "$component lost its lease"
  done
}

printf '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"generateName":"filler-","labels":{"app":"filler"}},"data":{"x":"%s"}}' \
  "$(head -c 600000 /dev/urandom | base64 -w0)" >"$DIR/filler.json"
start_store --quota-backend-bytes "$QUOTA" "${FLAGS[@]}"
kube up "http://127.0.0.1:$PORT" || abort "Kubernetes did not start"
wait_for "leases held" 90 4 lease_count
[ ! -s "$DIR/findings" ] || tell_findings
note_components

created=0
while create_filler; do
  created=$((created + 1))
  [ $created -le $((2 * QUOTA_MIB)) ] || abort "$created ConfigMaps of 800 KB were accepted with a quota of $QUOTA_MIB MiB"
done
is_out_of_space || abort "ConfigMap $((created + 1)) failed: $(cut -c1-300 "$DIR/error")"
say "database space exceeded after $created ConfigMaps"
keep_filling 10
renewals >"$DIR/renewals" || finding "cannot read the leases"
# The API server renews its leases every 10 s.
keep_filling 15
[ "$(alarm)" = active ] || finding "the alarm is not active although the store is full"
if [ -z "$CONTROL" ]; then
  check_renewed "$DIR/renewals"
  check_leaders
  [ -s "$DIR/findings" ] || say "all leases were kept and renewed for 25 s under the alarm"
elif lost_lease kube-controller-manager; then
  say "kube-controller-manager lost its lease, as expected"
else
  finding "kube-controller-manager kept its lease despite --nospace-alarm-stays"
fi

k delete configmaps -l app=filler --wait=false >/dev/null || abort "kubectl delete failed under the alarm"
etcdctl_at "$PORT" compact "$(status_field "$PORT" revision)" || abort "the compaction failed under the alarm"
if [ -n "$CONTROL" ]; then
  wait_for "space is free" 60 yes has_space
  etcdctl_at "$PORT" alarm disarm >/dev/null
fi
wait_for "alarm" 60 cleared alarm
k create configmap after-cleanup || finding "a new ConfigMap was rejected after the cleanup"
[ -n "$CONTROL" ] || [ -s "$DIR/findings" ] || check_leaders
tell_findings
