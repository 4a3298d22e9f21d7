#!/usr/bin/env bash
# Causes each finding of `keelson doctor` on real members, waits until it is reported with the right member, repairs its cause, and waits
# until the cluster has no finding. Also checks that a healthy cluster under load has none. Takes about half an hour, mostly waiting.
#
#   scripts/tests/doctor/findings.sh [SCENARIO...]
#
# The scenarios are the functions of scenarios.py; by default all run. Needs root, since it runs in a network and mounts of its own.
# Variables: SERVER (default: a debug build; libfaketime needs one that is linked dynamically), OLD (a binary of 0.2.0; built by default),
# HEALTHY_SECONDS (600), KEEP (keep data and logs).
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[[ ${1:-} != -* ]] || usage
[ "$EUID" = 0 ] || reject "it needs root"
need "install it" faketime ip nft openssl python3 strace
export ETCDCTL=${ETCDCTL:-$PEERS/bin/etcdctl} HEALTHY_SECONDS=${HEALTHY_SECONDS:-600}
need "scripts/peers/etcd.sh builds it" "$ETCDCTL"
need_number HEALTHY_SECONDS "$HEALTHY_SECONDS"
cd "$ROOT"
[ -n "${SERVER:-}" ] || { step cargo build --locked --bin keelson; SERVER=${CARGO_TARGET_DIR:-target}/debug/keelson; }
[ -n "${OLD:-}" ] || OLD=$(build_release c561b789)
SERVER=$(realpath "$SERVER") OLD=$(realpath "$OLD") DIR=$(mktemp -d -t keelson-doctor.XXXXXX)
export SERVER OLD DIR
trap remove_unless_kept EXIT
PYTHONPATH=$ROOT/scripts unshare --net --mount python3 -B scripts/tests/doctor/scenarios.py "$@" || finding "a scenario failed"
tell_findings
