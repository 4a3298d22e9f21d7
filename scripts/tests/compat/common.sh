# shellcheck shell=bash
# What the scripts that move data between etcd and Keelson share. Each store is one member, named by its client port.

# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib.sh"

# serve PORT PROGRAM FLAG...: as start_member, and appends the process to the array `pids`.
serve() { start_member "$@" --log-level error; pids+=("$MEMBER_PID"); }
# for_member PORT COMMAND...: runs a tool that writes a data directory, with the peer URL of that member.
for_member() { member_flags "$1"; "${@:2}" "${IDENTITY[@]}"; }

# history_fields PORT ARGUMENT...: the numbers in a response that must be equal on two stores with the same history.
history_fields() { etcdctl_at "$@" -w json | grep -oE '"(revision|hash|hash_revision|compact_revision|count)":[0-9]+' | tr '\n' ' '; }

# same_output PORT OTHER_PORT FUNCTION ARGUMENT...: calls FUNCTION PORT ARGUMENT... for both; fails unless both print the same, and something.
same_output() {
  local one other
  # The lines left out are etcdctl's log, which has times and addresses.
  one=$("$3" "$1" "${@:4}" 2>&1 | grep -av '^{"level":' | cat -v) || true
  other=$("$3" "$2" "${@:4}" 2>&1 | grep -av '^{"level":' | cat -v) || true
  if [ -n "$one" ] && [ "$one" = "$other" ]; then
    echo "  same: ${*:3}"
  else
    echo "  DIFFERENT at ports $1 and $2: ${*:3}"
    diff <(echo "$one") <(echo "$other") | head -5 || true
    return 1
  fi
}
