# Drains that do not end in time, for scripts/operator-e2e.sh: one is undone, and finds a cordon of somebody else's as it was; the other
# deletes what a disruption budget never lets go.

say "deadlines: a pod that does not end, and one that may not go"
k delete nodemigration --all >/dev/null
k create pdb store --selector=app=store --min-available=1 >/dev/null
# Its eviction is accepted, and it never goes.
k run lasting --image=none:1 --overrides='{"metadata":{"finalizers":["example.com/lasting"],"ownerReferences":[
  {"apiVersion":"v1","kind":"ConfigMap","name":"kube-root-ca.crt","uid":"'"$(k get configmap kube-root-ca.crt -o 'jsonpath={.metadata.uid}')"'","controller":true}]}}' >/dev/null
k wait --for=condition=Ready pod/lasting --timeout=60s >/dev/null
on() { k get pods "$@" -o 'jsonpath={.items[0].spec.nodeName}'; }
lasting=$(on --field-selector metadata.name=lasting)
k cordon "$lasting" >/dev/null
store=$(on -l app=store)
drain_by() { # NAME NODE LATE
  k apply -f - >/dev/null <<T
apiVersion: ops.keelson.dev/v1alpha1
kind: NodeDrain
metadata: {name: $1}
spec: {node: $2, keepMachine: true, causes: [{kind: Manual, by: test}], deadline: {after: 20s, late: $3, maxUndos: 1}}
T
}
phase() { k get nodedrain "$1" -o 'jsonpath={.status.phase}'; }
drain_by undone "$lasting" Undo
wait_for "undone at the deadline" 60 Failed phase undone
left() { k get node "$lasting" -o json | jq -c '[.spec.unschedulable, .metadata.annotations["ops.keelson.dev/drain"], ([.spec.taints[].key] | index("ops.keelson.dev/draining"))]'; }
[ "$(left)" = "[true,null,null]" ] || finding "the node is not as it was found: $(left)"
k patch pod lasting --type=merge -p '{"metadata":{"finalizers":null}}' >/dev/null
k uncordon "$lasting" >/dev/null
held=$(wc -l <"$DIR/short")
drain_by forced "$store" Force
wait_for "forced at the deadline" 60 Drained phase forced
k delete pdb store >/dev/null
sleep 2
# Force is what does not keep to this one.
sed -i "$((held + 1)),\$ {/ store has /d}" "$DIR/short"
k delete nodedrain undone forced --timeout=60s >/dev/null || finding "drains do not end when they are deleted"
cordoned() { k get nodes --no-headers | grep -c SchedulingDisabled || true; }
wait_for "nodes cordoned in the end" 30 0 cordoned
