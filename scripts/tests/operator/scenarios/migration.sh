# shellcheck shell=bash
# A Clusterman manifest replaces all nodes for a newer kernel, two at a time, while the leader is killed again and again.
# A PDB that allows no eviction is named, and the other nodes go on.

nodes "$NODES" "clusterman.com/pool: default"
deploy web 60 any
deploy store 1 any
pdb web 50
pdb store 1
stop_replicas
policy "provider: test, budget: {maxUnavailable: 2, maxPerZone: 2}, settle: 1m, drain: {loadBalancerDelay: 1s}"
"$OPERATOR" migrate --from operator/examples/clusterman.yaml | k label --local -f - "pool=$SCENARIO" -o yaml | k apply -f - >/dev/null
status() { get "$OPS/nodemigrations/my-test-migration-220912" ".status | $1"; }

started=$(now_ms)
start_replica 0
first_decision() { logged 'select(.msg == "drain moves on").ts' | sed -n 1p; }
has_decided() { [ -n "$(first_decision)" ] && echo yes; }
expect "first decision" 30 yes has_decided
check_at_most "milliseconds until the first decision" 3000 $(($(date -d "$(first_decision)" +%s%3N) - started))
expect "the blocking PDB is named" 10 true \
  status '.conditions[] | select(.type == "Blocked").message | contains("PDB migration/store needs 1 of 1 pods healthy")'
start_replica 1

for _ in $(seq "$KILLS"); do
  expect "a replica leads" 60 yes has_leader
  sleep "$((RANDOM % 9)).$((RANDOM % 10))"
  victim=$(leader)
  [ -n "$victim" ] || { finding "no replica leads any more"; break; }
  stop_background "replica-$victim"
  say "killed replica $victim with $(status .asDesired) nodes replaced"
  start_replica "$victim"
done
expect "all nodes but one are new" 600 $((NODES - 1)) status .asDesired
k delete pdb store >/dev/null
expect "migration" 120 Completed status .phase
check "machines ended" "$NODES" "$(count_ended)"
check_at_most "nodes cordoned at once" 2 "$(most_cordoned)"
check "the audit log has the evictions" yes "$(at_least 60 evictions web 201)"
