#!/usr/bin/env bash
# The same requests to etcd and to Keelson, every answer compared; see server/tests/differential/main.rs.
#
#   scripts/tests/compat/differential.sh [--seeds 1..101] [--steps 2000] [--jobs 8]   compares; prints what differs, if anything does
#   scripts/tests/compat/differential.sh --record [--seeds 1..11] [--steps 500]       and keeps etcd's answers for `cargo test`
#
# A seed is a store of its own, and so many requests. env: PEERS (default ~/.cache/keelson-peers) has bin/etcd; the stores
# lie under TMPDIR, best one in memory (/dev/shm), since both servers sync.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
TEST=keelson_answers_as_etcd_does SEEDS='' STEPS='' JOBS=8
parse_options '--record:TEST=etcd_is_recorded --seeds=SEEDS --steps=STEPS --jobs=JOBS' "$@"
[ "$TEST" != etcd_is_recorded ] || : "${SEEDS:=1..11}" "${STEPS:=500}"
: "${SEEDS:=1..101}" "${STEPS:=2000}"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcd"
export STEPS TEST ETCD="$PEERS/bin/etcd"
PROGRAM=$(cargo test --workspace --test differential --no-run --message-format=json 2>/dev/null |
  sed -n 's/.*"executable":"\([^"]*\/differential-[^"]*\)".*/\1/p')
[ -n "$PROGRAM" ] || { cargo test --workspace --test differential --no-run; exit 1; }
export PROGRAM
# Most of the time both servers wait for a timer of etcd's, so several seeds run beside each other.
one() {
  out=$(TEST_SEEDS="$1..$(($1 + 1))" "$PROGRAM" --ignored --exact "$TEST" --nocapture 2>&1) && failed=0 || failed=1
  # Parts of a line longer than a pipe takes at once would mix.
  printf '%s\n' "$out" | grep -E '^(seed| |[0-9]+ requests|thread|.*panicked)' || true
  return "$failed"
}
export -f one
seq "${SEEDS%..*}" $((${SEEDS#*..} - 1)) | xargs -P "$JOBS" -I{} bash -c 'one {}' | {
  awk '/^[0-9]+ requests, /{ r += $1; t += $3; c += $5; d += $7; next } { print }
    END { printf "%d requests, %d transactions, %d compactions, %d differences\n", r, t, c, d }'
}
