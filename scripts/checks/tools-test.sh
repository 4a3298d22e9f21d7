#!/usr/bin/env bash
# Tests that .ci/run stops, and names the tool, if any one tool is missing or outdated and every installer fails.
#
#   scripts/checks/tools-test.sh TOOL...        all tools of .ci/run
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[ $# -gt 0 ] || usage
real=$("$ROOT/scripts/checks/tools.sh" "$@")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for tool; do
  for behaviour in 'exit 127' 'echo 0.0.1'; do
    case=$(mktemp -d -p "$work")
    for name in micromamba python3 cargo go apt-get; do printf '#!/bin/sh\nexit 1\n' >"$case/$name"; done
    printf '#!/bin/sh\n%s\n' "$behaviour" >"$case/$tool"
    chmod +x "$case"/*
    if output=$(PATH=$case:$real:$PATH KEELSON_TOOLS=$case/tools "$ROOT/.ci/run" 2>&1) ||
      [[ ${output##*$'\n'} != "$tool "*"could not be installed"* ]]; then
      printf '.ci/run did not stop at %s (%s):\n%s\n' "$tool" "$behaviour" "$output" >&2
      exit 1
    fi
  done
done
