#!/usr/bin/env bash
# A member in a cgroup of 512 MiB accepts all of 150 concurrent puts of 900 kB. Of 600 it rejects some, and stores exactly the others.
#
#   scripts/tests/hosts/memory-limit.sh
#
# Needs root. It creates one cgroup, moves only the member into it, and removes it.
# env: BIN (default target/release) has keelson and keelson-load; PORT. CGROUP is the parent, by default this process's cgroup. With
#      cgroups of version 2, name one whose cgroup.subtree_control lists memory.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[ $# = 0 ] || usage
: "${BIN:=target/release}" "${PORT:=$(random_port)}"
if [ -d /sys/fs/cgroup/memory ]; then
  : "${CGROUP:=/sys/fs/cgroup/memory$(sed -n 's/^[0-9]*:memory://p' /proc/self/cgroup)}"
  limit=memory.limit_in_bytes swap=memory.swappiness
else
  : "${CGROUP:=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)}"
  limit=memory.max swap=memory.swap.max
fi
cgroup=$CGROUP/keelson-test-$$
mkdir "$cgroup"
# Not in /tmp: files in a tmpfs would count towards the limit.
DIR=$(mktemp -d -p /var/tmp)
trap 'stop_processes KILL "${MEMBER_PID:-}"; rmdir "$cgroup"; rm -rf "$DIR"' EXIT
[ -e "$cgroup/$limit" ] || reject "the memory controller is not enabled below $CGROUP: set CGROUP"
echo $((512 << 20)) >"$cgroup/$limit"
[ ! -e "$cgroup/$swap" ] || echo 0 >"$cgroup/$swap"
limited() { echo "$BASHPID" >"$cgroup/cgroup.procs" && exec "$@"; }
start_member "$PORT" limited "$BIN/keelson" --data-dir "$DIR/data" --quota-backend-bytes=-1 --log-level error

revision=1
# burst PUTS CONNECTIONS: at least 150 must be accepted.
burst() {
  local accepted
  "$BIN/keelson-load" put --endpoint "$(client_url 1)" --connections "$2" --calls $(($1 / $2)) --total "$1" --value-size 900000 \
    --json >"$DIR/report" || true
  curl -fsm30 "$(client_url 1)/readyz" >/dev/null || { echo "the member did not survive $1 puts on $2 connections"; exit 1; }
  accepted=$(jq .operations "$DIR/report")
  revision=$((revision + accepted))
  say "$1 puts on $2 connections: $accepted accepted; peak so far $(memory_mib "$MEMBER_PID" VmHWM) MiB"
  jq -e '.operations >= 150 and (.error_kinds | keys | all(contains("too many requests")))' "$DIR/report" >/dev/null ||
    finding "$1 puts on $2 connections: $(jq -c .error_kinds "$DIR/report")"
  [ "$(gateway 1 kv/range '{"key":"AA=="}' | jq -r .header.revision)" = "$revision" ] || finding "the revision is not $revision"
}
burst 150 1
for connections in 1 20 600; do burst 600 "$connections"; done
burst 150 150
tell_findings
