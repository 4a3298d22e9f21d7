#!/usr/bin/env bash
# Runs the local examples of docs/operate/backup.md, and cluster.md's recovery from a lost quorum, as those pages have them.
#
#   scripts/tests/backup/manual.sh
#
# env: BIN (default target/release) has keelson; PEERS (default ~/.cache/keelson-peers) has bin/etcdctl. Needs age-keygen, curl and jq, and
# the manual's ports on loopback: 23791 to 23793 and 23801 to 23803.
set -euo pipefail
. "$(dirname "$0")/../examples.sh"
need "see the top of this script" keelson etcdctl age-keygen curl jq
for port in 2379{1,2,3} 2380{1,2,3}; do
  if grep -qE "^ *[0-9]+: [0-9A-F]+:$(printf %04X "$port") [0-9A-F:]+ 0A" /proc/net/tcp*; then fail "port $port is in use"; fi
done

# expect_colour VALUE: on each of three members.
expect_colour() {
  local n
  for n in 1 2 3; do
    [ "$(ETCDCTL_ENDPOINTS=127.0.0.1:2379$n etcdctl get /app/colour --print-value-only)" = "$1" ] || fail "member $n does not serve $1"
  done
  [ "$(etcdctl member list | grep -c started)" = 3 ] || fail "the cluster does not have three members"
}
revision() { etcdctl get / -w json | jq .header.revision; }
accident() {
  etcdctl put /app/colour red
  keelson backup --to backups
  etcdctl compact $(($(revision) - 1))
  keelson backup --to backups
}

examples cluster.md 'Start a local cluster' 'Stop and restart'
examples backup.md 'Follow the cluster' 'Check the location' 's/$/ \&/'
follower=$!
await "$follower" test -e followed/follower.backup
examples backup.md 'Check the location' 'Restore a cluster'
stop_processes TERM "$follower"
expect_colour green
accident
examples backup.md 'Restore a cluster' 'Use S3'
expect_colour green
[ "$(revision)" -gt 1000000000 ] || fail "the revision was not bumped"

# The same without a bump: to a time in the current history, and then to that time in what has become an older one.
examples backup.md 'Take a backup' 'Restore a cluster'
for _ in 1 2; do
  accident
  rm -r m?.old
  before=$(revision)
  examples backup.md 'Restore a cluster' 'Encrypt backups' 's/ --at [$]2/& --bump-revision 0/'
  expect_colour green
  [ "$(revision)" -lt "$before" ] || fail "the revision has not gone back"
done

keelson backup --to backups
examples cluster.md 'Recover from quorum loss' 'Bootstrap automatically'
expect_colour green
keelson restore --from survivor-backup --data-dir from-survivor
keelson backup --to backups
[ "$(keelson backup --to backups --list | grep '^[0-9]' | grep -vc predates)" = 1 ] || fail "the recovered cluster has not started a new history"
keelson check backups
echo "all examples work"
