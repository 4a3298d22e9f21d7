#!/usr/bin/env bash
# Bytes changed in any file of small stores, millions of times: what is read then is true or an error, and nothing panics.
#
#   scripts/tests/faults/damages.sh [CASES, default 10000000] [FIRST, default 1]
#
# Every core takes a share, in pieces of 100,000; ten million take an hour on two cores. A case that fails is named, and
# `TEST_SEEDS=N..N+1 cargo test-all damage::with` runs it alone. env: JOBS (all cores).
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
cases=${1:-10000000} first=${2:-1}
built=$(cargo test --quiet --release -p keelson-engine --lib --no-run --message-format=json | grep '"executable":"')
test=$(sed -E 's/.*"executable":"([^"]*)".*/\1/' <<<"$built")
# shellcheck disable=SC2016 # the inner shell expands them
for ((from = first; from < first + cases; from += 100000)); do
  end=$((from + 100000))
  echo "$from..$((end < first + cases ? end : first + cases))"
done | xargs -P "${JOBS:-$(nproc)}" -I{} sh -c '
  told=$(TEST_SEEDS={} "$0" damage::with --include-ignored --nocapture 2>&1) || { printf "%s\n" "$told"; exit 255; }
  printf "%s\n" "$told" | sed -n "s/^.*Coverage/{}/p"' "$test"
