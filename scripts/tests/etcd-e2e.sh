#!/usr/bin/env bash
# Runs etcd's end-to-end tests (tests/e2e of its repository) on a server.
#
#   scripts/tests/etcd-e2e.sh [SERVER [REGEX]]
#
# SERVER is target/release/keelson by default; etcd itself runs `gateway` and `grpc-proxy`. REGEX selects tests by name.
# Each test has its own network, processes, working directory and time limit, because some wait forever for a line of etcd's log.
# That needs root. The first run builds etcd's tools and the tests from Go modules.
# env: JOBS (default 2), LIMIT (seconds per test, default 75), PEERS (default ~/.cache/keelson-peers), ETCD_VERSION (default 3.7.3).
# Verdicts are left in $PEERS/etcd/e2e.txt, and outputs in $PEERS/etcd/e2e/.
# It exits with 1 unless, of the selected tests, exactly those fail that docs/reference/compatibility.md lists.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../lib.sh"
. "$ROOT/scripts/tests/etcd-verdicts.sh"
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
  # Tests find their certificates in ../fixtures, and some create a data directory in the working directory.
  cp -r "$SCRATCH/tests/e2e" "$SCRATCH/tests/$1" && cd "$SCRATCH/tests/$1" || return
  {
    TMPDIR=$SCRATCH timeout -s KILL "$LIMIT" unshare -npf --kill-child bash -c 'ip link set lo up; "$@"; true' _ \
      "$SUITE" -test.v -test.run "^$1\$" -bin-dir "$SCRATCH/bin"
  } >"$OUTPUT/$1" 2>&1
  print_verdict "$1" "$OUTPUT/$1"
}
export -f run_test print_verdict
export SUITE OUTPUT SCRATCH LIMIT

cd "$SCRATCH/tests/e2e"
tests=$("$SUITE" -test.list "${2:-.}" -bin-dir "$SCRATCH/bin" | grep ^Test) || reject "no test matches ${2:-.}"
# These are sensitive to load, so they run last, one at a time, with four times the limit.
alone='^Test(WatchDelay.*|CtlV3AuthFromKeyPerm|CtlV3AuthCertCNWithWithConcurrentOperation|InPlaceRecovery)$'
{
  sed -E "/$alone/d" <<<"$tests" | xargs -r -P "$JOBS" -n 1 bash -c 'run_test "$@"' _
  sed -E "/$alone/!d" <<<"$tests" | LIMIT=$((4 * LIMIT)) xargs -r -n 1 bash -c 'run_test "$@"' _
} >"$OUTPUT.txt"
check_verdicts "$OUTPUT.txt"
