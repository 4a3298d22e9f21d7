#!/usr/bin/env bash
# Runs etcd's end-to-end tests (tests/e2e of its repository) on a server.
#
#   scripts/tests/etcd-e2e.sh [SERVER [REGEX]]
#
# SERVER is target/release/keelson by default; etcd itself runs `gateway` and `grpc-proxy`. REGEX selects tests by name.
# Each test has its own network, processes, working directory and time limit, because some wait forever for a line of etcd's log.
# That needs root. The first run builds etcd's tools and the tests from Go modules.
# env: JOBS (default 2), LIMIT (seconds per test, default 75), PEERS (default ~/.cache/keelson-peers), ETCD_VERSION (default 3.7.3).
# Verdicts are left in $PEERS/etcd/e2e.txt, and outputs in $PEERS/etcd/e2e/. It exits with 1 if a test failed, or none passed.
# docs/reference/compatibility.md lists the expected failures.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$(realpath "$0")")/../lib.sh"
: "${ETCD_VERSION:=3.7.3}" "${JOBS:=2}" "${LIMIT:=75}"
[[ ${1:-} != -* && $# -le 2 ]] || usage
[[ $JOBS =~ ^[1-9][0-9]*$ && $LIMIT =~ ^[1-9][0-9]*$ ]] || reject "JOBS and LIMIT must be positive integers"
SERVER=$(realpath -m "${1:-$ROOT/target/release/keelson}")
need "run cargo build --release, or name a server" "$SERVER"
need "install util-linux and iproute2" unshare ip
unshare -npf true || reject "cannot create namespaces: run as root"

SUITE=$PEERS/etcd/e2e.test OUTPUT=$PEERS/etcd/e2e
[ -f "$PEERS/etcd/tests.dir" ] || "$ROOT/scripts/peers/etcd.sh" "$ETCD_VERSION"
[ -x "$SUITE" ] || GOFLAGS="-mod=mod -buildvcs=false" CGO_ENABLED=0 \
  go -C "$PEERS/etcd/$ETCD_VERSION" test -c -o "$SUITE" go.etcd.io/etcd/tests/v3/e2e

SCRATCH=$(mktemp -d)
trap 'rm -rf "$SCRATCH"' EXIT
mkdir -p "$SCRATCH/bin" "$OUTPUT"
cat >"$SCRATCH/bin/etcd" <<WRAPPER
#!/bin/bash
case \$1 in gateway | grpc-proxy) exec ${PEERS@Q}/bin/etcd "\$@" ;; esac
exec ${SERVER@Q} "\$@"
WRAPPER
chmod +x "$SCRATCH/bin/etcd"
ln -s "$PEERS/bin/etcdctl" "$PEERS/bin/etcdutl" "$SCRATCH/bin/"
cp -r --no-preserve=mode "$(cat "$PEERS/etcd/tests.dir")" "$SCRATCH/tests"

# run_test NAME: prints its verdict and its name.
run_test() {
  local verdict
  # Tests find their certificates in ../fixtures, and some create a data directory in the working directory.
  cp -r "$SCRATCH/tests/e2e" "$SCRATCH/tests/$1" && cd "$SCRATCH/tests/$1" || return
  {
    TMPDIR=$SCRATCH timeout -s KILL "$LIMIT" unshare -npf --kill-child bash -c 'ip link set lo up; "$@"; true' _ \
      "$SUITE" -test.v -test.run "^$1\$" -bin-dir "$SCRATCH/bin"
  } >"$OUTPUT/$1" 2>&1
  verdict=$(sed -n "s/^--- \([A-Z]*\): $1 .*/\1/p" "$OUTPUT/$1")
  echo "${verdict:-TIMEOUT} $1"
}
export -f run_test
export SUITE OUTPUT SCRATCH LIMIT

cd "$SCRATCH/tests/e2e"
tests=$("$SUITE" -test.list "${2:-.}" -bin-dir "$SCRATCH/bin" | grep ^Test) || reject "no test matches ${2:-.}"
xargs -P "$JOBS" -n 1 bash -c 'run_test "$@"' _ <<<"$tests" >"$OUTPUT.txt"
sort "$OUTPUT.txt" | awk '
  $1 == "PASS" { passed++; next }
  $1 == "SKIP" { skipped++; next }
  { failed++; print }
  END { printf "%d passed, %d failed, %d skipped\n", passed, failed, skipped; exit failed || !passed }'
