# shellcheck shell=bash
# With the chart's default budget used up by a cordoned node, three spot notices are all drained at once. An ordinary drain waits.

nodes 5
for number in 1 2 3; do deploy "web$number" 2 $number; done
spare_node
k cordon interruptions-4 >/dev/null
request_drain 5
expect "the ordinary drain" 30 Queued waits_for 5

spot_notice 1 2 3
phases() { for number in 1 2 3; do drain $number .phase; done | paste -sd' '; }
expect "the interrupted nodes" 30 "Drained Drained Drained" phases
for number in 1 2 3; do check "pods on node $number" 0 "$(pods_on $number)"; done
check "the ordinary drain's node is cordoned" false "$(is_cordoned 5)"
