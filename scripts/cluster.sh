#!/usr/bin/env bash
# Members of one cluster on this machine, until Ctrl-C. If all members exit, the script prints the ends of
# their logs, keeps DIR, and exits with 1.
#
#   scripts/cluster.sh [--members 3] [--dir DIR] [--port 23790] [--bin FILE] [--tls] [--apart] [--status] \
#     [-- FLAG...]
#
# The binary is the newer of target/release/keelson and target/debug/keelson, or else keelson from PATH.
#
# Member N serves clients at port + 10 * (N - 1), peers one above. DIR (default: a new one under TMPDIR, removed at the end)
# holds each member's data and log, mN and mN.log, and its process id, mN.pid: `kill -9 $(cat DIR/m2.pid)` kills one,
# `scripts/cluster.sh --dir DIR --start 2` starts it again. Flags after -- go to every member.
#
# With --status each member serves its status page two above its client port.
#
# With --tls members speak mutual TLS to each other and to clients, by certificates in DIR/tls (see tls/certificates.sh):
# `etcdctl --endpoints ... --cacert DIR/tls/ca.crt --cert DIR/tls/root.crt --key DIR/tls/root.key`.
#
# With --apart each member has a network of its own and is at 10.77.0.N, so that links can be cut: what 1 says to 2 is lost after
# `nsenter --net=/proc/$(cat DIR/m1.net)/ns/net ip route add blackhole 10.77.0.2`. To be called below `unshare -n`.
set -euo pipefail
. "$(dirname "$0")/lib.sh"
cd "$ROOT"
MEMBERS=3 DIR='' PORT=23790 SERVER='' START='' APART='' STATUS='' SCHEME=http FLAGS=()
parse_options '--members=MEMBERS --dir=DIR --port=PORT --bin=SERVER --start=START --tls:SCHEME=https --status:STATUS=1 --apart:APART=1 --+FLAGS' "$@"
if [ -z "$SERVER" ]; then
  target=${CARGO_TARGET_DIR:-target}
  SERVER=$target/release/keelson
  [ ! "$target/debug/keelson" -nt "$SERVER" ] || SERVER=$target/debug/keelson
  [ -x "$SERVER" ] || SERVER=keelson
fi
need "cargo build --bin keelson" "$SERVER"
# A cluster that was started with --tls goes on so.
[ -z "$DIR" ] || [ ! -d "$DIR/tls" ] || SCHEME=https
mapfile -t NUMBERS < <(seq "$MEMBERS")
start() {
  local status=()
  [ -z "$STATUS" ] || status=(--listen-status-urls "$(member_url "$1" 2)")
  identify "$1" "${NUMBERS[@]}"
  launch_member "$1" "${IDENTITY[@]}" --initial-cluster-token cluster.sh "${status[@]}" "${FLAGS[@]}"
}
is_any_running() {
  local n
  for n in "${NUMBERS[@]}"; do ! is_alive "$(pid_of "$n")" || return 0; done
  return 1
}
part() { # N: gives member N a network of its own, held by a process that sleeps
  unshare -n sleep infinity &
  local pid=$! here
  here=$(readlink /proc/self/ns/net)
  until [ "$(readlink /proc/$pid/ns/net)" != "$here" ]; do sleep 0.01; done
  echo $pid >"$DIR/m$1.net"
  ip link add "member$1" master members type veth peer name eth0 netns $pid
  ip link set "member$1" up
  nsenter "--net=/proc/$pid/ns/net" sh -c "ip link set lo up; ip addr add 10.77.0.$1/24 dev eth0; ip link set eth0 up"
}
if [ -n "$START" ]; then
  [ -d "$DIR/m$START" ] || { echo "no member $START in ${DIR:-an unnamed directory}: name it with --dir" >&2; exit 2; }
  start "$START"
  exit
fi
REMOVE='' EXITED='' CHILDREN=()
[ -n "$DIR" ] || { DIR=$(mktemp -d -t keelson-cluster.XXXXXX); REMOVE=$DIR; }
mkdir -p "$DIR"
[ "$SCHEME" = http ] || scripts/tls/certificates.sh "$DIR/tls"
# shellcheck disable=SC2329 # The trap calls it.
finish() {
  trap - EXIT
  # A second signal may end the wait for a member.
  [ -n "$EXITED" ] || trap - INT TERM
  # Once all have exited, a process id can only be reused, or that of a member which --start has just restarted.
  for n in "${NUMBERS[@]}"; do [ -n "$EXITED" ] || kill "$(pid_of "$n")" 2>/dev/null || true; done
  for n in "${NUMBERS[@]}"; do [ -z "$APART" ] || kill "$(cat "$DIR/m$n.net")" 2>/dev/null || true; done
  wait || true
  # The kernel removes a namespace's links in the background, and the next cluster needs their names.
  for n in "${NUMBERS[@]}"; do [ -z "$APART" ] || ip link delete "member$n" 2>/dev/null || true; done
  [ -z "$APART" ] || ip link delete members
  [ -z "$REMOVE" ] || rm -rf "$REMOVE"
}
trap finish EXIT
trap 'exit 0' INT TERM
if [ -n "$APART" ]; then
  ip link add members type bridge
  ip addr add 10.77.0.100/24 dev members
  ip link set members up
  for n in "${NUMBERS[@]}"; do part "$n"; done
fi
for n in "${NUMBERS[@]}"; do start "$n"; CHILDREN+=("$MEMBER_PID"); done
echo "binary: $(type -P "$SERVER")"
echo "data and logs: $DIR"
echo "endpoints: $(for n in "${NUMBERS[@]}"; do client_url "$n"; done | paste -sd,)"
[ -z "$STATUS" ] || echo "status page: $(member_url 1 2)"
wait "${CHILDREN[@]}" || true
while is_any_running; do sleep 1; done
# A caller that has stopped the members signals this script next, which must not interrupt the cleanup.
trap '' INT TERM
EXITED=1 REMOVE=''
for n in "${NUMBERS[@]}"; do tail -n 5 "$DIR/m$n.log" | sed "s/^/m$n: /" >&2; done
echo "all members have exited; their data and logs are in $DIR" >&2
exit 1
