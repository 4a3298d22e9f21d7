# Memory and CPU time of both replicas while nothing happens, for scripts/operator-e2e.sh: at 100 nodes and 1000 pods, and no others.
# A replica may use 60 MiB and 0.05 % of a core; only a release build is meant to.

k delete nodemigrations,nodepolicies,nodedrains --all --timeout=120s >/dev/null || finding "what was over does not end when it is deleted"
k scale deployment web store --replicas=0 >/dev/null
pods() { k get pods --no-headers | wc -l; }
wait_for "pods left" 120 0 pods
k delete nodes --all >/dev/null
nodes 100 idle 6.8.0-101 "pool: idle"
k apply -f - >/dev/null <<T
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata: {name: idle}
spec: {nodes: {matchLabels: {pool: idle}}, expireAfter: 30d}
T
k scale deployment web --replicas=1000 >/dev/null
wait_for "pods ready" 300 1000 ready web
sleep 30
ticks() { awk '{print $14 + $15}' "/proc/$1/stat"; }
declare -A before
for number in 0 1; do before[$number]=$(ticks "${REPLICAS[$number]}"); done
sleep "$IDLE"
for number in 0 1; do
  pid=${REPLICAS[$number]}
  memory=$(awk '/VmRSS/ {print int($2 / 1024)}' "/proc/$pid/status")
  share=$(awk -v ticks=$(($(ticks "$pid") - before[$number])) -v seconds="$IDLE" -v hz="$(getconf CLK_TCK)" 'BEGIN {printf "%.3f", 100 * ticks / hz / seconds}')
  say "replica $number$([ "$(leader)" = "$number" ] && echo ", which works"): $memory MiB, $share % of a core in $IDLE s"
  [ "$memory" -le 60 ] || finding "replica $number uses $memory MiB"
  awk -v share="$share" 'BEGIN {exit share > 0.05}' || finding "replica $number uses $share % of a core while nothing happens"
done
