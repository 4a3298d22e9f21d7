#!/usr/bin/env bash
# A member for etcd's test suite, whose clusters have one or three members: it starts its share of the further members of SETS replica sets.
#
#   SETS=2 SERVER=FILE DATA=DIR scripts/tests/sets/suite-member.sh FLAG...
#
# scripts/tests/etcd-suite.sh calls it. The suite's members come first, in set 0. The others have their data and logs in DATA, use plain HTTP on
# ports from 30000, and are killed when this member ends.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
FLAGS=("$@") SHARED=()
while [ $# -gt 0 ]; do
  flag=$1
  shift
  [[ $flag == *=* || ${1:--} == -* ]] || { flag+="=$1"; shift; }
  case $flag in
  --name=*) NAME=${flag#*=} ;;
  --initial-cluster=*) CLUSTER=${flag#*=} ;;
  --initial-cluster-token=* | --raft-*) SHARED+=("$flag") ;;
  esac
done
# Such as --version.
[ -n "${CLUSTER:-}" ] || exec "$SERVER" "${FLAGS[@]}"
IFS=, read -ra founders <<<"$CLUSTER"
own=()
for ((n = ${#founders[@]}; n < 3 * SETS; n++)); do
  CLUSTER+=",extra-$n=http://127.0.0.1:$((30001 + 2 * n))"
  [[ ${founders[n % ${#founders[@]}]} != "$NAME="* ]] || own+=("$n")
done
SHARED+=(--initial-cluster="$CLUSTER" --replication-factor=3)
for n in "${own[@]}"; do
  peer=http://127.0.0.1:$((30001 + 2 * n))
  listen_flags "http://127.0.0.1:$((30000 + 2 * n))" "$peer"
  MEMBER_LOG=$DATA/$$-$n.log launch_server setpriv --pdeathsig KILL "$SERVER" --name "extra-$n" --data-dir "$DATA/$$-$n" \
    --initial-advertise-peer-urls "$peer" "${SHARED[@]}"
done
exec "$SERVER" "${FLAGS[@]}" "${SHARED[@]}"
