#!/usr/bin/env bash
# Gets the older etcd releases that a migration must accept: etcd-3.4, etcdctl-3.4, etcd-3.5 and etcd-3.6 in $PEERS/bin.
# 3.5 and 3.6 are built from their Go modules. 3.4 has none, so it is unpacked from the packages of Debian 12, or taken from the directory ETCD_3_4.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[ $# = 0 ] || usage
[ -z "${ETCD_3_4:-}" ] || ETCD_3_4=$(realpath "$ETCD_3_4")
mkdir -p "$PEERS/etcd/old" "$PEERS/bin"
cd "$PEERS/etcd/old"
if [ -z "${ETCD_3_4:-}" ]; then
  rm -f ./*.deb
  apt-get download etcd-server etcd-client
  for package in ./*.deb; do dpkg -x "$package" debian; done
  ETCD_3_4=debian/usr/bin
fi
[[ $("$ETCD_3_4/etcd" --version) == 'etcd Version: 3.4.'* ]] ||
  reject "$ETCD_3_4/etcd is not etcd 3.4: set ETCD_3_4 to a directory with etcd and etcdctl of that version"
install "$ETCD_3_4/etcd" "$PEERS/bin/etcd-3.4"
install "$ETCD_3_4/etcdctl" "$PEERS/bin/etcdctl-3.4"
for version in 3.5.21 3.6.12; do
  printf 'module peers.local\ngo 1.24\nrequire go.etcd.io/etcd/server/v3 v%s\n' "$version" >go.mod
  GOFLAGS='-mod=mod -buildvcs=false' CGO_ENABLED=0 go build -o "$PEERS/bin/etcd-${version%.*}" go.etcd.io/etcd/server/v3
done
