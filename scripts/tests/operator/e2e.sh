#!/usr/bin/env bash
# Tests keelson-operator on a real API server, controller manager and scheduler, with kwok for kubelets.
#
#   scripts/tests/operator/e2e.sh [--nodes 20] [--kills 10] [--preemptible 200] [--idle 120] [SCENARIO...]
#
# Two replicas run with the chart's service account and settings. Each scenario is a file in scenarios/ that says what it asserts:
#   migration (--nodes, --kills), deadlines, preemptible (--preemptible), webhook, interruptions, notice, strict-pdb, returning-pod,
#   force, stale-image, reboot, waiting, local-data, presets
# All of these run by default. `idle` (--idle) and `memory` run only if named, and need a release build. Exits 1 on any finding.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries in bin/, helm among them.
#      SERVER is the store: a release build of keelson by default; etcd works too. OPERATOR (default target/debug/keelson-operator).
#      PORT=24010 is the first of eight ports, APIPORT=24020 of four. KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
export PORT=${PORT:-24010} APIPORT=${APIPORT:-24020} NODES=20 KILLS=10 PREEMPTIBLE=200 IDLE=120
SELECTED=()
parse_options '--nodes=NODES --kills=KILLS --preemptible=PREEMPTIBLE --idle=IDLE [!-]*@SELECTED' "$@"
for name in NODES KILLS PREEMPTIBLE IDLE; do [[ ${!name} =~ ^(0|[1-9][0-9]*)$ ]] || reject "--${name,,} needs a number"; done
for name in "${SELECTED[@]}"; do
  [[ $name != */* && -f scripts/tests/operator/scenarios/$name.sh ]] || reject "unknown scenario $name; see --help"
done
need "scripts/peers/helm.sh builds it" "$PEERS/bin/helm"
need "install it" python3
. scripts/tests/operator/common.sh
. scripts/tests/operator/runner.sh

start_control_plane
# Providers `test` and `broken`, force, and a cluster budget that leaves the limit to each pool.
PERMISSIVE="{maxUnavailable: 100%, force: {enabled: true},
  providers: {test: $TEST_PROVIDER, broken: {exec: {command: [sh, -c, 'echo quota exceeded >&2; exit 1']}}}}"
DEFAULTS="{preemptible: {enabled: true}, providers: {test: $TEST_PROVIDER}}"

stage "$PERMISSIVE" migration
stage "$PERMISSIVE" preemptible "deadlines webhook strict-pdb returning-pod waiting" "force stale-image reboot local-data"
stage "$DEFAULTS" notice "interruptions presets"
[ ${#SELECTED[@]} = 0 ] || stage "$PERMISSIVE" idle
[ ${#SELECTED[@]} = 0 ] || stage "$PERMISSIVE" memory

check_audit
! grep -i panicked "$DIR"/replica-*.log || finding "a replica panicked"
echo "RESULTS after $SECONDS s"
cat "$DIR/results"
tell_findings
