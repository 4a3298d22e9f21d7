#!/usr/bin/env bash
# Fuzzes the parsers with cargo-fuzz (`cargo install --locked cargo-fuzz`; needs a nightly toolchain and a C++ compiler).
#
#   scripts/tests/faults/fuzz.sh [SECONDS for each target, default 600; 0 only builds] [TARGET..., default all]
#
# Prints executions and covered edges for each target. The corpus grows in simtest/fuzz/corpus/; logs and failing inputs go to
# simtest/fuzz/artifacts/TARGET/. env: JOBS, targets at a time (1).
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
seconds=${1:-600}
targets=("${@:2}")
[ ${#targets[@]} -gt 0 ] || mapfile -t targets < <(cargo +nightly fuzz list --fuzz-dir simtest/fuzz)

# The versions that the server ships with.
cp Cargo.lock simtest/fuzz/Cargo.lock
# The parsers are safe Rust: debug assertions and overflow checks find more than a sanitizer, and cost less.
cargo +nightly fuzz build --fuzz-dir simtest/fuzz --dev --sanitizer none --target-dir simtest/fuzz/target
[ "$seconds" -gt 0 ] || exit 0
binaries=simtest/fuzz/target/$(rustc +nightly --print host-tuple)/debug

run() {
  local corpus=simtest/fuzz/corpus/$1 artifacts=simtest/fuzz/artifacts/$1
  mkdir -p "$corpus" "$artifacts"
  if ! KEELSON_FUZZ_CORPUS=$corpus "$binaries/$1" "$corpus" -artifact_prefix="$artifacts/" -max_total_time="$seconds" \
    -max_len=16384 -timeout=20 -rss_limit_mb=1024 >"$artifacts/log" 2>&1; then
    tail -n 30 "$artifacts/log"
    echo "$1 failed; to reproduce: $binaries/$1 $artifacts/FILE"
    return 1
  fi
  sed -nE "s/^#([0-9]+)\s+DONE +cov: ([0-9]+) .*/$1: \1 executions, \2 edges/p" "$artifacts/log"
}
export -f run
export seconds binaries
printf '%s\n' "${targets[@]}" | xargs -P "${JOBS:-1}" -I{} bash -c 'run {}'
