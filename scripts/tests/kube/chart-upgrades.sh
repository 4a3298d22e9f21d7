#!/usr/bin/env bash
# Tests that the chart `keelson` gives each member its own node, and that an upgrade neither loses the quorum nor leaves a member unschedulable.
#
#   scripts/tests/kube/chart-upgrades.sh
#
# chart-cluster.sh describes the cluster and the environment variables.
set -euo pipefail
cd -P "$(dirname "$0")/../../.."
source scripts/tests/kube/chart-cluster.sh
RELEASE=26b16b3
RELEASED=$(released_chart "$RELEASE")

start_over() { uninstall; KEYS=0; }
on_nodes() { holds pods "[.items[].spec.nodeName | values] | unique | length == $1" || fail "not on $1 nodes: $(k get pods -o wide)"; }
unschedulable() { wait_until holds pods "[.items[].status.conditions[] | select(.message // \"\" | test(\"topology spread\"))] | length == $1"; }
enforced() { holds statefulset/keelson '.spec | .template.spec.topologySpreadConstraints[0].minDomains == .replicas' || fail "members may share a node"; }
counted_ready() { wait_until holds statefulset/keelson ".status.readyReplicas == $1 and .status.observedGeneration == .metadata.generation"; }
noted() { grep -qF "$1" "$DIR/notes" || fail "the notes lack \"$1\""; }
apply_template() { helm template keelson "$CHART" --set "$SECRETS,$1" | k apply -f - >/dev/null; }
generation() { k get statefulset keelson -o 'jsonpath={.metadata.generation}'; }

# rejected COMMAND...: it fails because of the quorum or REASON, the StatefulSet is unchanged, and pod 2 still accepts writes.
rejected() {
  local before output
  before=$(generation)
  if output=$("$@" 2>&1); then fail "$* was accepted"; fi
  [[ $output == *"${REASON:-would lose the quorum}"* && $(generation) == "$before" ]] || fail "$*: $output"
  write 2
}

# repair LABEL FLAG...: brings pod 0 back with a new label while the others keep running, and then rolls the label out.
repair() {
  local before others=(get pods keelson-1 keelson-2 -o 'jsonpath={.items[*].metadata.uid}{.items[*].metadata.deletionTimestamp}')
  before=$(k "${others[@]}")
  upgrade "updateStrategy=OnDelete,podLabels.repair=$1" "${@:2}"
  counted_ready 2
  rejected upgrade updateStrategy=RollingUpdate
  delete_pod 0
  up 0
  counted_ready 3
  holds pod/keelson-0 ".metadata.labels.repair == \"$1\"" || fail "pod 0 lacks the repair"
  [ "$(k "${others[@]}")" = "$before" ] || fail "a healthy pod was restarted"
  upgrade updateStrategy=RollingUpdate
  one_cluster 0 1 2
}

say "one node: a new release waits for more, unless it is for tests"
nodes 1
install_release replicas=3
unschedulable 2
upgrade podLabels.a=b,updateStrategy=OnDelete
enforced
start_over
install_release spread=ScheduleAnyway
one_cluster 0 1 2

say "one node: helm template upgrades the chart of $RELEASE"
start_over
CHART=$RELEASED apply_template image.repository=released
one_cluster 0 1 2
apply_template image.repository=keelson
one_cluster 0 1 2
k delete statefulset,service,pdb,pvc --all --timeout=180s >/dev/null
KEYS=0

say "members of $RELEASE that share a node return to it, though another is empty"
nodes 2
CHART=$RELEASED install_release image.repository=released
one_cluster 0 1 2
nodes 3
upgrade image.repository=keelson --reuse-values
noted "Members may share a node"
one_cluster 0 1 2
on_nodes 2

say "once a member has moved, the next upgrade enforces one per node"
shared=$(k get pods -o json | jq -r '.items | group_by(.spec.nodeName) | max_by(length)[0].metadata.name[-1:]')
k cordon fake-1 fake-2 >/dev/null
k delete pvc "data-keelson-$shared" --wait=false >/dev/null
delete_pod "$shared"
ready "$shared"
k uncordon fake-1 fake-2 >/dev/null
on_nodes 3
upgrade admissionPolicy=true
enforced
one_cluster 0 1 2

say "a rollout that is stuck on a bad image can be rolled back, or corrected"
for way in rollback upgrade; do
  upgrade image.repository=missing
  wait_until holds statefulset/keelson '.status | .updatedReplicas == 1 and .readyReplicas == 2'
  if [ "$way" = rollback ]; then helm rollback keelson >/dev/null; else upgrade image.repository=keelson; fi
  one_cluster 0 1 2
done

say "a member is down: the admission policy rejects what helm cannot check"
down 0
counted_ready 2
rejected helm rollback keelson 1
rejected k rollout restart statefulset/keelson
rejected apply_template admissionPolicy=true,spread=OnePerNode,podLabels.a=b
repair first

say "a member is down: the upgrade from $RELEASE is rejected, and a repair is not"
start_over
CHART=$RELEASED install_release image.repository=released
one_cluster 0 1 2
down 0
rejected upgrade image.repository=keelson
rejected upgrade image.repository=keelson --reuse-values
rejected upgrade replicas=5
REASON="only allowed for updateStrategy" rejected upgrade updateStrategy=OnDelete
repair second --server-side=false
enforced

say "five members need five nodes, and can spare one member but not two"
upgrade replicas=5
unschedulable 2
nodes 5
one_cluster 0 1 2 3 4
on_nodes 5
down 0 1
rejected upgrade podLabels.a=b
up 1
ready 1 2 3 4
upgrade podLabels.a=b
wait_until holds pod/keelson-0 '.metadata.labels.a == "b"'
write 2
up 0
one_cluster 0 1 2 3 4

say "upgrade from a chart without --auto-join, then a lost volume"
start_over
CHART=$(released_chart 1068678) install_release image.repository=released
one_cluster 0 1 2
REASON="without --auto-join" rejected upgrade image.repository=keelson,replicas=5
# The new templates get none of their new defaults, and labels must not change an immutable field.
upgrade image.repository=keelson,commonLabels.a=b,podLabels.c=d --reuse-values
one_cluster 0 1 2
lose 0
up 0
one_cluster 0 1 2
say "all scenarios passed"
