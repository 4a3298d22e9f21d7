#!/usr/bin/env bash
# The CPU time of a cargo command, and of each crate that it compiles.
#
#   scripts/bench/build-time.sh CARGO_ARGUMENT...     such as `build --bin keelson` or `test --workspace`
#
# It builds in a new directory, as a clone would. The total includes build scripts and tests; only compiler runs of a second or more are listed.
# env: CARGO_TARGET_DIR is used instead, and kept, to measure an edit or a second command.
set -euo pipefail
TIMEFORMAT='%U %S'
# bash prints times with the decimal point of the locale.
export LC_ALL=C

# cargo calls this script again for each run of the compiler.
if [ -n "${BUILD_TIMES:-}" ]; then
  name=${CARGO_PKG_NAME:-rustc}
  [[ " $* " != *" --test "* ]] || name+=" (tests of ${CARGO_BIN_NAME:+the binary }${CARGO_CRATE_NAME:-})"
  [[ -z ${CARGO_BIN_NAME:-} || " $* " == *" --test "* ]] || name+=" (binary $CARGO_BIN_NAME)"
  TIMEFORMAT+=" $name"
  { time "$@" 2>&"$errors"; } {errors}>&2 2>>"$BUILD_TIMES"
  exit
fi

. "$(dirname "$0")/../lib.sh"
[[ $# -gt 0 && $1 != -* ]] || usage
cd "$ROOT"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
touch "$work/crates"
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$work/target}
{ time BUILD_TIMES=$work/crates RUSTC_WRAPPER=$SCRIPT_PATH cargo "$@" 2>&"$errors"; } {errors}>&2 2>"$work/total"
awk '{ seconds = $1 + $2; $1 = $2 = "" } seconds >= 1 { printf "%7.1f s %s\n", seconds, $0 }' "$work/crates" | sort -n
awk '{ printf "%7.1f s   in all\n", $1 + $2 }' "$work/total"
