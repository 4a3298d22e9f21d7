#!/usr/bin/env bash
# Runs the property tests from other seeds than the fixed one of `cargo test`.
#
#   scripts/tests/faults/properties.sh FIRST_SEED COUNT
#
# A failure prints the command that repeats it. Keep its minimal input as a plain test.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[[ $# = 2 && $1 =~ ^[1-9][0-9]{0,8}$ && $2 =~ ^[1-9][0-9]{0,8}$ ]] || usage
cd "$ROOT"

# The tests in `proptest!` blocks, and those of simtest/fuzz/mutate.rs.
# shellcheck disable=SC2016 # awk's fields
mapfile -t names < <(find . -name target -prune -o -name '*.rs' -exec awk '
  /^ *(proptest::)?proptest! \{$/ { end = $0; sub(/[^ ].*/, "}", end) }
  end != "" && $0 == end { end = "" }
  end != "" && previous ~ /#\[test\]/ && $1 == "fn" { sub(/\(.*/, "", $2); print $2 }
  $1 !~ /^\/\// { previous = $0 }' {} + | sort -u)
[ ${#names[@]} -gt 0 ] || reject "found no property test"
names+=(mutated)

for ((seed = $1; seed < $1 + $2; seed++)); do
  # A recorded failure would change the verdict of later runs with the fixed seed.
  if ! output=$(PROPTEST_RNG_SEED=$seed PROPTEST_DISABLE_FAILURE_PERSISTENCE=1 cargo test-all "${names[@]}" 2>&1); then
    printf '%s\n\nrepeat a failed test with: PROPTEST_RNG_SEED=%s cargo test-all NAME\n' "$output" "$seed"
    exit 1
  fi
  passed=$(awk '/^test result: ok/ { sum += $4 } END { print sum + 0 }' <<<"$output")
  [ "$passed" -ge ${#names[@]} ] || reject "seed $seed: only $passed tests ran for ${#names[@]} names"
  echo "seed $seed: $passed tests passed"
done
