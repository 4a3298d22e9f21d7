#!/usr/bin/env bash
# Checks that `keelson du` of a large store is fast, and agrees with a full scan within the error that it states.
#
#   scripts/bench/du.sh [--keys 10000000] [--max-ms 1000]
#
# One member gets --keys keys in four resources, with values of 100 bytes to 4 KiB, and three keys of 1 MB among them. A tenth is then
# overwritten, compacted and overwritten again. `du --exact` must find exactly what was written. For three prefixes, the slowest of three
# runs of `du` must take at most --max-ms, and each row must agree with `du --exact`. Exits 1 otherwise. Needs about 400 bytes of disk a key.
# env: SERVER (default target/release/keelson), LOAD (target/release/keelson-load), PORT=21390, TMPDIR.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
: "${SERVER:=target/release/keelson}" "${LOAD:=target/release/keelson-load}" "${PORT:=21390}"
KEYS=10000000 MAX_MS=1000
parse_options '--keys=KEYS --max-ms=MAX_MS' "$@"
[[ $KEYS =~ ^[1-9][0-9]{3,8}$ ]] || reject "--keys must be a number from 1000 to 999999999"
[[ $MAX_MS =~ ^[1-9][0-9]{0,6}$ ]] || reject "--max-ms must be a number from 1 to 9999999"
need "cargo build --release" "$SERVER" "$LOAD"
need "install it" curl jq
DIR=$(mktemp -d -t keelson-du.XXXXXX)
trap 'stop_processes TERM "${MEMBER_PID:-}"; rm -rf "$DIR"' EXIT
trap 'exit 130' INT TERM
MEMBER_LOG=$DIR/log start_member "$PORT" "$SERVER" --data-dir "$DIR/data" --quota-backend-bytes 1TiB

KEY_BYTES=70 TENTH=$((KEYS / 10)) WANT_KEYS=0 WANT_LIVE=0
# load PREFIX KEYS VALUE_BYTES
load() {
  "$LOAD" load --endpoint "$(client_url 1)" --prefix "/registry/$1/" --keys "$2" --value-size "$3" --key-size $KEY_BYTES \
    --keys-per-txn $(($3 > 10000 ? 1 : 128)) --calls 4 >"$DIR/load" 2>&1 || { cat "$DIR/load" >&2; exit 1; }
}
create() { load "$@"; WANT_KEYS=$((WANT_KEYS + $2)) WANT_LIVE=$((WANT_LIVE + $2 * (KEY_BYTES + $3))); }
du() { "$SERVER" du --endpoints "$(client_url 1)" --json "$@"; }

say "loading $KEYS keys"
for n in 0 1 2 3 4 5 6; do
  create "pods/ns-$n" $TENTH $((100 + 20 * n))
  if [ $((n % 2)) = 1 ]; then create "pods/ns-$n/large" 1 1000000; fi
done
create events/ns-0 $((KEYS * 29 / 100)) 100
create configmaps/bloated $((KEYS / 100)) 4096
create example.com/widgets/ns-1 10 500
load pods/ns-0 $TENTH 100
gateway 1 kv/compaction "{\"revision\": $(du /none | jq .revision)}" >/dev/null
load pods/ns-1 $TENTH 120

want="[$WANT_KEYS,$WANT_LIVE,$((TENTH * (KEY_BYTES + 120)))]"
got=$(du --exact | jq -c '.total | [.keys, .live_bytes, .history_bytes]')
[ "$got" = "$want" ] || finding "du --exact found $got keys, live bytes and history bytes instead of $want"

for prefix in '' /registry/pods/ /registry/events/ns-0/; do
  began=$(now_ms)
  du --exact --limit 1000 "$prefix" >"$DIR/exact"
  exact_ms=$(($(now_ms) - began)) slowest=0
  for _ in 1 2 3; do
    began=$(now_ms)
    du "$prefix" >"$DIR/sampled"
    took=$(($(now_ms) - began))
    slowest=$((took > slowest ? took : slowest))
  done
  [ $slowest -le "$MAX_MS" ] || finding "du '$prefix' took $slowest ms"
  jq -r --slurpfile exact "$DIR/exact" '
    def rows: ["total", .total], (("prefixes", "resources", "api_groups", "namespaces") as $table | .[$table].rows[] | [$table, .]);
    def off($want; $field; $error): (.[$field] - $want[$field] | fabs) > .[$error];
    (rows as [$table, $row] | ($exact[0] | rows | select(.[0] == $table and .[1].name == $row.name)[1]) as $want | $row
      | select(off($want; "keys"; "keys_error") or off($want; "live_bytes"; "bytes_error") or off($want; "history_bytes"; "bytes_error"))
      | "\($table): \(tojson), but a full scan finds \($want | tojson)"),
    (select(.largest_keys[0].bytes != $exact[0].largest_keys[0].bytes) | "the largest key is missing")' "$DIR/sampled" |
    while read -r line; do finding "du '$prefix': $line"; done
  say "du '$prefix': $slowest ms, --exact $exact_ms ms; $(jq -r --slurpfile exact "$DIR/exact" '
    def percent: . / $exact[0].total.live_bytes * 10000 | round / 100;
    .total | "\(.keys) keys, live bytes off by \(.live_bytes - $exact[0].total.live_bytes | percent) %, stated error \(.bytes_error | percent) %"' "$DIR/sampled")"
done
tell_findings
