#!/usr/bin/env bash
# Writes compat/releases/COMMIT/paths.txt: the files that the release's README and pages for operators name, also by their directory in deploy/.
#
#   scripts/upgrade/paths.sh COMMIT
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
[[ $# = 1 && -d compat/releases/$1 ]] || usage
git grep -hoE '\b(charts|containers|deploy|operator/examples|packaging|scripts)/[A-Za-z0-9_+./-]*[A-Za-z0-9]' "$1" -- \
  README.md 'docs/operat*.md' docs/kubernetes.md docs/node-operator |
  while read -r path; do
    if [[ $path = deploy/* ]]; then git ls-tree -r --name-only "$1" "$path"; else echo "$path"; fi
  done | LC_ALL=C sort -u >"compat/releases/$1/paths.txt"
