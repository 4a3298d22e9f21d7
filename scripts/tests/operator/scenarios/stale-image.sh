# shellcheck shell=bash
# A migration whose replacements come back with the old kernel stops after three machines and says why. It resumes when it is edited.

nodes 6
touch "$DIR/stale-$SCENARIO"
policy "provider: test, drain: {loadBalancerDelay: 1s}"
resource NodeMigration stale-image "policy: stale-image, desired: [{trait: kernel, operator: Ge, values: [6.8.0-101]}]"
status() { get "$OPS/nodemigrations/stale-image" ".status | $1"; }

expect "stalled" 150 ReplacementsIneffective status "$(condition Stalled).reason"
check "phase" Paused "$(status .phase)"
check_contains "message" 6.8.0-48 "$(status "$(condition Stalled).message")"
expect "event" 30 true has_event NodeMigration stale-image ReplacementsIneffective
stays "machines ended" 10 3 count_ended

rm "$DIR/stale-$SCENARIO"
for pause in true false; do k patch nodemigration stale-image --type=merge -p "{\"spec\":{\"pause\":$pause}}" >/dev/null; done
expect "a node is as desired after the fix" 60 yes at_least 1 status .asDesired
k patch nodemigration stale-image --type=merge -p '{"spec":{"pause":true}}' >/dev/null
expect "drains running" 60 0 status .draining
