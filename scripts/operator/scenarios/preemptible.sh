# Machines with six minutes to live, for scripts/operator-e2e.sh: all are made at once, and each is to be drained and ended before its time,
# never more together than the budget and what may go beyond it.

if [ "$PREEMPTIBLE" -gt 0 ]; then
  say "$PREEMPTIBLE preemptible nodes that live for six minutes"
  mv "$ENDED" "$DIR/ended-before"
  k apply -f - >/dev/null <<T
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata: {name: spot}
spec:
  nodes: {matchLabels: {pool: spot}}
  provider: test
  lifetime: {max: 6m, startAfter: 1m}
  deadline: {after: 1m}
  budget: {maxUnavailable: 10%, maxPerZone: 100, overBudget: 2}
  settle: 1m
T
  nodes "$PREEMPTIBLE" spot 6.8.0-48 "pool: spot"
  # New ones are of the same pool: the first are over when none of them is left.
  old_ones() { k get nodes -o name | grep -c node/spot- || true; }
  wait_for "the first ones are gone" 480 0 old_ones
  k patch nodepolicy spot --type=merge -p '{"spec":{"pause":true}}' >/dev/null
  late=$(grep ' spot-' "$ENDED" | awk '$1 - $2 > 360' | wc -l)
  [ "$(grep -c ' spot-' "$ENDED")" = "$PREEMPTIBLE" ] || finding "$(grep -c ' spot-' "$ENDED") of $PREEMPTIBLE preemptible machines ended"
  [ "$late" = 0 ] || finding "$late machines were past their limit"
  [ "$(most_away spot)" -le $((PREEMPTIBLE / 10 + 2)) ] || finding "$(most_away spot) preemptible nodes were away at once"
  say "ages at the end: $(grep ' spot-' "$ENDED" | awk '{print $1 - $2}' | sort -n | awk '{age[NR] = $1} END {print age[1], "to", age[NR], "s, median", age[int((NR + 1) / 2)]}'); away at once: $(most_away spot)"
  k delete nodepolicy spot >/dev/null
  cat "$DIR/ended-before" >>"$ENDED"
fi
