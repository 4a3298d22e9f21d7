#!/usr/bin/env bash
# Rolls three members from a release to this build and back under write load, and checks that no acknowledged write is lost.
# Then rolls forward and removes the hold. If that raises the cluster version, the old binary must neither start on a directory nor join;
# otherwise a rollback must still work. It does so for each number of raft groups, and then for six members in two replica sets.
# In each roll, leadership passes between the two binaries in both directions.
# On the way, learners copy the compacted store and must serve the voters' data: a new binary from old members, an old binary from
# new members under the hold, and a new binary from new members without it. Last, one member is upgraded below the oldest supported version,
# first in a cluster that is held there.
#
#   [RELEASE=c561b789 | OLD=path] [NEW=path] [PORT=15000] [RAFT_GROUPS="1 3"] [TWO_SETS=1] scripts/tests/upgrade/roll.sh
#
# Without OLD the release is built from git, and without NEW this checkout is. Uses 70 ports from PORT on, on 127.0.0.1.
# RAFT_GROUPS="" runs only the sets. TWO_SETS=0 skips them.
# Needs curl and jq. After a failure the data directories and logs are kept.
set -euo pipefail
export LC_ALL=C
RELEASE=${RELEASE:-c561b789}
. "$(dirname "$(realpath "$0")")/members.sh"

takes_lead() { # MEMBER: only the leader accepts the request
  local id member
  id=$(post "$1" maintenance/status '{}' | jq -r .header.member_id)
  for member in 1 2 3; do
    if post "$member" maintenance/transfer-leadership "{\"targetID\":\"$id\"}"; then
      post "$1" maintenance/status '{}' | jq -e '.leader == .header.member_id'
      return
    fi
  done
  false
}
pass_leadership() { # while member 1 runs another binary than member 2
  local member
  for member in 2 1 2; do
    await "member $member to take over" takes_lead "$member"
    progress
  done
}
roll() { # BINARY HOLD: the second member of each set is killed, the others are stopped
  local member
  if has_sets; then start_move; fi
  for member in "${VOTERS[@]}"; do
    if ((member % 3 == 2)); then stop "$member" KILL; else stop "$member" TERM; fi
    progress
    start "$member" "$1" "$2"
    ready "$member"
    progress
    if ((member == 1)); then pass_leadership; fi
  done
  if has_sets; then finish_move; fi
}
join_learner() { # WHO BINARY HOLD: compacts, starts a learner, and compares its keys, values and revisions with a voter's
  local member compacted revision
  write_large_values
  progress
  verify "before $1 joins"
  # `verify` has waited for the watch of the sets to reach this revision, so the watch can still resume.
  compacted=$(last_revision "$DIR/expected")
  post 1 kv/compaction "{\"revision\":$compacted}" >/dev/null || fail "the compaction at revision $compacted failed"
  for member in "${VOTERS[@]}"; do await "member $member to compact" has_compacted "$member" "$compacted"; done
  write_large_values
  add_learner
  start 7 "$2" "$3"
  await "$1 to copy the store" has_learned
  progress
  for revision in "$compacted" "$(last_revision "$DIR/acknowledged")"; do
    for member in 1 7; do await "member $member to serve revision $revision" read_at "$member" "$revision"; done
    cmp -s "$DIR/m1.keys" "$DIR/m7.keys" || fail "$1 differs from member 1 at revision $revision; see $DIR/m1.keys and m7.keys"
  done
  await "$1 to reject a compacted revision" has_compacted 7 "$compacted"
  echo "  $1 has the same $(wc -l <"$DIR/m7.keys") keys as member 1"
}
identity_and_sizes() { cat "$1/IDENTITY"; find "$1" -type f ! -name LOCK -printf '%P %s %T@\n' | sort; }
refuses_directory() { # BINARY HOLD TEXT: stops member 3, which then must not start like that
  local before
  stop 3 TERM
  before=$(identity_and_sizes "$DIR/m3")
  start 3 "$1" "$2"
  await "$1 to exit" has_ended "${MEMBERS[3]}"
  if wait "${MEMBERS[3]}"; then fail "$1 exited without an error"; fi
  tail -n 2 "$DIR/m3.log" | grep "$3" | sed 's/^/    /' || fail "$1 did not say: $3"
  [ "$before" = "$(identity_and_sizes "$DIR/m3")" ] || fail "$1 changed the directory"
}
old_is_rejected() {
  refuses_directory "$OLD" 0 'but this binary supports versions'
  start 3 "$NEW" 0
  ready 3
  add_learner
  start 7 "$OLD" 0
  await "an old learner to be rejected" grep "supports cluster versions up to $OLD_VERSION" "$DIR/m7.log"
  grep -m 1 -o 'member [0-9a-f]* supports[^"]*' "$DIR/m7.log" | sed 's/^/    /'
  await "the old learner to exit" has_ended "${MEMBERS[7]}"
  start 7 "$NEW" 0
  await "the learner to join once it is upgraded" has_learned
  remove_learner
}

