#!/usr/bin/env bash
# Tests where the scheduler puts the members of several replica sets, and that upgrades keep their placement rule.
# The pods are scheduled, but have no image, so no member runs.
#
#   scripts/tests/kube/chart-placement.sh
#
# chart-cluster.sh describes the cluster and the environment variables.
set -euo pipefail
cd -P "$(dirname "$0")/../../.."
source scripts/tests/kube/chart-cluster.sh
RELEASED=$(released_chart d0553f03)
VALUES=image.repository=missing,updateStrategy=OnDelete

start_over() { uninstall; k delete pvc --all --timeout=180s >/dev/null; }
scheduled() { wait_until holds pods "[.items[].spec.nodeName | values] | length == $1"; }
# placed CONDITION: the condition is a jq filter on the nodes of each set.
placed() { holds pods ".items | group_by(.metadata.generateName) | map(map(.spec.nodeName)) | $1" || fail "not $1: $(k get pods -o wide)"; }
# With only one node, each set has two pods that cannot be scheduled.
enforced() { wait_until holds pods '[.items[].status.conditions[] | select(.message // "" | test("topology spread|anti-affinity"))] | length == 4'; }

nodes 1
# Helm 3 and Argo CD patch on the client's side, which tells the constraints apart only by their topologyKey.
for server_side in true false; do
  say "upgrades keep one member per node while members have no node, with --server-side=$server_side"
  helm install keelson "$RELEASED" --set "$SECRETS,$VALUES,sets=2" --server-side=$server_side >/dev/null
  enforced
  for label in first second; do
    upgrade podLabels.upgrade=$label
    wait_until holds statefulsets 'all(.items[]; .status.observedGeneration == .metadata.generation)'
    k delete pods --all --timeout=180s >/dev/null
    enforced
  done
  start_over
done

nodes 5
for spread in DoNotSchedule ScheduleAnyway; do
  say "$spread: sets avoid each other on nodes without zones"
  install_release $VALUES,sets=2,spread=$spread
  scheduled 6
  placed 'all(unique | length == 3) and (add | unique | length == 5)'
  start_over
done

say "each set spans all zones, though two of them have only one node"
for zone in 1=a 2=a 3=a 4=b 5=c; do k label node "fake-${zone%=*}" "topology.kubernetes.io/zone=${zone#*=}" >/dev/null; done
install_release $VALUES,sets=3
scheduled 9
placed 'all(contains(["fake-4", "fake-5"]))'
say "all scenarios passed"
