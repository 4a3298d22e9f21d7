# shellcheck shell=bash
# For the tests that run the manual's shell blocks. Puts BIN and PEERS in PATH, and at the exit kills the script's jobs and removes its files.

# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"
[ $# = 0 ] || usage
cd "$ROOT" || exit
PATH=$(realpath "${BIN:-target/release}"):$PEERS/bin:$PATH
# The manual uses this name for the binary itself.
unset BIN
TMPDIR=$(mktemp -d)
export TMPDIR
finish() {
  mapfile -t members < <(jobs -p)
  stop_processes KILL "${members[@]}"
  rm -rf "$TMPDIR"
}
trap finish EXIT

# examples PAGE FIRST END [SED]: runs the page's shell blocks from the heading FIRST up to the heading END, edited by SED.
examples() {
  local code
  code=$(awk -v first="## $2" -v end="## $3" '
    $0 == first { is_wanted = 1 }
    $0 == end { has_ended = 1; exit }
    /^ *```/ { is_code = $1 == "```sh"; next }
    is_wanted && is_code
    END { exit !has_ended }' "$ROOT/docs/operate/$1" | sed "${4:-}")
  [ -n "$code" ] || fail "$1 has no example under \"$2\""
  echo "== $1: $2"
  eval "$code"
}
