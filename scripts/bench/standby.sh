#!/usr/bin/env bash
# Measures a standby's lag under puts of 1 KiB at a fixed rate: three voters with mutual TLS, and a standby behind a delayed link.
#
#   scripts/bench/standby.sh [--rate 5000] [--seconds 30] [--round-trip-ms 60]
#
# Samples keelson_standby_lag_seconds four times a second. Exits 1 if the lag reaches a second, or the voters miss the rate by over 2 %.
# env: SERVER (default target/release/keelson), LOAD (default target/release/keelson-load), PORT (default random) is the first of 50 ports.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
. "$ROOT/scripts/tests/standby.sh"
: "${SERVER:=$ROOT/target/release/keelson}" "${LOAD:=$ROOT/target/release/keelson-load}" "${PORT:=$(random_port)}"
rate=5000 seconds=30 ROUND_TRIP_MS=60 FLAGS=()
parse_options '--rate=rate --seconds=seconds --round-trip-ms=ROUND_TRIP_MS' "$@"
for number in "$rate" "$seconds" "$ROUND_TRIP_MS"; do [[ $number =~ ^[1-9][0-9]*$ ]] || usage; done
need 'run cargo build --release' "$SERVER" "$LOAD"
DIR=$(mktemp -d) load=''
trap 'stop_processes TERM "$load"; stop_sites; rm -rf "$DIR"' EXIT
revision() { tls_curl "$(client_url "$1")/v3/maintenance/status" -d '{}' | jq -r .header.revision; }

start_sites
first=$(revision 1)
"$LOAD" put --endpoint "$(client_url 1)" --value-size 1024 --rate "$rate" --seconds "$seconds" --hard-stop --connections 4 --calls 128 \
  --json >"$DIR/load.json" &
load=$!
while kill -0 "$load" 2>/dev/null; do
  standby_lag >>"$DIR/lags"
  sleep 0.25
done
wait "$load"
load='' last=$(revision 1)
# A check that does not rely on the metric.
sleep 0.5
[ "$(revision 4)" -ge "$last" ] || finding "the standby lacks writes after the load"
achieved=$(((last - first) / seconds))
echo "voters: $achieved puts/s, $(latencies <"$DIR/load.json")"
[ $((100 * achieved)) -ge $((98 * rate)) ] || finding "the voters did not reach $rate puts/s"
sort -g "$DIR/lags" | awk -v trip="$ROUND_TRIP_MS" '{lag[NR] = $1} END {
  printf "standby at %d ms: median lag %.2f s, highest %.2f s, in %d samples\n", trip, lag[int((NR + 1) / 2)], lag[NR], NR
  exit NR == 0 || lag[NR] >= 1
}' || finding "the standby was a second or more behind"
tell_findings
