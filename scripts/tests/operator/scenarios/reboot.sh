# shellcheck shell=bash
# With expireAfter and no provider, a drained node that is rebooted takes pods again, and is not drained before it has expired again.

nodes 1
policy "expireAfter: 30s, jitterPercent: 0"
expect "the expired node" 60 NoProvider waits_for 1

k patch node reboot-1 --subresource=status --type=merge -p '{"status":{"nodeInfo":{"bootID":"rebooted"}}}' >/dev/null
expect "cordoned after the reboot" 30 false is_cordoned 1
stays "cordoned" 15 false is_cordoned 1
check "drains" Done "$(drain 1 .phase)"
check "in load balancers again" null "$(node 1 '.metadata.labels["node.kubernetes.io/exclude-from-external-load-balancers"]')"
expect "cordoned once it has expired again" 45 true is_cordoned 1
