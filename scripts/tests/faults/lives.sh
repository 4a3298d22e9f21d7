#!/usr/bin/env bash
# Runs seeded lives of a cluster side by side (`keelson-life`), and counts the beginnings, steps and faults that they had.
#
#   scripts/tests/faults/lives.sh [FIRST_SEED [COUNT [OPTION OF `keelson-life`...]]]
#   scripts/tests/faults/lives.sh 1000 60
#   scripts/tests/faults/lives.sh 1000 20 --standby
#
# The default is 20 lives from seed 1. A failed life prints its seed and steps, and keeps its logs and data directories; the exit code is then 1.
# Needs root or user namespaces, to mount a tmpfs for each member, and etcd and etcdctl in PATH or $PEERS/bin.
# env: SERVER (default target/release/keelson), LIFE (default target/release/keelson-life), OLD (the last release's binary; by default
#      RELEASE=c561b789 is built from git), JOBS (lives at a time; default two for each core), PORT=21000 (24 ports for each job),
#      KEEP=1 (also keeps the logs of clean lives). OLD=none needs neither the last release nor etcd, and suits seeds that begin on neither.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
TARGET=${CARGO_TARGET_DIR:-$ROOT/target}
SERVER=$(realpath -m "${SERVER:-$TARGET/release/keelson}") LIFE=${LIFE:-$TARGET/release/keelson-life}
FIRST=${1:-1} COUNT=${2:-20} OPTIONS=("${@:3}") JOBS=${JOBS:-$((2 * $(nproc)))} PORT=${PORT:-21000} RELEASE=${RELEASE:-c561b789}
[[ $FIRST =~ ^(0|[1-9][0-9]*)$ && $COUNT =~ ^[1-9][0-9]*$ && $JOBS =~ ^[1-9][0-9]*$ ]] || usage
PATH=$PEERS/bin:$PATH
UNSHARE=(unshare --mount)
[ "$EUID" = 0 ] || UNSHARE+=(--map-root-user)
"${UNSHARE[@]}" true || reject "needs root or user namespaces, to mount a tmpfs for each member"
need 'run cargo build --release' "$SERVER" "$LIFE"
need 'run scripts/peers/etcd.sh' etcdctl
if [ "${OLD:-}" = none ]; then
  OLD=
else
  need 'run scripts/peers/etcd.sh' etcd
  [ -n "${OLD:-}" ] || OLD=$(build_release "$RELEASE")
  OLD=$(realpath -m "$OLD")
  need 'set OLD to the binary of the last release' "$OLD"
fi

DIR=$(mktemp -d "${TMPDIR:-/tmp}/keelson-lives.XXXXXX")
# By process ID: the seed of each running life, and its first port.
declare -A SEED_OF=() PORT_OF=()
mapfile -t FREE_PORTS < <(seq "$PORT" 24 $((PORT + 24 * (JOBS - 1))))
FAILED=()
trap 'stop_processes TERM "${!SEED_OF[@]}"' EXIT
trap 'exit 130' INT TERM

# The life's mounts end with its mount namespace. It forwards all peer traffic, so root raises its priority, which its members do not inherit.
start_life() {
  "${UNSHARE[@]}" nice -n $((EUID ? 0 : -10)) "$LIFE" --seed "$1" --server "$SERVER" ${OLD:+--last-release "$OLD"} \
    --dir "$DIR/$1" --port "${FREE_PORTS[0]}" "${OPTIONS[@]}" >"$DIR/$1.txt" 2>&1 &
  SEED_OF[$!]=$1 PORT_OF[$!]=${FREE_PORTS[0]} FREE_PORTS=("${FREE_PORTS[@]:1}")
}

reap_lives() {
  local pid seed
  sleep 0.3
  for pid in "${!SEED_OF[@]}"; do
    if kill -0 "$pid" 2>/dev/null; then continue; fi
    seed=${SEED_OF[$pid]}
    if wait "$pid"; then
      echo "seed $seed: clean after $(awk 'END {print $1}' "$DIR/$seed.txt") s"
      [ -n "${KEEP:-}" ] || rm -rf "${DIR:?}/$seed"
    else
      FAILED+=("$seed")
      echo "seed $seed: FAILED; logs and data directories are in $DIR/$seed"
      sed 's/^/    /' "$DIR/$seed.txt"
    fi
    FREE_PORTS+=("${PORT_OF[$pid]}")
    unset "SEED_OF[$pid]" "PORT_OF[$pid]"
  done
}

for ((next = FIRST; next < FIRST + COUNT; next++)); do
  while [ ${#FREE_PORTS[@]} = 0 ]; do reap_lives; done
  start_life "$next"
done
while [ ${#SEED_OF[@]} != 0 ]; do reap_lives; done

awk '$1 ~ /^[0-9.]+$/ && $2 != "end" {sub(/:$/, "", $3); print $2, $3}' "$DIR"/*.txt | sort | uniq -c
echo "$((COUNT - ${#FAILED[@]})) of $COUNT lives clean in $SECONDS s${FAILED[*]:+; failed seeds: ${FAILED[*]}}"
[ ${#FAILED[@]} = 0 ] || exit 1
if [ -n "${KEEP:-}" ]; then echo "kept: $DIR"; else rm -rf "$DIR"; fi
