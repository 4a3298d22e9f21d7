# shellcheck shell=bash
# The chart's preemptible policies use the configured provider, so the first drained node does not hold the budget for ever.

# Enough nodes for the default budget of 10% to have room beside a scenario that runs concurrently.
nodes 18 "" presets-other
nodes 2 "cloud.google.com/gke-preemptible: 'true'"
k annotate --overwrite node presets-1 presets-2 "ops.keelson.dev/expires-at=$(date -u +%FT%TZ)" >/dev/null
for number in 1 2; do expect "drain $number" 150 Done drain $number .phase; done
check "policy and provider" "gke-preemptible test" "$(drain 1 '"\(.policy) \(.provider)"')"
check "machines ended" 2 "$(count_ended)"
