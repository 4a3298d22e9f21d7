#!/usr/bin/env bash
# Moving from an etcd that goes on serving under writes, and back to another etcd. Each step must end with the same history
# (HashKV), keys and leases on both sides; the pause of the hand-over is told: from the moment that the old store rejects writes
# until the new one takes them.
#
#   scripts/tests/compat/migrate.sh [--keys 20000] [--rate 1000]
#
# env: BIN (default target/release) has keelson, LOAD (default BIN) keelson-load; PEERS (default ~/.cache/keelson-peers) bin/etcd,
# etcdctl and etcdutl; PORT (default chance) the first of 6 ports.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/common.sh"
cd "$ROOT"
: "${BIN:=target/release}" "${PORT:=$(random_port)}"
: "${LOAD:=$BIN}"
keys=20000 rate=1000
parse_options '--keys=keys --rate=rate' "$@"
work=$(mktemp -d) failed=0 pids=()
trap 'stop_processes TERM "${pids[@]}"; rm -rf "$work"' EXIT
old=$PORT new=$((PORT + 2)) back=$((PORT + 4))
MEMBER_LOG=$work/log
# In the background, so that what is killed is the load itself.
write() { exec "$LOAD/keelson-load" put --endpoint "http://127.0.0.1:$1" --keys "$keys" --connections 4 --calls 8 --rate "$rate" --seconds "$2"; }
leases() { etcdctl_at "$1" lease list | sort; etcdctl_at "$1" lease timetolive --keys "$lease" | sed 's/remaining([0-9]*s)//' | tr -s '([] )' '\n' | sort; }
latest() { etcdctl_at "$1" get "" --prefix --limit 1000 -w fields | grep -v 'ID\|Term'; }
compare() { same_output "$@" || failed=1; }
equal() {
  compare "$1" "$2" history_fields endpoint hashkv
  compare "$1" "$2" latest
  compare "$1" "$2" leases
}

echo "from etcd, $keys keys and $rate puts a second"
serve "$old" "$PEERS/bin/etcd" --data-dir "$work/etcd"
"$LOAD/keelson-load" load --endpoint "http://127.0.0.1:$old" --keys "$keys" --connections 4 --calls 8 >/dev/null
lease=$(etcdctl_at "$old" lease grant 5000 | cut -d' ' -f2)
for n in 1 2 3; do etcdctl_at "$old" put --lease "$lease" "leased$n" x >/dev/null; done
"$LOAD/keelson-load" put --endpoint "http://127.0.0.1:$old" --keys "$keys" --total $((keys / 4)) --connections 4 --calls 8 >/dev/null
etcdctl_at "$old" compact $((keys / 8)) >/dev/null
write "$old" 3600 >"$work/puts" 2>&1 &
writer=$!
pids+=("$writer")
sleep 2
member_flags "$new"
"$BIN/keelson" migrate --from "http://127.0.0.1:$old" --data-dir "$work/keelson" --at-once "${MEMBER_FLAGS[@]}" --log-level error | tee "$work/moved"
ended=$(now_ms)
serve "$new" "$BIN/keelson" --data-dir "$work/keelson"
etcdctl_at "$new" put after x >/dev/null
took=$(grep -o 'cutover took [0-9]* ms' "$work/moved" | cut -d' ' -f3)
echo "  pause: $(($(now_ms) - ended + took)) ms"
kill "$writer" 2>/dev/null || true
etcdctl_at "$new" del after >/dev/null
for request in 'put late x' 'del leased1' 'lease grant 60' "lease revoke $lease" "compact $keys"; do
  read -ra words <<<"$request"
  [[ $(etcdctl_at "$old" "${words[@]}" 2>&1) == *'corrupt cluster'* ]] || { echo "  WRONG: etcd did not reject $request"; failed=1; }
done
# What was written to see that it can be written is no part of the old one.
etcdctl_at "$old" alarm disarm >/dev/null
etcdctl_at "$old" put after x >/dev/null
etcdctl_at "$old" del after >/dev/null
equal "$old" "$new"

echo "back to an etcd, under writes"
etcdctl_at "$new" snapshot save "$work/copy.db" >/dev/null 2>&1
for_member "$back" "$PEERS/bin/etcdutl" snapshot restore "$work/copy.db" --data-dir "$work/back" >/dev/null 2>&1
serve "$back" "$PEERS/bin/etcd" --data-dir "$work/back"
write "$new" 5 >"$work/puts" 2>&1 &
writer=$!
"$BIN/keelson" mirror --endpoints "http://127.0.0.1:$new" --to "http://127.0.0.1:$back" </dev/null >"$work/mirrored" 2>&1 &
mirror=$!
pids+=("$mirror")
second=$(etcdctl_at "$new" lease grant 4000 | cut -d' ' -f2)
for n in {1..150}; do echo "put --lease $second second$n x"; done | xargs -L1 "$PEERS/bin/etcdctl" --endpoints "http://127.0.0.1:$new" >/dev/null
# More keys at once than a transaction of etcd may name, and one between them that stays.
etcdctl_at "$new" put second5x y >/dev/null
etcdctl_at "$new" lease revoke "$second" >/dev/null
etcdctl_at "$new" del /load/0 --prefix >/dev/null
printf '\nput a one\ndel leased1\nput b two\n\n\n' | etcdctl_at "$new" txn >/dev/null
wait "$writer"
kill -USR1 "$mirror"
wait "$mirror" || failed=1
sed 's/^/  /' "$work/mirrored"
equal "$new" "$back"

echo "an etcd that somebody else writes to"
etcdctl_at "$back" put stray x >/dev/null
if "$BIN/keelson" mirror --endpoints "http://127.0.0.1:$new" --to "http://127.0.0.1:$back" --at-once </dev/null 2>"$work/refused"; then
  echo "  WRONG: it was not refused"; failed=1
fi
sed 's/^/  /' "$work/refused"
[ "$failed" = 0 ]
