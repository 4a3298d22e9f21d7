#!/usr/bin/env bash
# Which certificates a server accepts, found with curl and openssl. `cargo test` holds Keelson to etcd's recorded verdicts.
#
#   scripts/tests/compat/certificate-verdicts.sh --record   generates the certificates again, and records etcd's verdicts
#   scripts/tests/compat/certificate-verdicts.sh KEELSON    prints the rows in which that binary differs from the record; they should be
#                                              those listed in server/base/src/tls/tests.rs
#
# env: PEERS (default ~/.cache/keelson-peers) has bin/etcd and bin/etcdctl; PORT (default 23900) is the first of four on loopback.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[ $# = 1 ] || usage
: "${PORT:=23900}"
DATA=$ROOT/server/testdata/certificates
PLAIN=http://127.0.0.1:$PORT CLIENT=https://127.0.0.1:$((PORT + 1)) PEER=https://127.0.0.1:$((PORT + 2)) OTHER=127.0.0.1:$((PORT + 3))
if [ "$1" = --record ]; then SERVER=$PEERS/bin/etcd COMMAND=("$PEERS/bin/etcdctl" get a); else SERVER=$(realpath "$1") COMMAND=("$(realpath "$1")" groups); fi
WORK=$(mktemp -d) server='' other='' command=''
stop() { stop_processes KILL "$@"; }
trap 'stop "$server" "$other" "$command"; rm -rf "$WORK"' EXIT
cd "$WORK"
# curl and openssl must present whatever they are given.
printf '%s\n' 'openssl_conf=a' '[a]' 'ssl_conf=b' '[b]' 'system_default=c' '[c]' 'CipherString=DEFAULT@SECLEVEL=0' >openssl.cnf
export OPENSSL_CONF=$WORK/openssl.cnf
mkfifo silence && exec 3<>silence

start() { # PEER_URL FLAG...
  rm -rf data log
  listen_flags "$PLAIN,$CLIENT" "$1"
  MEMBER_LOG=log launch_server "$SERVER" --data-dir data --heartbeat-interval 20 --election-timeout 200 "${@:2}"
  server=$MEMBER_PID
  await "$server" grep -q 'serving client traffic securely' log && await "$server" curl -fsm5 "$PLAIN/health"
}

# Appends a verdict: whether the command succeeds.
verdict() { if "$@"; then verdicts+=(yes); else verdicts+=(no); fi; }

# Whether a request with the certificate is served. OpenSSL has to be able to load it (curl's status 58 if not).
is_served() {
  local status=0
  curl -fskm30 --http1.1 -o /dev/null --cert "$certificate.crt" --key "$key.key" "$@" || status=$?
  case $status in 0) ;; 7 | 28 | 58) echo "curl failed with status $status: $certificate" >&2; exit 1 ;; *) return 1 ;; esac
}

# Whether a server with the certificate gets a request, once the command has made something connect to it.
is_trusted() {
  local chain=() status=0
  sed '1,/END CERT/d' "$certificate.crt" >chain
  [ ! -s chain ] || chain=(-cert_chain chain)
  : >received
  stdbuf -o0 openssl s_server -accept "$OTHER" -naccept 1 -alpn h2,http/1.1 -cert "$certificate.crt" "${chain[@]}" -key "$key.key" \
    <&3 >received 2>&1 &
  other=$!
  await "$other" grep -q ACCEPT received || { cat received >&2; exit 1; }
  "$@" >/dev/null 2>&1 &
  command=$!
  await "${witness:-$command}" grep -qaE 'HTTP/|ERROR' received || true
  grep -qa HTTP/ received || status=1
  stop "$other" "$command"
  return $status
}

probe() {
  local verdicts=()
  if start "$PEER" --cert-file ordinary.crt --key-file leaf.key --client-cert-auth --trusted-ca-file "$ca.crt" \
    --peer-cert-file ordinary.crt --peer-key-file leaf.key --peer-client-cert-auth --peer-trusted-ca-file "$ca.crt" \
    --initial-advertise-peer-urls "$PEER" --initial-cluster "default=$PEER"; then
    verdict is_served --tlsv1.3 "$CLIENT/version"
    verdict is_served --tls-max 1.2 "$CLIENT/version"
    verdict is_served "$PEER/version"
    witness=$server verdict is_trusted "$PEERS/bin/etcdctl" --endpoints "$PLAIN" member add other --learner --peer-urls "https://$OTHER"
  else
    verdicts=(no no no no)
  fi
  stop "$server"
  verdict is_trusted "${COMMAND[@]}" --endpoints "https://$OTHER" --cacert "$ca.crt"
  if start "${PEER/https/http}" --cert-file "$certificate.crt" --key-file "$key.key"; then
    verdict curl -fskm30 --http1.1 -o /dev/null "$CLIENT/version"
  else
    verdicts+=(no)
  fi
  stop "$server"
  line "$certificate" "$key" "$ca" "${verdicts[@]}"
}
line() { printf '%-40s %-15s %-32s %-7s %-7s %-7s %-8s %-7s %s\n' "$@"; }

if [ "$1" = --record ]; then
  "$DATA/generate.sh" >rows
  {
    echo "# Recorded by scripts/tests/compat/certificate-verdicts.sh from $("$SERVER" --version | grep -E '^(etcd|Go) Version' | paste -sd,| sed 's/,/, /')."
    echo '# client: accepted from a client, by TLS version. peer-in: from a peer that connects. peer-out: from a peer that is dialled.'
    echo '# command: etcdctl accepts it from a server. own: the server can serve with it.'
    line '# certificate' key ca client3 client2 peer-in peer-out command own
    while read -r certificate key ca; do probe </dev/null; done <rows
  } >verdicts
  awk '{ print $1 ".crt"; print $2 ".key"; print $3 ".crt" }' rows | sort -u | while read -r name; do
    echo "== $name"
    cat "$name"
  done >"$DATA/files.txt"
  cp verdicts "$DATA/verdicts.txt"
else
  awk '/^== / { close(name); name = $2; next } { print >name }' "$DATA/files.txt"
  grep -v '^#' "$DATA/verdicts.txt" >recorded
  while read -r certificate key ca _; do probe </dev/null; done <recorded >verdicts
  diff recorded verdicts | sed -n 's/^</etcd:   /p; s/^>/keelson:/p' || true
fi
