#!/usr/bin/env bash
# An authority and certificates by it, for trying TLS on this machine. What is there already stays.
#
#   scripts/tls/certificates.sh DIR [NAME...]
#
# DIR gets ca.crt, and NAME.crt with NAME.key for each name (default: member root alice), which is the certificate's common name.
# All are for localhost, 127.0.0.1, and 10.77.0.1 to 10.77.0.7.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[ $# -gt 0 ] || usage
mkdir -p "$1" && cd "$1"
shift
[ $# -gt 0 ] || set -- member root alice
umask 077
new=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
[ -e ca.crt ] || openssl req -x509 "${new[@]}" -days 3650 -subj /CN=keelson-clients -keyout ca.key -out ca.crt 2>/dev/null
hosts=DNS:localhost,IP:127.0.0.1
for n in 1 2 3 4 5 6 7; do hosts+=,IP:10.77.0.$n; done
for name; do
  [ ! -e "$name.crt" ] || continue
  openssl req "${new[@]}" -subj "/CN=$name" -keyout "$name.key" -out "$name.csr" 2>/dev/null
  openssl x509 -req -in "$name.csr" -CA ca.crt -CAkey ca.key -CAcreateserial -days 365 -out "$name.crt" \
    -extfile <(echo "subjectAltName=$hosts") 2>/dev/null
  rm "$name.csr"
done
