#!/usr/bin/env bash
# Migrates a cluster of etcd 3.4, 3.5 or 3.7 to Keelson, and mirrors that to etcd or to Keelson. Meanwhile clients write, leases expire,
# history is compacted, and members on both sides are stopped, killed or frozen. Every key, revision and lease must agree afterwards.
# The seed chooses the versions, the requests and the faults; six seeds in a row cover all pairs of source and target.
# It needs two idle cores. With fewer, the mirror to etcd is about as fast as the writers, and may not catch up before the deadline.
#
#   scripts/tests/compat/round-trip.sh [FIRST_SEED [COUNT]]        default: six seeds from a random one
#
# env: SERVER (default target/release/keelson); PEERS (default ~/.cache/keelson-peers) has bin/etcd, etcdctl, etcdutl, etcd-3.4 and
# etcd-3.5; PORT (default random) is the first of 20 ports; KEEP=1 keeps data and logs.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../../lib.sh"
[[ $# -le 2 && ${1:-0}${2:-0} =~ ^[0-9]+$ ]] || usage
: "${SERVER:=$ROOT/target/release/keelson}" "${PORT:=$(random_port)}"
need 'run scripts/peers/etcd.sh and scripts/peers/old-etcd.sh' "$PEERS"/bin/{etcd,etcdctl,etcdutl,etcd-3.4,etcd-3.5}
need 'build it, or set SERVER' "$SERVER"
export PYTHONPATH=$ROOT/scripts
exec python3 -B "$ROOT/scripts/tests/compat/round-trip/round_trip.py" "$SERVER" "$PEERS/bin" "$PORT" "${1:-$RANDOM}" "${2:-6}"
