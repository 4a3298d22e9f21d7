#!/usr/bin/env bash
# Runs etcd's own black-box suite (tests/common of its repository) on a server.
#
#   scripts/tests/etcd-suite.sh [--groups N | --sets N] [SERVER [go test flags]]
#   scripts/tests/etcd-suite.sh --all [SERVER [REGEX]]
#
# SERVER is target/release/keelson if none is given. The suite starts it with etcd's flags, talks to it with etcdctl and
# etcd's Go client, and reads its log. Without flags the basic tests run, on one member without TLS.
# With --groups every cluster has N raft groups, with boundaries among the suite's keys. Without flags, the KV, Txn, Watch and Lease
# tests then run, on one member and on three. Initial boundaries are never merged away.
# With --sets every cluster is filled up to N replica sets of three members, with the same boundaries and tests. It needs setpriv.
# The first run builds etcd's tools and the suite from Go modules: it needs Go, the network once, and some minutes.
# env: PEERS (default ~/.cache/keelson-peers) keeps them, ETCD_VERSION (default 3.7.3).
# A verdict per test is left in $PEERS/etcd/common.json. It exits with 1 if a test failed, or none ran.
#
# --all runs every test, or those that match REGEX, and requires that exactly those fail that docs/reference/compatibility.md lists.
# Verdicts are then left in $PEERS/etcd/common.txt, and outputs in $PEERS/etcd/common/. env: LIMIT (seconds per test, default 1200).
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../lib.sh"
. "$ROOT/scripts/tests/etcd-verdicts.sh"
cd "$ROOT"
: "${ETCD_VERSION:=3.7.3}"
GROUP_COUNT=1 SETS=1 ALL=''
if [ "${1:-}" = --all ]; then
  [ $# -le 3 ] || usage
  ALL=${3:-.}
  shift
elif [ "${1:-}" = --groups ]; then
  GROUP_COUNT=${2:-}
  shift 2 || usage
elif [ "${1:-}" = --sets ]; then
  [[ ${2:-} =~ ^[2-5]$ ]] || reject "--sets must be 2 to 5"
  need "install util-linux" setpriv
  SETS=$2 GROUP_COUNT=$(($2 + 1))
  shift 2
fi
[[ ${1:-} != -* && $GROUP_COUNT =~ ^[1-9][0-9]?$ ]] || usage
SERVER=$(realpath "${1:-target/release/keelson}")
[ $# -eq 0 ] || shift
KV='TestKVPut|TestKVGet|TestKVGetStream|TestKVDelete|TestTxn.*|TestWatch'
OTHERS='TestLease.*|TestStatus|TestMemberList|TestAlarm.*|TestVerifyHashKVAfterCompactAndDefrag'
# With three groups, foo, key1 and key2 are outside the home group, and the prefixes c and foo span two or three groups.
BOUNDARIES=ab,b,c/,d,foo,foo1,foo2,foo3,fop,key1,key2,key3,s
# Two tests require that the leader is one of the suite's own members. With sets, that holds only for its clusters of three.
skipped=()
[ "$SETS" = 1 ] || skipped=(-test.skip '^TestLeaseGrant(KeepAliveOnce|TimeToLiveExpired)$/^NoTLS$')
[ $# -gt 0 ] || [ "$GROUP_COUNT" = 1 ] || set -- -test.run "^($KV|TestLease.*)\$/^(NoTLS|Three)\$" "${skipped[@]}"
[ $# -gt 0 ] || set -- -test.run "^($KV|$OTHERS)\$/^NoTLS\$"

if [ ! -x "$PEERS/etcd/common.test" ] || [ ! -x "$PEERS/bin/etcdctl" ]; then scripts/peers/etcd.sh "$ETCD_VERSION"; fi

# The suite looks for its binaries in one directory and for certificates beside itself.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir "$scratch/bin"
flags=
# The suite ends the alarm itself, and waits to be told that there was one.
if "$SERVER" --help 2>&1 | grep -q -- --nospace-alarm-stays; then flags=--nospace-alarm-stays; fi
[ "$GROUP_COUNT" = 1 ] || flags+=" --raft-groups=$GROUP_COUNT --raft-boundaries=$BOUNDARIES"
member=("$SERVER")
# The suite does not pass its environment on to members.
[ "$SETS" = 1 ] || member=(env "PATH=$PATH" "PEERS=$PEERS" "SETS=$SETS" "SERVER=$SERVER" "DATA=$scratch" "$ROOT/scripts/tests/sets/suite-member.sh")
# TestAlarm fills a small quota with one repeated letter. Compressed, that outlasts its timeout, and all later tests are skipped.
cat >"$scratch/bin/etcd" <<WRAPPER
#!/bin/bash
[[ \$* != *--name=TestAlarm-* ]] || export KEELSON_VALUE_COMPRESSION=false
exec ${member[*]@Q} $flags "\$@"
WRAPPER
chmod +x "$scratch/bin/etcd"
ln -s "$PEERS/bin/etcdctl" "$PEERS/bin/etcdutl" "$scratch/bin/"
cp -r --no-preserve=mode "$(cat "$PEERS/etcd/tests.dir")" "$scratch/tests"
cd "$scratch/tests/common"
if [ -n "$ALL" ]; then
  suite=("$PEERS/etcd/common.test" -bin-dir "$scratch/bin") output=$PEERS/etcd/common
  tests=$("${suite[@]}" -test.list "$ALL" | grep ^Test) || reject "no test matches $ALL"
  mkdir -p "$output"
  # Each has its own process and network, because the suite skips all tests that follow one that leaks a goroutine.
  for name in $tests; do
    TMPDIR=$scratch timeout -s KILL "${LIMIT:-1200}" unshare -npf --kill-child bash -c 'ip link set lo up; "$@"; true' _ \
      "${suite[@]}" -test.v -test.run "^$name\$" >"$output/$name" 2>&1 || true
    print_verdict "$name" "$output/$name"
  done >"$output.txt"
  check_verdicts "$output.txt"
  exit
fi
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
