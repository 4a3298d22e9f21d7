#!/usr/bin/env bash
# Takes the chart `keelson` through two replica sets: install, evictions, lost volumes, and removing and adding a set.
#
#   scripts/tests/kube/chart-sets.sh
#
# chart-cluster.sh describes the cluster and the environment variables.
set -euo pipefail
cd -P "$(dirname "$0")/../../.."
# shellcheck source=scripts/tests/kube/chart-cluster.sh
source scripts/tests/kube/chart-cluster.sh

admin() { "$SERVER" "$@" --endpoints "https://keelson-0.$DOMAIN:2379" --cacert "$TLS/ca.crt" --cert "$TLS/tls.crt" --key "$TLS/tls.key"; }
are_sets_active() {
  admin sets --json | jq -es 'map([.state, (.members | map(.name) | sort)])
    == [("keelson", "keelson-set1") as $name | ["active", ["\($name)-\(range(3))"]]]'
}
two_sets() { rolled_out; ready 0 1 2 set1-{0..2}; wait_until are_sets_active; }
has_key() { [ "$(ctl "$1" get key/1 --print-value-only)" = "value 1" ]; }
may_evict() {
  jq -n --arg name "keelson-$1" '{apiVersion: "policy/v1", kind: "Eviction", metadata: {$name}}' |
    k create --raw "/api/v1/namespaces/ops/pods/keelson-$1/eviction?dryRun=All" -f -
}
rejected() { # REASON COMMAND...
  local output
  if output=$("${@:2}" 2>&1); then fail "${*:2} was accepted"; fi
  [[ $output == *"$1"* ]] || fail "${*:2}: $output"
}

say "two sets on three nodes"
nodes 3
install_release sets=2
two_sets
holds pods '.items | group_by(.metadata.generateName) | map(map(.spec.nodeName) | unique | length) == [3, 3]' || fail "$(k get pods -o wide)"
write 0
admin ranges move key/1 --to 2 --wait >/dev/null
rejected "would delete the StatefulSet keelson-set1" upgrade sets=1

say "a member that is down blocks upgrades, and evictions in its own set"
down set1-0
wait_until holds pdb/keelson-set1 '.status.disruptionsAllowed == 0'
rejected "disruption budget" may_evict set1-1
wait_until may_evict 1
rejected "restarting keelson-set1-2 would lose the quorum" upgrade podLabels.a=b

say "each set loses a volume"
lose 1 set1-0
up 1 set1-0
two_sets
wait_until has_key set1-0

say "2 sets to 1"
admin sets drain 1 --wait >/dev/null
ctl 0 compact "$(ctl 0 put other value -w json | jq .header.revision)" >/dev/null
wait_until admin sets remove 1
k scale statefulset keelson-set1 --replicas=0 >/dev/null
upgrade sets=1
k delete pvc data-keelson-set1-{0..2} --timeout=180s >/dev/null
one_cluster 0 1 2

say "1 set to 2"
upgrade sets=2
two_sets
wait_until has_key set1-0
say "all scenarios passed"
