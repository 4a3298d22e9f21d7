# shellcheck shell=bash
# At 100 nodes and 2,000 pods each replica's peak RSS stays below 40 MB: while the pods are created, after a restart that lists them
# all, and while ten nodes are replaced. Only a release build is expected to pass.

check_peak() { # WHEN
  local number megabytes
  for number in 0 1; do
    megabytes=$(awk '$1 == "VmHWM:" {printf "%.1f", $2 * 1024 / 1e6}' "/proc/$(replica_pid $number)/status")
    say "peak RSS of replica $number $1: $megabytes MB (replica $(leader) leads)"
    check_at_most "peak RSS of replica $number $1, in MB" 39.9 "$megabytes"
  done
}

nodes 100
policy "provider: test, expireAfter: 30d, budget: {maxUnavailable: 10, maxPerZone: 10}, drain: {loadBalancerDelay: 1s}"
deploy web 2000 any '.spec.containers[0].env = [range(20) | {name: "SETTING_\(.)", value: "a value of ordinary length"}]'
pdb web 1800
check_peak "after watching the pods start"

stop_replicas
start_replica 0
start_replica 1
expect "a replica leads" 60 yes has_leader
for number in $(seq 10); do request_drain "$number"; done
for number in $(seq 10); do expect "drain $number" 300 Done drain "$number" .phase; done
expect "pods ready" 120 2000 get apis/apps/v1/namespaces/memory/deployments/web .status.readyReplicas
check_peak "after a restart and ten drains"
