#!/usr/bin/env bash
# Builds kube-apiserver (+ controller-manager, scheduler, kubectl) from the Go
# module proxy alone: no git checkout, no network besides the proxy.
# usage: kube.sh [KUBE_VERSION]     default 1.37.2; binaries in $PEERS/bin
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ ${1:-} != -* ]] || usage
V=${1:-1.37.2}; WORK=$PEERS/kube; BIN=$PEERS/bin
TARGETS=${TARGETS:-"kube-apiserver kube-controller-manager kube-scheduler kubectl"}
S="v0.${V#*.}"                                  # staging modules: v0.37.2 for 1.37.2
MOD=$WORK/mod-$V; mkdir -p "$MOD" "$BIN"; cd "$MOD"

# 1. k8s.io/kubernetes' own go.mod, from the proxy, in the module cache
KGOMOD=$(go mod download -json "k8s.io/kubernetes@v$V" | sed -n 's/^[[:space:]]*"GoMod": "\(.*\)",\{0,1\}$/\1/p')
GOV=$(awk '$1=="go"{print $2; exit}' "$KGOMOD")

# 2. our go.mod: one require on kubernetes, every staging module pinned to $S
{
  echo "module kubebuild.local"; echo; echo "go $GOV"; echo
  grep '^godebug' "$KGOMOD" || true
  echo; echo "require k8s.io/kubernetes v$V"; echo
  echo "replace ("
  # staging modules are the ones that kubernetes' go.mod requires at v0.0.0 or
  # replaces with ./staging/src/...
  { grep -oE 'k8s\.io/[a-z0-9-]+ => \./staging' "$KGOMOD" | awk '{print $1}'
    awk '$2=="v0.0.0" && $1 ~ /^k8s\.io\//{print $1}' "$KGOMOD"; } |
    sort -u | sed "s|.*|  & => & $S|"
  echo ")"
} > go.mod

# 3. `go mod tidy` would drag in every module's test dependencies. With -mod=mod,
#    listing the mains' dependencies resolves and checksums just what they need.
export GOFLAGS="-mod=mod -buildvcs=false" CGO_ENABLED=0
PKGS=()
for t in $TARGETS; do PKGS+=("k8s.io/kubernetes/cmd/$t"); done
time go list -deps "${PKGS[@]}" > /dev/null

# 4. build; the version stamp matters: without it the server reports v0.0.0-master
PKG=k8s.io/component-base/version
MAJ=${V%%.*}; MIN=$(cut -d. -f2 <<<"$V"); DATE=$(date -u +%Y-%m-%dT%H:%M:%SZ)
LD="-s -w"
for p in $PKG k8s.io/client-go/pkg/version; do
  LD="$LD -X $p.gitVersion=v$V -X $p.gitMajor=$MAJ -X $p.gitMinor=$MIN -X $p.gitTreeState=clean -X $p.gitCommit=proxy -X $p.buildDate=$DATE"
done
for t in $TARGETS; do
  echo "== $t"; time go build -ldflags "$LD" -o "$BIN/$t" "k8s.io/kubernetes/cmd/$t"
done
"$BIN/kube-apiserver" --version
