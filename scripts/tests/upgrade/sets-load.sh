# shellcheck shell=bash
# What the upgrade tests add for two replica sets: leases, a quota, a watch, a move during each roll, and a backup. Sourced by members.sh.
# Keys below h are in set 0, and those up to p in set 1. The rest moves back and forth.

LEASE=7 MOVE_TARGET=1
# al/, kl/ and zl/
LEASED_KEYS=(YWwv a2wv emwv)
# kq/
QUOTA_PREFIX=a3Ev

admin() { "${ADMIN:-$NEW}" "$@" --endpoints "$(client_url 1)"; }

start_sets_load() {
  local key
  admin ranges pause >/dev/null
  admin policy set - <<<'quotas: [{prefix: kq/, hard_keys: 1}]' >/dev/null
  await "a put within the quota" post 1 kv/put "{\"key\":\"${QUOTA_PREFIX}AAAA\"}"
  post 1 lease/grant "{\"ID\":$LEASE,\"TTL\":3600}" >/dev/null || fail "the lease was not granted"
  for key in "${LEASED_KEYS[@]}"; do await "a leased put" post 4 kv/put "{\"key\":\"$key\",\"lease\":$LEASE}"; done
  : >"$DIR/watched"
  watch_all &
  WATCHER=($!)
}
watch_all() { # through each member in turn, resuming after the last event
  local n=0 last
  while [ ! -e "$DIR/stop-watch" ]; do
    n=$((n % 6 + 1)) last=$(awk '{ last = $3 } END { print last + 0 }' "$DIR/watched")
    # The stream ends with curl's timeout or with the member, possibly within a response.
    post "$n" watch "{\"create_request\":{\"key\":\"AA==\",\"range_end\":\"AA==\",\"start_revision\":$((last + 1))}}" |
      jq -Rr 'fromjson? | .result.events[]?.kv | "\(.key) \(.value[:12]) \(.mod_revision)"' >>"$DIR/watched" || true
  done
}

start_move() { # so slowly that members restart during it
  MOVE_TARGET=$((3 - MOVE_TARGET))
  await "the rate of moves to be lowered" admin sets rate 1KiB
  await "a move to be queued" admin ranges move p --to "$MOVE_TARGET"
}
has_moved() { admin ranges --json | jq -es --argjson group "$MOVE_TARGET" '.[2:] | map(.group) == [$group]'; }
finish_move() {
  await "the rate of moves to be raised" admin sets rate 32MiB
  await "the move to finish" has_moved
}

has_watched() { [ -z "$(sort "$DIR/watched" | comm -23 "$DIR/expected" -)" ]; }
renews() { post "$1" lease/keepalive "{\"ID\":$LEASE}" | jq -e '.result.TTL == "3600"'; }
leased_keys() { jq -r '[.kvs[] | select(.lease).key] | join(" ")' "$DIR/range"; }
verify_sets() { # WHEN: after `verify` has written the files expected and range
  local member response
  [ "$(leased_keys)" = "${LEASED_KEYS[*]}" ] || fail "$1: the leased keys are $(leased_keys)"
  await "the watch to deliver every acknowledged write" has_watched
  for member in 1 4; do
    await "member $member to renew the lease" renews "$member"
    response=$(curl -s --noproxy '*' -m 10 "$(client_url "$member")/v3/kv/put" -d "{\"key\":\"${QUOTA_PREFIX}BBBB\"}")
    [[ $response = *"space exceeded"* ]] || fail "$1: member $member did not enforce the quota: $response"
  done
}
old_restores_backup() {
  "$NEW" backup --to "$DIR/backup" --endpoints "$(client_url 1),$(client_url 4)" >/dev/null || fail "the backup failed"
  "$OLD" restore --from "$DIR/backup" --data-dir "$DIR/restored" >/dev/null || fail "the old binary cannot restore a backup made under the hold"
}

end_sets_load() {
  touch "$DIR/stop-watch"
  wait "${WATCHER[@]}"
  WATCHER=()
  sort -c -s -n -k 3 "$DIR/watched" || fail "the watch delivered events out of order"
  [ -z "$(sort "$DIR/watched" | uniq -d)" ] || fail "the watch delivered an event twice"
  post 4 lease/revoke "{\"ID\":$LEASE}" >/dev/null || fail "the lease was not revoked"
  await "a read from member 1" read_all 1
  [ -z "$(leased_keys)" ] || fail "keys have outlived their lease: $(leased_keys)"
}
