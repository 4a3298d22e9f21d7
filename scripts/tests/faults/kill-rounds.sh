#!/usr/bin/env bash
# Rounds of load and kill -9 on the built server, every promise checked after each restart.
#
#   scripts/tests/faults/kill-rounds.sh [ROUNDS] [OPTION OF `keelson-life`...] [-- FLAG OF THE SERVER...]
#   scripts/tests/faults/kill-rounds.sh 100
#   scripts/tests/faults/kill-rounds.sh 20 --round-ms 200..800 --kill-starting-percent 50 --seed 7
#
# Exits 1 on a finding, and then keeps the data directory and the server's log.
# env: SERVER (default target/release/keelson; etcd works too), LIFE (default target/release/keelson-life), PORT=24790 (three ports).
#      With CHECK=1, the data directory must pass `keelson check` after each kill.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
TARGET=${CARGO_TARGET_DIR:-target}
SERVER=$(realpath -m "${SERVER:-$TARGET/release/keelson}")
LIFE=${LIFE:-$TARGET/release/keelson-life}
PORT=${PORT:-24790}
case ${1:-} in
-h | --help) usage ;;
'' | -*) ROUNDS=100 ;;
*) ROUNDS=$1; shift ;;
esac
DIR=$(mktemp -d "${TMPDIR:-/tmp}/keelson-rounds.XXXXXX")
status=0
"$LIFE" --rounds "$ROUNDS" --server "$SERVER" --dir "$DIR" --port "$PORT" ${CHECK:+--after-kill "${SERVER@Q} check ${DIR@Q}/m1/data"} "$@" ||
  status=$?
if [ $status -eq 0 ]; then rm -rf "$DIR"; else echo "kept: $DIR (m1/data, m1.log)" >&2; fi
exit $status
