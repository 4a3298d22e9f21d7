# shellcheck shell=bash
# Two PDBs allow no eviction. One is relaxed once its node is cordoned and an eviction was tried, as Longhorn's and Strimzi's are, and
# the drain succeeds. The other is not: its drain is undone after drain.tryBlocked, and resumes when the PDB changes.

nodes 2
deploy yielding 1 1
deploy firm 1 2
pdb yielding 1
pdb firm 1
spare_node
policy "budget: {maxUnavailable: 2}, drain: {tryBlocked: 25s}, deadline: {maxUndos: 1}"
relax() { k patch pdb "$1" --type=merge -p '{"spec":{"minAvailable":0}}' >/dev/null; }

request_drain 2
request_drain 1
expect "an eviction is tried" 30 yes at_least 1 evictions yielding 429
check "cordoned during the trial" true "$(is_cordoned 1)"
relax yielding
expect "reason during the trial" 20 DisruptionBudget waits_for 2
expect "the yielding PDB's drain" 30 Drained drain 1 .phase

expect "the firm PDB's drain" 60 Undone drain 2 .phase
expect "reason after the trial" 30 Blocked waits_for 2
check_contains "message" "PDB strict-pdb/firm needs 1 of 1" "$(drain 2 .message)"
stays "cordoned after the trial" 5 false is_cordoned 2
check "pods on the node" 1 "$(pods_on 2)"
relax firm
expect "once the PDB allows it" 45 Drained drain 2 .phase
