#!/usr/bin/env bash
# Runs "Start three hosts with TLS" of docs/operate/cluster.md. Each host is a directory and a loopback address, and shell functions
# stand in for ssh, scp, sudo and systemd.
#
#   scripts/tests/hosts/three-with-tls.sh
#
# env: BIN (default target/release) has keelson. PORT (default random) and the next one replace 2379 and 2380. Needs etcdctl, openssl and curl.
set -euo pipefail
. "$(dirname "$0")/../examples.sh"
need "see the top of this script" keelson etcdctl openssl curl
PORT=${PORT:-$(random_port)}

scp() { mkdir -p "$TMPDIR/${3%:*}/etc" && cp "$1" "$2" "$TMPDIR/${3/://}"; }
ssh() { cd "$TMPDIR/$2" && eval "$3" && cd "$OLDPWD"; }
sudo() { "$@"; }
systemctl() { keelson --config-file etc/keelson.yaml & }

examples security.md 'Create certificates' 'Enable client TLS'
# Connections between loopback addresses come from 127.0.0.1, so a peer's certificate must cover that too.
examples cluster.md 'Start three hosts with TLS' 'Start a local cluster' "s/10\.0\.0\./127.0.0.1/g; s/issue peer-ca .*/&,IP:127.0.0.1/
  s/:2379/:PORT/g; s/:2380/:$((PORT + 1))/g; s/:PORT/:$PORT/g; s|/etc/keelson|etc|; s|/var/lib/keelson|data|; s/ -g keelson//"

ETCDCTL_ENDPOINTS=127.0.0.11:$PORT etcdctl put colour blue
[ "$(ETCDCTL_ENDPOINTS=127.0.0.13:$PORT etcdctl get colour --print-value-only)" = blue ] || fail "the members are not one cluster"
# accepts PORT CA CURL_OPTION...
accepts() { curl -sSm 30 -o /dev/null --cacert "$2.crt" "${@:3}" "https://127.0.0.11:$1/version"; }
accepts $((PORT + 1)) peer-ca --cert 127.0.0.12/peer.crt --key 127.0.0.12/peer.key || fail "a peer is rejected"
! accepts $((PORT + 1)) peer-ca --cert root.crt --key root.key || fail "a client is accepted as a peer"
! accepts "$PORT" client-ca || fail "a client without a certificate is accepted"
echo "the example works"