for LAYOUT in $LAYOUTS; do
  begin_layout
  for member in "${VOTERS[@]}"; do start "$member" "$OLD" 0; done
  for member in "${VOTERS[@]}"; do ready "$member"; done
  OLD_VERSION=$(get 1 /metrics | awk '$1 == "keelson_max_cluster_version" { print $2 }')
  all_at "$OLD_VERSION"
  if has_sets; then start_sets_load; fi
  for writer in 1 2; do write "$writer" & WRITERS+=($!); done
  progress
  join_learner "a new learner of old members" "$NEW" 0
  remove_learner

  roll "$NEW" "$OLD_VERSION"
  all_at "$OLD_VERSION"
  verify "upgraded, held at version $OLD_VERSION"
  join_learner "an old learner of new members" "$OLD" "$OLD_VERSION"
  "$NEW" versions --endpoints "$(client_url 1)" | sed 's/^/    /'
  remove_learner
  if has_sets; then old_restores_backup; fi
  roll "$OLD" "$OLD_VERSION"
  verify "rolled back"
  if grep -E 'unknown (kind|message type|request type)|malformed' "$DIR"/m?.log; then fail "a member received a message that it cannot decode"; fi

  roll "$NEW" "$OLD_VERSION"
  roll "$NEW" 0
  newest=$("$NEW" versions --json --endpoints "$(client_url 1)" | jq '.members[0].newest_cluster_version')
  all_at "$newest"
  verify "at version $newest without a hold"
  join_learner "a new learner at version $newest" "$NEW" 0
  remove_learner

  if [ "$newest" -gt "$OLD_VERSION" ]; then
    old_is_rejected
    outcome="rollback rejected"
  else
    roll "$OLD" 0
    outcome="rolled back without a hold"
  fi
  progress
  end_layout "$outcome"
done

LOWER=$((OLD_VERSION - 1)) LAYOUT=3
echo "a new member in a cluster that is held at version $LOWER"
begin_layout
for member in 1 2 3; do start "$member" "$OLD" "$LOWER"; done
for member in 1 2 3; do ready "$member"; done
write 1 & WRITERS+=($!)
progress
refuses_directory "$NEW" "$LOWER" 'first restart every member on that release without the flag'
start 3 "$NEW" 0
await "member 3 to reject its peers" grep 'remove its --max-cluster-version' "$DIR/m3.log"
progress
! get 3 /readyz >/dev/null || fail "member 3 serves beside held members"
stop 3 TERM
start 3 "$OLD" 0
ready 3
all_at "$LOWER"
end_layout "member 3 rolled back"

# Member 3 is down, so an old leader cannot raise the version. The new member must not keep the old one from writing to any group.
echo "a new member at cluster version $LOWER"
start 2 "$OLD" 0
start 1 "$NEW" 0
ready 2
for _ in $(seq 50); do
  for prefix in "${PREFIXES[@]}"; do await "a put through member 2" post 2 kv/put "{\"key\":\"$prefix\"}"; done
  sleep 0.2
done
if is_at 1 "$OLD_VERSION" >/dev/null; then
  echo "  it has won the election, and raised the version"
else
  curl -s --noproxy '*' -m 10 "$(client_url 1)/readyz" | grep -o "cluster version is below $OLD_VERSION" | sed 's/^/  /' || fail "member 1 does not say that it waits"
fi
start 3 "$OLD" 0
ready 1
all_at "$OLD_VERSION"
verify "raised"
echo "passed"
