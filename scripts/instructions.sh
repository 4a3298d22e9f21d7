#!/usr/bin/env bash
# Instructions of the hot paths, counted by valgrind, beside those in benches/instructions.txt. Fails if one has changed by more than 2 %,
# or is on only one side.
#
#   scripts/instructions.sh [--save]     --save writes what was counted there: commit it with what changed it
#
# Needs valgrind, jq, and `cargo install --version 0.20.0 gungraun-runner`. The same on a busy machine; another compiler counts otherwise.
set -euo pipefail
. "$(dirname "$0")/lib.sh"
cd "$ROOT"
file=benches/instructions.txt
counted=$(cargo bench --quiet --workspace --features benches/instructions --bench instructions -- --output-format=json |
  jq -r '"\(.function_name).\(.id) \(.profiles[0].data.total.metrics.Ir.values.new)"')
if [ "${1:-}" = --save ]; then
  { echo "# Instructions by scripts/instructions.sh, $(rustc --version)"; echo "$counted"; } >"$file"
  exit
fi
awk '
  FNR == NR { if ($1 != "#") before[$1] = $2; next }
  !($1 in before) { printf "%-30s %12d  new\n", $1, $2; others++; next }
  { change = ($2 / before[$1] - 1) * 100
    is_other = change > 2 || change < -2
    others += is_other
    delete before[$1]
    printf "%-30s %12d  %+6.2f %%%s\n", $1, $2, change, is_other ? "  changed" : "" }
  END { for (name in before) { printf "%-30s %12s  missing\n", name, ""; others++ }
    exit others > 0 }' "$file" - <<<"$counted"
