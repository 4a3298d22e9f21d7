#!/usr/bin/env bash
# Tests each chart's alerts with promtool. In charts/alert-tests/CHART.yaml, every alert needs a case that fires and one that stays quiet.
#
#   scripts/tests/kube/alerts.sh
#
# A case counts if it starts like one of these lines:
#   - {alertname: NAME, eval_time: 5m, exp_alerts: []}
#   - {alertname: NAME, eval_time: 5m, exp_alerts: [{
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[ $# = 0 ] || usage
cd "$ROOT"
need "scripts/checks/tools.sh installs it" promtool
FAILED=0
fail() { echo "$*" >&2; FAILED=1; }

for rules in charts/*/files/alerts.yaml; do
  tests=charts/alert-tests/$(cut -d/ -f2 <<<"$rules").yaml
  alerts=$(grep -oP '\balert: \W?\K\w+' "$rules")
  for alert in $alerts; do
    start="^ *- {alertname: $alert, eval_time: [0-9a-z]*, exp_alerts: \["
    grep -q "$start{" "$tests" || fail "$tests: no case in which $alert fires"
    grep -q "$start]" "$tests" || fail "$tests: no case in which $alert stays quiet"
  done
  # promtool passes a quiet case for an alert that does not exist.
  if unknown=$(grep -oP 'alertname: \K\w+' "$tests" | grep -vxF "$alerts"); then fail "$tests: no such alert: $unknown"; fi
  promtool test rules "$tests" || FAILED=1
done
exit "$FAILED"
