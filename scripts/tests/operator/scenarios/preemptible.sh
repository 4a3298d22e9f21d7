# shellcheck shell=bash
# Machines with six minutes to live, all created at once. Each is drained and ended in time, within the budget and its overBudget.

policy "provider: test, lifetime: {max: 6m, startAfter: 1m}, deadline: {after: 1m}, settle: 1m, drain: {loadBalancerDelay: 1s},
  budget: {maxUnavailable: 10%, maxPerZone: 100, overBudget: 2}"
nodes "$PREEMPTIBLE"
# Replacements join the pool, and expire too.
first_ones() { ended "select(.node | contains(\"-new-\") | not) | $1"; }
count_first_ones() { first_ones .node | wc -l; }
expect "machines ended" 480 "$PREEMPTIBLE" count_first_ones
expect "their nodes left" 60 0 get "api/v1/nodes?labelSelector=pool=preemptible" '[.items[].metadata.name | select(contains("-new-") | not)] | length'
kube k delete nodepolicy preemptible >/dev/null
expect "machines still being terminated" 60 0 get "$OPS/nodedrains" \
  '[.items[].status | select(.policy == "preemptible" and .phase == "Terminating")] | length'
oldest=$(first_ones .age | sort -n | tail -1)
say "ended at ages of $(first_ones .age | sort -n | sed -n 1p) to $oldest s; cordoned at once: $(most_cordoned)"
check_at_most "age of the oldest machine" 360 "$oldest"
check_at_most "nodes cordoned at once" $((PREEMPTIBLE < 10 ? 3 : PREEMPTIBLE / 10 + 2)) "$(most_cordoned)"
