#!/usr/bin/env bash
# Makes the fixture of a followed location: encrypted, of three raft groups, with a merged increment and a tail.
#
#   scripts/upgrade/followed-fixture.sh KEELSON OUTPUT.tar.gz
#
# Needs age-keygen and etcdctl on the PATH. The member listens on Unix sockets only.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[ $# = 2 ] || usage
keelson=$(realpath "$1") output=$(realpath "$2") work=$(mktemp -d) follower=''
cd "$work"
export ETCDCTL_ENDPOINTS=unix://m1:2379
listen_flags $ETCDCTL_ENDPOINTS unix://m1:2380
MEMBER_LOG=log launch_server "$keelson" --data-dir data --raft-groups 3 --raft-boundaries h,p
member=$MEMBER_PID
trap 'stop_processes TERM "$follower" "$member"; rm -rf "$work"' EXIT
age-keygen -o identity.txt
has() { "$keelson" backup --to backup --list | grep -q "$1"; }
await "$member" etcdctl get a
for round in 1 2; do
  "$keelson" backup --follow --to backup --recipient "$(age-keygen -y identity.txt)" >"follower-$round.log" &
  follower=$!
  await "$follower" grep -q copied "follower-$round.log"
  revision=$((3 * round - 2))
  for key in a k z; do
    revision=$((revision + 1))
    etcdctl put $key "round $round"
    etcdctl compact $revision
    await "$follower" has "^newest.* revision $revision$"
  done
  stop_processes TERM "$follower"
done
tar -czf "$output" --owner 0 --group 0 backup identity.txt
