#!/usr/bin/env bash
# Real clients against three members over mutual TLS, with authentication; see README.md.
#
#   scripts/tests/clients/run.sh [--bin target/release/keelson] [--port 24700] [etcdctl go python java rust patroni]
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
SERVER=target/release/keelson PORT=24700 CLIENTS=()
parse_options '--bin=SERVER --port=PORT go|python|java|rust|etcdctl|patroni@CLIENTS' "$@"
[ ${#CLIENTS[@]} -gt 0 ] || CLIENTS=(etcdctl go python java rust patroni)
DIR=$(mktemp -d -t keelson-clients.XXXXXX)
SCHEME=https CLUSTER_OPTIONS=(--tls) FLAGS=(--bcrypt-cost 4)
trap 'stop_cluster; rm -rf "$DIR"' EXIT
start_cluster
ENDPOINTS=$(client_urls)
export CERTIFICATES=$DIR/tls ENDPOINTS
ctl() { # NAME COMMAND...: etcdctl with the certificate of NAME
  "$PEERS/bin/etcdctl" --endpoints "$ENDPOINTS" --cacert "$CERTIFICATES/ca.crt" --cert "$CERTIFICATES/$1.crt" \
    --key "$CERTIFICATES/$1.key" "${@:2}"
}
await "$CLUSTER_PID" ctl root endpoint health
{
  ctl root user add root --new-user-password "root's"
  ctl root user add alice --new-user-password "alice's"
  ctl root role add app
  ctl root role grant-permission app readwrite app/ --prefix
  ctl root role grant-permission app readwrite /locks/ --prefix # where the Python client has its own
  ctl root user grant-role alice app
  ctl root user grant-role root root
  ctl root auth enable
} >/dev/null
etcdctl_() { # a certificate alone, and a password that wins over it
  ctl alice put app/ctl 1 >/dev/null
  [ "$(ctl root --user "alice:alice's" get app/ctl --print-value-only)" = 1 ]
  if ctl alice put other 1 2>"$DIR/refused" >/dev/null; then echo "etcdctl: a forbidden put succeeded" >&2; return 1; fi
  grep -q 'permission denied' "$DIR/refused"
  # The first holds the lock until the others wait; each appends its number.
  local n pids=()
  for n in 1 2 3; do
    ctl alice lock app/lock -- sh -c "echo $n >>$DIR/order; sleep 0.5" &
    pids+=($!)
    sleep 0.2
  done
  wait "${pids[@]}"
  [ "$(tr -d '\n' <"$DIR/order")" = 123 ]
  echo "etcdctl: fine"
}
go_() { (cd scripts/tests/clients/go && go run .); }
in_python() { # FOLDER: with the packages that it asks for
  local home=$HOME/.cache/keelson-clients/$1
  [ -d "$home" ] || {
    python3 -m venv "$home"
    "$home/bin/pip" install -q -r "scripts/tests/clients/$1/requirements.txt"
  }
  "$home/bin/python" "scripts/tests/clients/$1/main.py"
}
python_() { in_python python; }
# The gateway doesn't take a certificate's name, so this one has a server without TLS.
patroni_() {
  local port=$((PORT + 5)) failed=0
  MEMBER_LOG=$DIR/patroni.log start_member "$port" "$SERVER" --data-dir "$DIR/patroni" --bcrypt-cost 4
  plain() { etcdctl_at "$port" "$@" >/dev/null 2>&1; }
  plain user add root --new-user-password "root's" && plain user grant-role root root && plain auth enable
  ENDPOINT=127.0.0.1:$port in_python patroni || failed=$?
  stop_processes TERM "$MEMBER_PID"
  return "$failed"
}
java_() { mvn -q -B -Dstyle.color=never -f scripts/tests/clients/java/pom.xml -DbuildDirectory="$HOME/.cache/keelson-clients/java" compile exec:java; }
rust_() { CARGO_TARGET_DIR="$HOME/.cache/keelson-clients/rust" cargo run -q --manifest-path scripts/tests/clients/rust/Cargo.toml; }
for client in "${CLIENTS[@]}"; do "${client}_"; done
