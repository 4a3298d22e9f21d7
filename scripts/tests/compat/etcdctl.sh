#!/usr/bin/env bash
# Starts a new Keelson and a new etcd, and compares them with etcdctl-session.sh.
#
#   scripts/tests/compat/etcdctl.sh
#
# env: SERVER (default target/release/keelson); PEERS has bin/etcd and bin/etcdctl; PORT (default random) is the first of 4 ports.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[ $# = 0 ] || usage
cd "$ROOT"
: "${SERVER:=target/release/keelson}" "${PORT:=$(random_port)}"
need "cargo build --release" "$SERVER"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcd"
work=$(mktemp -d) keelson_pid=''
trap 'stop_processes TERM "$keelson_pid" "${MEMBER_PID:-}"; rm -rf "$work"' EXIT
MEMBER_LOG=$work/keelson.log start_member "$PORT" "$SERVER" --data-dir "$work/keelson"
keelson_pid=$MEMBER_PID
MEMBER_LOG=$work/etcd.log start_member $((PORT + 2)) "$PEERS/bin/etcd" --data-dir "$work/etcd"
# There, KEEP is a directory.
KEEP='' scripts/tests/compat/etcdctl-session.sh "http://127.0.0.1:$PORT" "http://127.0.0.1:$((PORT + 2))"
