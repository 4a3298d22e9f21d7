# shellcheck shell=bash
# At 100 nodes and 1,000 pods an idle replica uses at most 0.05 % of a core. Only a release build is expected to pass.

nodes 100
policy "expireAfter: 30d"
deploy web 1000 any
sleep 30
before=("$(cpu_ms "$(replica_pid 0)")" "$(cpu_ms "$(replica_pid 1)")")
sleep "$IDLE"
for number in 0 1; do
  used=$(($(cpu_ms "$(replica_pid $number)") - before[number]))
  say "replica $number used $used ms of CPU in $IDLE idle seconds"
  check_at_most "idle CPU of replica $number, in ms" $((IDLE / 2)) "$used"
done
