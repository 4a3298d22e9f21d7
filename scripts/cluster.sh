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
MEMBERS=3 DIR='' PORT=23790 BIN='' START='' APART='' STATUS='' SCHEME=http FLAGS=()
parse_options '--members=MEMBERS --dir=DIR --port=PORT --bin=BIN --start=START --tls:SCHEME=https --status:STATUS=1 --apart:APART=1 --+FLAGS' "$@"
if [ -z "$BIN" ]; then
  target=${CARGO_TARGET_DIR:-target}
  BIN=$target/release/keelson
  [ ! "$target/debug/keelson" -nt "$BIN" ] || BIN=$target/debug/keelson
  [ -x "$BIN" ] || BIN=keelson
fi
need "cargo build --bin keelson" "$BIN"
# A cluster that was started with --tls goes on so.
[ -z "$DIR" ] || [ ! -d "$DIR/tls" ] || SCHEME=https
host() { if [ -n "$APART" ]; then echo "10.77.0.$1"; else echo 127.0.0.1; fi; }
client() { echo "$SCHEME://$(host "$1"):$((PORT + 10 * ($1 - 1)))"; }
peer() { echo "$SCHEME://$(host "$1"):$((PORT + 10 * ($1 - 1) + 1))"; }
status_page() { echo "$SCHEME://$(host "$1"):$((PORT + 10 * ($1 - 1) + 2))"; }
cluster='' endpoints=''
for n in $(seq "$MEMBERS"); do
  cluster+="${cluster:+,}m$n=$(peer "$n")"
  endpoints+="${endpoints:+,}$(client "$n")"
done
start() {
  local within=() status=() TLS_FLAGS=()
  [ "$SCHEME" = http ] || member_tls_flags
  [ -z "$STATUS" ] || status=(--listen-status-urls "$(status_page "$1")")
  [ -z "$APART" ] || within=(nsenter "--net=/proc/$(cat "$DIR/m$1.net")/ns/net")
  "${within[@]}" "$BIN" --name "m$1" --data-dir "$DIR/m$1" --initial-cluster "$cluster" \
    --initial-cluster-token cluster.sh --listen-client-urls "$(client "$1")" --advertise-client-urls "$(client "$1")" \
    --listen-peer-urls "$(peer "$1")" --initial-advertise-peer-urls "$(peer "$1")" \
    "${TLS_FLAGS[@]}" "${status[@]}" "${FLAGS[@]}" >>"$DIR/m$1.log" 2>&1 &
  echo $! >"$DIR/m$1.pid"
}
is_any_running() {
  local n
  for n in $(seq "$MEMBERS"); do ! is_alive "$(pid_of "$n")" || return 0; done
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
  nsenter "--net=/proc/$pid/ns/net" sh -c "ip link set lo up; ip addr add $(host "$1")/24 dev eth0; ip link set eth0 up"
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
  for n in $(seq "$MEMBERS"); do [ -n "$EXITED" ] || kill "$(pid_of "$n")" 2>/dev/null || true; done
  for n in $(seq "$MEMBERS"); do [ -z "$APART" ] || kill "$(cat "$DIR/m$n.net")" 2>/dev/null || true; done
  wait || true
  # The kernel removes a namespace's links in the background, and the next cluster needs their names.
  for n in $(seq "$MEMBERS"); do [ -z "$APART" ] || ip link delete "member$n" 2>/dev/null || true; done
  [ -z "$APART" ] || ip link delete members
  [ -z "$REMOVE" ] || rm -rf "$REMOVE"
}
trap finish EXIT
trap 'exit 0' INT TERM
if [ -n "$APART" ]; then
  ip link add members type bridge
  ip addr add 10.77.0.100/24 dev members
  ip link set members up
  for n in $(seq "$MEMBERS"); do part "$n"; done
fi
for n in $(seq "$MEMBERS"); do start "$n"; CHILDREN+=($!); done
echo "binary: $(type -P "$BIN")"
echo "data and logs: $DIR"
echo "endpoints: $endpoints"
[ -z "$STATUS" ] || echo "status page: $(status_page 1)"
wait "${CHILDREN[@]}" || true
while is_any_running; do sleep 1; done
# A caller that has stopped the members signals this script next, which must not interrupt the cleanup.
trap '' INT TERM
EXITED=1 REMOVE=''
for n in $(seq "$MEMBERS"); do tail -n 5 "$DIR/m$n.log" | sed "s/^/m$n: /" >&2; done
echo "all members have exited; their data and logs are in $DIR" >&2
exit 1
