#!/usr/bin/env bash
# The server's integration tests on three raft groups, or on two replica sets. server/tests/common/topology.rs sets them up.
#
#   scripts/tests/integration.sh groups|sets [FILTER...]
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"

# `lists` and `vanished` measure the memory of a process with one member, and `program` starts each member itself. `differential` has
# tests of its own for sets, without the recordings that administer a single member.
case ${1:-} in
groups) targets=(api differential lists vanished program) ;;
sets) targets=(api) ;;
*) usage ;;
esac
export TEST_TOPOLOGY=$1
# A test on sets runs six unoptimized members. With too little CPU, a large request outlasts their election timeout.
[ "$1" != sets ] || export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((($(nproc) + 2) / 3))}

skipped=()
# except TOPOLOGIES REASON TEST...
except() { [[ $1 != *$TEST_TOPOLOGY* ]] || skipped+=("${@:3}"); }
except groups,sets 'They choose their own topology' backup_life:: sets::
except sets 'They back up and restore one member; backup_of_sets covers sets' backup::
except sets 'They start each member themselves' cluster::
except sets 'They expect the leader, IDs, peer URL or metrics of a single member' \
  a_member_tells_of_itself keys_are_written_read_and_deleted refusals_have_etcds_codes_and_texts pages_answer_as_etcds \
  debug_vars_are_json metrics_have_etcds_names families_are_etcds every_query_finds_its_series
except sets 'It imports the log of a sole voter' the_end_of_the_log_is_what_clients_did
except groups 'Its fixture has one group' a_corrupt_copy_by_26ac069

cargo test-all "${targets[@]/#/--test=}" "${skipped[@]/#/--skip=}" "${@:2}"
