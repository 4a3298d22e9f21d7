#!/usr/bin/env bash
# Type-checks the server and the operator for another platform. It compiles no C, and links and runs nothing, so it needs only the
# target's standard library: `rustup target add TARGET`.
#
#   scripts/tests/hosts/cross-check.sh TARGET [PACKAGE...]
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[[ $# -gt 0 && $1 != -* ]] || usage
target=$1 options=()
shift
[ $# -gt 0 ] || set -- server operator
[ -d "$(rustc --print target-libdir --target "$target")" ] || reject "no standard library for $target: rustup target add $target"
# Cargo skips the build script of a native library that the configuration provides.
libraries=$(cargo metadata --locked --format-version 1 --filter-platform "$target" |
  jq -r '.packages[] | select(any(.dependencies[]; .name == "cc" and .kind == "build")) | .links // empty')
for library in $libraries; do options+=(--config "target.$target.$library.rustc-link-lib=[]"); done
# psm assembles a file without declaring a native library. Its result is never linked, so tools that do nothing suffice.
export "CC_${target//-/_}=true" "AR_${target//-/_}=true"
cargo check --locked --target "$target" "${options[@]}" "${@/#/--package=}"
