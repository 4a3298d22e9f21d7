#!/usr/bin/env bash
# Builds helm from Go modules: `helm template`, `helm lint`, `helm install --dry-run=server`. No charts are fetched.
# usage: helm.sh [VERSION]        default 4.3.2; binary in $PEERS/bin; some three minutes
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ ${1:-} != -* ]] || usage
V=${1:-4.3.2}; M=$PEERS/helm/$V; mkdir -p "$M" "$PEERS/bin"; cd "$M"
export GOFLAGS="-mod=mod -buildvcs=false" CGO_ENABLED=0
printf 'module peers.local\ngo 1.26\nrequire helm.sh/helm/v%s v%s\n' "${V%%.*}" "$V" > go.mod
go build -o "$PEERS/bin/helm" "helm.sh/helm/v${V%%.*}/cmd/helm"
"$PEERS/bin/helm" version --short
