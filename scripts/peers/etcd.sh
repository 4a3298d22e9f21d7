#!/usr/bin/env bash
# Builds etcd, etcdctl and etcdutl, and etcd's own black-box suite (tests/common), from Go modules.
# usage: etcd.sh [VERSION]        default 3.7.3; binaries in $PEERS/bin, the suite is $PEERS/etcd/common.test
# The suite's own cases are NoTLS (one member) and two with TLS (three members). One is added: Three, three members without TLS.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ ${1:-} != -* ]] || usage
V=${1:-3.7.3}; M=$PEERS/etcd/$V; mkdir -p "$M/cmd/etcd" "$PEERS/bin"; cd "$M"
export GOFLAGS="-mod=mod -buildvcs=false" CGO_ENABLED=0
cat > go.mod <<T
module peers.local
go 1.26
require (
	go.etcd.io/etcd/server/v3 v$V
	go.etcd.io/etcd/etcdctl/v3 v$V
	go.etcd.io/etcd/etcdutl/v3 v$V
	go.etcd.io/etcd/tests/v3 v$V
)
T
cat > cmd/etcd/main.go <<'T'
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
T
go build -o "$PEERS/bin/etcd" ./cmd/etcd
go build -o "$PEERS/bin/etcdctl" go.etcd.io/etcd/etcdctl/v3
go build -o "$PEERS/bin/etcdutl" go.etcd.io/etcd/etcdutl/v3
go mod download "go.etcd.io/etcd/tests/v3@v$V"
rm -rf tests; cp -r --no-preserve=mode "$(go list -m -f '{{.Dir}}' go.etcd.io/etcd/tests/v3)" tests
sed -i '0,/name: *"NoTLS",/s//name: "Three",\n\t\t\tconfig: config.ClusterConfig{ClusterSize: 3},\n\t\t},\n\t\t{\n\t\t\tname: "NoTLS",/' tests/common/e2e_test.go
grep -q '"Three"' tests/common/e2e_test.go
go mod edit -replace go.etcd.io/etcd/tests/v3=./tests
go test -c -tags e2e -o "$PEERS/etcd/common.test" go.etcd.io/etcd/tests/v3/common
echo "$M/tests" > "$PEERS/etcd/tests.dir"
"$PEERS/bin/etcd" --version | head -1
