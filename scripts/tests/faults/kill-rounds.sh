#!/usr/bin/env bash
# Rounds of load and kill -9 on the built server, every promise checked after each restart.
#
#   scripts/tests/faults/kill-rounds.sh [ROUNDS] [OPTION OF `keelson-load kill-rounds`...]
#   scripts/tests/faults/kill-rounds.sh 100
#   scripts/tests/faults/kill-rounds.sh 20 --round-ms 200..800 --kill-starting-percent 50 --seed 7
#
# Prints the summary as JSON; exits 1 on a finding, and then keeps the data directory and the server's log.
# env: SERVER (default target/release/keelson; etcd works too), LOAD (default target/release/keelson-load), PORT=24790,
#      SERVER_FLAGS; CHECK=1 lets `keelson check` look through the data directory before each start: what it finds is a
#      finding (starts take longer by it).
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
TARGET=${CARGO_TARGET_DIR:-target}
SERVER=$(realpath -m "${SERVER:-$TARGET/release/keelson}")
LOAD=${LOAD:-$TARGET/release/keelson-load}
PORT=${PORT:-24790}
case ${1:-} in
-h | --help) usage ;;
'' | -*) ROUNDS=100 ;;
*) ROUNDS=$1; shift ;;
esac
DIR=$(mktemp -d "${TMPDIR:-/tmp}/keelson-rounds.XXXXXX")
CLIENT=http://127.0.0.1:$PORT
member_flags "$PORT"
status=0 before=
if [ -n "${CHECK:-}" ]; then
  # The shell that starts the server runs this first, and becomes the server only if all is whole.
  before="sh -c '[ ! -d \"$DIR/data\" ] || \"$SERVER\" check \"$DIR/data\" || exit 1; exec \"\$@\"' "
fi
"$LOAD" kill-rounds --rounds "$ROUNDS" --endpoint "$CLIENT" --server-log "$DIR/log" --server-cmd \
  "$before${before:+server }'$SERVER' --data-dir '$DIR/data' ${MEMBER_FLAGS[*]} ${SERVER_FLAGS:-}" "$@" || status=$?
if [ $status -eq 0 ]; then rm -rf "$DIR"; else echo "kept: $DIR (data, log)" >&2; fi
exit $status
