#!/usr/bin/env bash
# Runs etcd's own black-box suite (tests/common of its repository) on a server.
#
#   scripts/etcd-suite.sh [SERVER [go test flags]]
#
# SERVER is target/release/keelson if none is given. The suite starts it with etcd's flags, talks to it with etcdctl and
# etcd's Go client, and reads its log. Without flags those tests run that a cluster of one member without TLS can pass as yet.
# The first run builds etcd's tools and the suite from Go modules: it needs Go, the network once, and some minutes.
# env: PEERS (default ~/.cache/keelson-peers) keeps them, ETCD_VERSION (default 3.7.3).
# A verdict per test is left in $PEERS/etcd/common.json. It exits with 1 if a test failed, or none ran.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$ROOT"
: "${ETCD_VERSION:=3.7.3}"
SERVER=$(realpath "${1:-target/release/keelson}")
[ $# -eq 0 ] || shift
KV='TestKVPut|TestKVGet|TestKVGetStream|TestKVDelete|TestTxn.*|TestWatch'
OTHERS='TestLease.*|TestStatus|TestMemberList|TestAlarm.*|TestVerifyHashKVAfterCompactAndDefrag'
[ $# -gt 0 ] || set -- -test.run "^($KV|$OTHERS)\$/^NoTLS\$"

if [ ! -x "$PEERS/etcd/common.test" ] || [ ! -x "$PEERS/bin/etcdctl" ]; then scripts/peers/etcd.sh "$ETCD_VERSION"; fi

# The suite looks for its binaries in one directory and for certificates beside itself.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/bin"
ln -s "$SERVER" "$scratch/bin/etcd"
if "$SERVER" --help 2>&1 | grep -q -- --nospace-alarm-stays; then
  # The suite ends the alarm itself, and waits to be told that there was one.
  rm "$scratch/bin/etcd"
  printf '#!/bin/sh\nexec "%s" --nospace-alarm-stays "$@"\n' "$SERVER" >"$scratch/bin/etcd"
  chmod +x "$scratch/bin/etcd"
fi
ln -s "$PEERS/bin/etcdctl" "$PEERS/bin/etcdutl" "$scratch/bin/"
cp -r --no-preserve=mode "$(cat "$PEERS/etcd/tests.dir")" "$scratch/tests"
cd "$scratch/tests/common"
# Its ports are fixed, so it gets a network of its own.
unshare -n bash -c 'ip link set lo up; exec "$@"' _ go tool test2json -t -p common \
  "$PEERS/etcd/common.test" -test.v=test2json -test.timeout 60m -bin-dir "$scratch/bin" "$@" \
  >"$PEERS/etcd/common.json" || true
python3 - "$PEERS/etcd/common.json" <<'PYTHON'
import json, sys

verdicts = {}
for line in open(sys.argv[1]):
    try:
        event = json.loads(line)
    except ValueError:
        continue
    if event.get("Test") and event["Action"] in ("pass", "fail", "skip"):
        verdicts[event["Test"]] = event["Action"]
count = lambda action: sum(1 for verdict in verdicts.values() if verdict == action)
for test, verdict in sorted(verdicts.items()):
    if verdict == "fail":
        print("FAIL", test)
print(f"{count('pass')} passed, {count('fail')} failed, {count('skip')} skipped")
sys.exit(0 if count("pass") and not count("fail") else 1)
PYTHON
