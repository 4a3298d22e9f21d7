# shellcheck shell=bash
# Three voters with mutual TLS, and their standby, member 4, behind a link with a round trip of ROUND_TRIP_MS (default 60).
# The link delays the connections that the voters open, which carry the log and the measurement of the lag.
# Needs lib.sh, and reads SERVER, DIR, PORT (the first of 50) and FLAGS.

tls_curl() { curl -fsm 20 --cacert "$ETCDCTL_CACERT" --cert "$ETCDCTL_CERT" --key "$ETCDCTL_KEY" "$@"; }
standby_lag() { tls_curl "$(client_url 1)/metrics" | awk '/^keelson_standby_lag_seconds/ {print $2}'; }
standby_is_current() { [[ $(standby_lag) =~ ^0 ]]; }

start_link() {
  python3 "$ROOT/scripts/delay.py" "${ROUND_TRIP_MS:-60}" $((PORT + 31)) $((PORT + 32)) 2>>"$DIR/link.log" &
  LINK_PID=$!
}

# start_added N FLAG...: starts a member that was added to the cluster, and waits until it serves.
start_added() {
  : >"$DIR/m$1.log"
  launch_member "$@"
  ADDED_PIDS[$1]=$MEMBER_PID
  await "$MEMBER_PID" grep -q 'ready to serve client requests' "$DIR/m$1.log" || { tail -5 "$DIR/m$1.log" >&2; return 1; }
}

start_standby() {
  local flags
  mapfile -t flags < <(jq -r '.members[0].flags[]' "$DIR/standby.json")
  start_added 4 --listen-peer-urls "$(member_url 4 2)" "${flags[@]}"
}

add_standby() { "$SERVER" sets add-member 0 "m4=$(peer_url 4)" --standby --json --endpoints "$(client_url 1)" >"$DIR/standby.json"; }

# start_sites: starts the voters, the link and the standby, and waits until the standby follows.
start_sites() {
  # shellcheck disable=SC2034 # lib.sh reads them.
  SCHEME=https CLUSTER_OPTIONS=(--tls)
  export ETCDCTL_CACERT=$DIR/tls/ca.crt ETCDCTL_CERT=$DIR/tls/root.crt ETCDCTL_KEY=$DIR/tls/root.key
  start_cluster
  start_link
  # The strict reconfiguration check rejects it for the first 5 s.
  await "$CLUSTER_PID" add_standby
  start_standby
  await "${ADDED_PIDS[4]}" standby_is_current
}

stop_sites() {
  stop_processes TERM "${ADDED_PIDS[@]}" "${LINK_PID:-}"
  [ -z "${CLUSTER_PID:-}" ] || stop_cluster
}
