#!/usr/bin/env bash
# Runs three members under kubemix, and plants a heavy writer, a bloated namespace and a stalled watcher. Checks that each is the first
# row of its table, in `keelson top` and `keelson du` and on the status page in headless Chromium. Then checks the page with markup in
# keys and user agents, with a member that does not respond, and with authentication.
#
#   scripts/tests/status-page/check.sh [SCREENSHOT_DIR]
#
# Needs Chromium, and Python with `pip install playwright`. Variables: CHROMIUM (chromium), PYTHON (python3), PORT (random), NODES (100),
# LOAD_SECONDS (15: how long the load runs before the checks), SERVER and LOAD (the release build), KEEP (keep data and logs).
set -euo pipefail
. "$(dirname "$0")/../groups/common.sh"
[[ $# -le 1 && ${1:-} != -* ]] || usage
SCREENSHOTS=${1:+$(realpath -m "$1")}
cd "$ROOT"
: "${CHROMIUM:=chromium}" "${PYTHON:=python3}" "${PORT:=$(random_port)}" "${NODES:=100}" "${LOAD_SECONDS:=15}"
need_number NODES "$NODES"
need_number LOAD_SECONDS "$LOAD_SECONDS"
need "install it" "$CHROMIUM" "$PYTHON"
"$PYTHON" -c 'import playwright' 2>/dev/null || reject "playwright not found: pip install playwright"
prepare_run

CLUSTER_OPTIONS=(--status) FLAGS=(--raft-groups 3 --bcrypt-cost 4 --election-timeout 3000)
start_cluster
"$SERVER" policy set - --endpoints "$(client_url 1)" >/dev/null \
  <<<'{"quotas": [{"prefix": "/registry/secrets/", "soft_bytes": 16777216, "hard_bytes": 67108864}]}'

"$LOAD" kubemix --endpoint "$(client_url 1)" --nodes "$NODES" --reads 5 --values random --seconds $((LOAD_SECONDS + 600)) >"$DIR/kubemix.log" 2>&1 &
HELPERS+=($!)
# It starts by deleting /registry/, and watches once it has written its objects.
await "${HELPERS[0]}" has_watchers 1 1 || abort "kubemix ended: $(cat "$DIR/kubemix.log")"

"$PYTHON" -B scripts/tests/status-page/drive.py --server "$SERVER" --chromium "$(type -P "$CHROMIUM")" --port "$PORT" \
  --third-pid "$(pid_of 3)" --load-seconds "$LOAD_SECONDS" --screenshots "${SCREENSHOTS:-$DIR/screenshots}" || finding "a check failed"
tell_findings
