#!/usr/bin/env bash
# Runs the chart's alerts in a Prometheus that scrapes three members. KeelsonQuorumLost must fire once two are killed, and end when one returns.
#
#   scripts/tests/kube/quorum-alert.sh
#
# env: SERVER (default target/release/keelson); PROMETHEUS (default: from PATH); PORT, the first of 31 ports.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[ $# = 0 ] || usage
SERVER=$(realpath -m "${SERVER:-${CARGO_TARGET_DIR:-target}/release/keelson}")
: "${PROMETHEUS:=prometheus}" "${PORT:=$(random_port)}"
need "cargo build --release" "$SERVER"
need "install it" "$PROMETHEUS" jq curl
DIR=$(mktemp -d "${TMPDIR:-/tmp}/keelson-alert.XXXXXX")
CLUSTER_OPTIONS=() FLAGS=() WEB=127.0.0.1:$((PORT + 30))
trap 'stop_processes TERM "${PROMETHEUS_PID:-}"; stop_cluster; rm -rf "$DIR"' EXIT

query() { curl -fsSm 30 "http://$WEB/api/v1/query" --data-urlencode "query=$1" | jq -r "[.data.result[] | $2] | unique | join(\" \")"; }
alerts() { query "ALERTS{alertname=~'Keelson(Quorum.*|MemberDown|NoLeader)', alertstate=~'$1'}" .metric.alertname; }

start_cluster
cat >"$DIR/prometheus.yaml" <<END
global: {scrape_interval: 2s, evaluation_interval: 2s}
rule_files: ["$ROOT/charts/keelson/files/alerts.yaml"]
scrape_configs:
- job_name: keelson-peers
  static_configs: [{targets: ["127.0.0.1:$PORT", "127.0.0.1:$((PORT + 10))", "127.0.0.1:$((PORT + 20))"]}]
END
"$PROMETHEUS" --config.file="$DIR/prometheus.yaml" --storage.tsdb.path="$DIR/tsdb" --web.listen-address="$WEB" --log.level=warn &
PROMETHEUS_PID=$!
wait_for "voters with a leader" 120 3 query keelson:voters_with_leader '.value[1]'
wait_for "alerts of a healthy cluster" 60 "" alerts 'pending|firing'

# The leader survives, so it must notice that it has no majority.
followers=()
for n in 1 2 3; do [ "$(metric_sum etcd_server_is_leader '' "$n")" = 1 ] || followers+=("$n"); done
kill_member "${followers[0]}"
wait_for "one killed, pending" 60 "KeelsonMemberDown KeelsonQuorumAtRisk" alerts 'pending|firing'
kill_member "${followers[1]}"
wait_for "two killed, firing" 180 "KeelsonNoLeader KeelsonQuorumLost" alerts firing
restart_member "${followers[0]}"
wait_for "one is back" 120 "KeelsonMemberDown KeelsonQuorumAtRisk" alerts 'pending|firing'
tell_findings
