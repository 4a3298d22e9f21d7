#!/usr/bin/env bash
# Checks that something runs every test. The two tiers run all but those in examples and benchmarks, and those that are ignored for another
# reason than "slow". Each of the latter needs a script in scripts/tests that passes --ignored and names the test in full.
# Tests that a macro generates are named by their module.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"

misplaced=$(grep -rlE --include '*.rs' --exclude-dir target '^ *#\[(tokio::)?test[](]' . | grep -E '/examples/|/benches/benches/') || true
[ -z "$misplaced" ] || reject "no tier runs the tests in $misplaced"

# shellcheck disable=SC2016 # awk's fields
ignored=$(find . -name target -prune -o -name '*.rs' -print0 | xargs -0 awk '
  /^ *mod [a-z0-9_]+ \{/ { module = $2 }
  /^[^\/"]*#\[(cfg_attr\(.*, *)?ignore[] =)]/ && !/#\[ignore = "slow"\]/ { is_ignored = 1 }
  is_ignored && match($0, /fn [$a-z0-9_]+\(/) {
    name = substr($0, RSTART + 3, RLENGTH - 4)
    print FILENAME, (name ~ /^\$/ ? module : name)
    is_ignored = 0
  }')
runners=$(grep -rlZ --include '*.sh' -e --ignored scripts/tests | xargs -0r grep -hv '^ *#') || true
while read -r file name; do
  [ -z "$file" ] || grep -qwF "$name" <<<"$runners" || reject "$file: nothing runs the ignored test $name; add it to scripts/tests/list.sh"
done <<<"$ignored"
