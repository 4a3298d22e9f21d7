#!/usr/bin/env bash
# Makes the fixture of an encrypted backup, and checks that the `age` command decrypts each of its files.
#
#   scripts/upgrade/encrypted-fixture.sh KEELSON OUTPUT.tar.gz
#
# Needs age, age-keygen and etcdctl on the PATH. The member listens on Unix sockets only.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[ $# = 2 ] || usage
keelson=$(realpath "$1") output=$(realpath "$2") work=$(mktemp -d)
cd "$work"
export ETCDCTL_ENDPOINTS=unix://m1:2379
listen_flags $ETCDCTL_ENDPOINTS unix://m1:2380
MEMBER_LOG=log launch_server "$keelson" --data-dir data
member=$MEMBER_PID
trap 'kill $member; wait $member || true; rm -rf "$work"' EXIT
age-keygen -o identity.txt
for round in 1 2; do
  etcdctl --command-timeout 30s put "/secrets/$round" "$(seq 200)"
  etcdctl put round $round
  "$keelson" backup --to backup --recipient "$(age-keygen -y identity.txt)"
done
etcdctl endpoint hashkv -w json >hashkv.json
for file in backup/*.age; do age -d -i identity.txt "$file"; done >plain
grep -qa /secrets/2 plain
tar -czf "$output" --owner 0 --group 0 backup identity.txt hashkv.json
