#!/usr/bin/env bash
# Finds out which code of the server is hot, for the compiler: an instrumented build serves the loads of the benchmarks, alone and as
# three members with TLS, and a real control plane. What none of them runs is made small, not fast.
#
#   scripts/release/profile.sh [FILE, default target/keelson.profdata.xz]
#
# `scripts/release.sh --profile FILE` builds with it. Make it from the commit to release: it applies neither to changed code nor to a crate
# whose dependencies have changed. Two runs give different profiles, so release.sh publishes the file.
# Needs `rustup component add llvm-tools`, and the programs of scripts/tests/kube/figures.sh.
# env: LOAD (target/release/keelson-load), PORT=25390.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
FILE=$(realpath -m "${1:-target/keelson.profdata.xz}") TARGET=x86_64-unknown-linux-gnu
: "${LOAD:=target/release/keelson-load}" "${PORT:=25390}"
merge=$(rustc --print sysroot)/lib/rustlib/$TARGET/bin/llvm-profdata
[ -x "$merge" ] || { echo "no llvm-profdata: rustup component add llvm-tools" >&2; exit 2; }
need "cargo build --release" "$LOAD"
mkdir -p "$(dirname "$FILE")"
DIR=$(mktemp -d -t keelson-profile.XXXXXX) SERVER=
trap '[ -z "$SERVER" ] || kill "$SERVER" 2>/dev/null || true; rm -rf "$DIR"' EXIT
# The same packages as in release.sh, or the dependencies would get other features, and their functions other names.
RUSTFLAGS="-Ctarget-feature=+crt-static -Cprofile-generate=/tmp/pgo-raw" \
  cargo build --profile dist --locked --target "$TARGET" --target-dir target/pgo -p server -p operator --all-features --bin keelson
# In place of the folder that the build names.
export LLVM_PROFILE_FILE=$DIR/%p.profraw
url=http://127.0.0.1:$PORT instrumented=target/pgo/$TARGET/dist/keelson
start() {
  MEMBER_LOG=$DIR/log start_member "$PORT" "$instrumented" --data-dir "$DIR/data"
  SERVER=$MEMBER_PID
}
stop() { kill "$SERVER"; wait "$SERVER"; SERVER=; }
# run ENDPOINT: the loads on its input.
run() {
  while read -r load; do
    echo "== $load" >&2
    if [ "$load" = restart ]; then stop; start; continue; fi
    # shellcheck disable=SC2086
    "$LOAD" $load --endpoint "$1" >"$DIR/report" || { cat "$DIR/report" >&2; exit 1; }
  done
}
start
run "$url" <<'LOADS'
load --keys 200000 --connections 4 --calls 2
restart
put --seconds 8
put --connections 8 --calls 8 --seconds 8
put --connections 10 --calls 100 --seconds 4
put --connections 30 --calls 10 --keys 1000000000 --key-size 70 --value-size 512 --prefix /inserts/ --seconds 4
txn-update --connections 8 --calls 8 --seconds 4
get --seconds 3
get --connections 8 --calls 8 --seconds 3
mixed --connections 8 --calls 8 --rate 2000 --seconds 4
watch --watchers 100 --connections 10 --rate 2000 --seconds 8
count --seconds 1
count --random-start --random-revision --seconds 1
page --seconds 2
range-stream --seconds 2
kubemix --nodes 3000 --apiservers 2 --churn 100 --compact-seconds 5 --seconds 20
LOADS
stop

SERVER=$instrumented PORT=$PORT scripts/tests/kube/figures.sh --without-etcd --rounds 1 --restarts 1 --rest 1 >&2

scripts/cluster.sh --tls --bin "$instrumented" --dir "$DIR/cluster" --port "$PORT" >/dev/null &
SERVER=$!
export ETCDCTL_CACERT=$DIR/cluster/tls/ca.crt ETCDCTL_CERT=$DIR/cluster/tls/root.crt ETCDCTL_KEY=$DIR/cluster/tls/root.key
# Each in turn: one leads, two forward.
for url in https://127.0.0.1:{$PORT,$((PORT + 10)),$((PORT + 20))}; do
  await "$SERVER" curl -sf --cacert "$ETCDCTL_CACERT" --cert "$ETCDCTL_CERT" --key "$ETCDCTL_KEY" "$url/health"
  run "$url" <<'LOADS'
txn-update --connections 8 --calls 8 --keys 10000 --seconds 2
get --connections 8 --calls 8 --keys 10000 --seconds 1
kubemix --nodes 500 --apiservers 2 --churn 50 --scan-seconds 3 --seconds 4
LOADS
done
stop
# Not --sparse: of code that never ran the compiler is to know just that, and makes it small.
"$merge" merge -o "$DIR/profdata" "$DIR"/*.profraw
xz -9c "$DIR/profdata" >"$FILE"
stat -c '%s bytes in %n' "$FILE"
