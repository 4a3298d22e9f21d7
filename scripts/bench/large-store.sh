#!/usr/bin/env bash
# Jobs on a whole store that is not in the page cache, on an emulated cloud volume. Prints a Markdown table.
#
#   scripts/bench/large-store.sh [MODE] [OPTION...]
#
# Modes:
#   jobs (default)     the jobs below, on one member
#   join-under-load    a learner joins three voters while a client writes. Fails on a failed write or an election
#   distant-join       a learner joins over a long link: first a store that was never compacted, then a compacted one
#
#   --server PATH      keelson or etcd (default target/release/keelson)
#   --keys 250000  --value-bytes 4000
#   --jobs A,B,...     default all that the server has. They run in this order, with those whose output they need:
#                      read (cat of the directory), list (pages of 500 keys), hashkv, backup, restore, snapshot (etcdctl snapshot save),
#                      import (of that snapshot), salvage, recover, join, defrag.
#                      etcd has no backup, import, salvage and recover. Its restore is of the snapshot, and needs etcdutl
#   --groups 1         raft groups, each with an equal range of the keys
#   --memory-mib 512   for each member or tool, including its page cache. Each may also read 3,000 times and 125 MiB a second
#   --warm             no volume, no limits, and the store stays in the page cache; for comparing two binaries
#   --timeout 3600     seconds for each job
#   --puts-per-second 200     in join-under-load
#   --round-trip-ms 100       in distant-join
#   --tcp-buffer-mib 32       in distant-join, the limit of a socket's buffers; 0 keeps the kernel's, with which a sender has 4 MiB
#
# The store is aged: its keys are written in random order with incompressible values, and half of them again. It is compacted and
# defragmented, two fifths are overwritten, and it is compacted again. Each store that a job produces is compared with the source, outside
# the timing and the limits; a difference fails the script. MB and GB are decimal, and count the current values unless they say "read".
#
# Needs Python with grpcio, and root unless --warm; distant-join always needs root, and /dev/net/tun.
# env: PEERS (default ~/.cache/keelson-peers) has bin/etcdctl; PORT (default random) is the first of 40 ports; TMPDIR has room for six
# times the values, or ten in join-under-load.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
. "$ROOT/scripts/bench/large-store-volume.sh"
cd "$ROOT"
: "${PORT:=$(random_port)}"
arguments=("$@") mode=jobs server=target/release/keelson selected='' warm=''
keys=250000 value_bytes=4000 groups=1 memory_mib=512 timeout=3600 puts_per_second=200 round_trip_ms=100 tcp_buffer_mib=32
while [ $# -gt 0 ]; do
  case $1 in
  jobs | join-under-load | distant-join) mode=$1; shift ;;
  --warm) warm=1; shift ;;
  --server) server=${2:-}; shift 2 || usage ;;
  --jobs) selected=${2:-}; shift 2 || usage ;;
  --keys | --value-bytes | --groups | --memory-mib | --timeout | --puts-per-second | --round-trip-ms | --tcp-buffer-mib)
    [[ ${2:-} =~ ^[1-9][0-9]*$ || "$1 ${2:-}" = "--tcp-buffer-mib 0" ]] || reject "$1 needs a positive number"
    name=${1#--}
    printf -v "${name//-/_}" %s "$2"
    shift 2
    ;;
  *) usage ;;
  esac
done

need "build it, or pass --server" "$server"
need "run scripts/peers/etcd.sh, or set PEERS" "$PEERS/bin/etcdctl"
need "install it" python3 curl
python3 -c 'import grpc' 2>/dev/null || reject "Python's grpcio not found: pip install grpcio"
[ "$groups" -le "$keys" ] || reject "--groups exceeds --keys"
is_etcd='' available=(read list hashkv backup restore snapshot import salvage recover join defrag)
# Keelson prints an etcd version first, and then its own.
version=$("$server" --version | grep -E '^(etcd|Keelson) Version' | tail -1) || reject "$server is neither Keelson nor etcd"
if [[ $version == etcd* ]]; then
  is_etcd=1 available=(read list hashkv snapshot restore join defrag)
  [ "$groups" = 1 ] || reject "etcd has only one raft group"
  etcdutl=$(PATH=$(dirname "$server"):$PEERS/bin:$PATH type -P etcdutl) || available=(read list hashkv snapshot join defrag)
fi
[ -z "$selected" ] || [ "$mode" = jobs ] || reject "--jobs does not apply to $mode"
selected=" ${selected:-${available[*]}} "
selected=${selected//,/ }
for job in $selected; do
  [[ " ${available[*]} " == *" $job "* ]] || reject "no job $job; this server has: ${available[*]}"
  case $job,$is_etcd in restore,) selected+="backup " ;; restore,1 | import,) selected+="snapshot " ;; esac
done

# In namespaces of its own, even a script that is killed leaves no mount and no network device behind.
namespaces=()
[ -n "$warm" ] || namespaces+=(--mount)
[ "$mode" != distant-join ] || namespaces+=(--net)
if [ ${#namespaces[@]} != 0 ] && [ "${LARGE_STORE_UNSHARED:-}" != $$ ]; then
  unshare "${namespaces[@]}" true || reject "the volume and the long link need root; --warm needs no volume"
  LARGE_STORE_UNSHARED=$$ exec unshare "${namespaces[@]}" "$SCRIPT_PATH" "${arguments[@]}"
fi

CLIENT=(python3 -B "$ROOT/scripts/bench/large_store_client.py")
# The ends of the long link, which exist only in the script's network namespaces.
NEAR=10.0.0.1 FAR=10.0.0.2
bytes=$((keys * value_bytes))
# Running children, by member number or by role. Member 4 is the one that joins, and tools run with its limits.
declare -A pids=()
group_flags=()
if [ "$groups" -gt 1 ]; then
  boundaries=$(for ((n = 1; n < groups; n++)); do printf 'k/%010d,' $(((keys * n + groups - 1) / groups)); done)
  group_flags=(--raft-groups "$groups" --raft-boundaries "${boundaries%,}")
fi

# Members

fail_with_log() { tail -n 20 "$work/$1.log" >&2; fail "${*:2}"; }
progress() { say "$*" >&2; }
ctl() { etcdctl_at "$PORT" --command-timeout "${timeout}s" "$@"; }
stop() {
  local name
  for name; do stop_processes TERM "${pids[$name]:-}"; unset "pids[$name]"; done
}

# beside MEMBER COMMAND...: replaces the calling subshell with the command, in the member's network namespace.
beside() {
  if [ "$1" = 4 ] && [ -n "${pids[far]:-}" ]; then exec nsenter --net --target "${pids[far]}" "${@:2}"; else exec "${@:2}"; fi
}

# Replaces that of lib.sh, since the peers of a distant join are at the ends of the link.
peer_url() {
  local url
  url=$(member_url "$1" 1)
  if [ "$mode" != distant-join ]; then echo "$url"; elif [ "$1" = 4 ]; then echo "${url/127.0.0.1/$FAR}"; else echo "${url/127.0.0.1/$NEAR}"; fi
}

# as_member limited|unlimited MEMBER COMMAND...: as `beside`, and perhaps with the member's limits.
as_member() { [ "$1" = unlimited ] || confine "$2" $BASHPID; beside "${@:2}"; }

# launch limited|unlimited MEMBER FLAG...: starts the member that IDENTITY describes. Its log is not on the volume.
launch() {
  listen_flags "$(client_url "$2")" "$(peer_url "$2")"
  MEMBER_LOG=$work/$2.log launch_server as_member "$1" "$2" "$server" "${IDENTITY[@]}" --data-dir "$data/m$2" "${group_flags[@]}" \
    --quota-backend-bytes $((8 * bytes + (8 << 30))) "${@:3}"
  pids[$2]=$MEMBER_PID
}

# revision_of MEMBER [SERIALIZABLE, default false]: prints nothing unless the member serves.
revision_of() {
  (beside "$1" curl -fsm5 "$(client_url "$1")/v3/kv/range" -d "{\"key\": \"AA==\", \"serializable\": ${2:-false}}") |
    sed -n 's/.*"revision":"\([0-9]*\)".*/\1/p' || true
}

# await_revision MEMBER REVISION [SERIALIZABLE]. Unlike `await`, it has the patience for a large store.
await_revision() {
  local deadline=$((SECONDS + timeout)) revision
  until revision=$(revision_of "$1" "${3:-}") && [ "${revision:-0}" -ge "$2" ]; do
    is_alive "${pids[$1]}" || fail_with_log "$1" "member $1 has exited; it may have run out of memory"
    [ $SECONDS -lt $deadline ] || fail_with_log "$1" "member $1 does not serve revision $2 after $timeout s"
    sleep 0.05
  done
}

# start_voters limited|unlimited FLAG...
start_voters() {
  local n
  for n in "${voters[@]}"; do identify "$n" "${voters[@]}"; launch "$1" "$n" "${@:2}"; done
  for n in "${voters[@]}"; do await_revision "$n" 1; done
}

# The data

# fill PERCENT SEED
fill() { "${CLIENT[@]}" fill "$(client_url 1)" "$keys" "$value_bytes" "$groups" "$@"; }
compact() { ctl compact --physical "$(revision_of 1)" >/dev/null; }
digest() { (beside "$1" "${CLIENT[@]}" digest "$(client_url "$1")" "$keys" "$value_bytes"); }
read_files() { find "$1" -type f -exec cat {} + >/dev/null 2>&1 || true; }

# load STEP...: runs the steps `write_keys` and `age` without limits, and records the source's digest.
load() {
  local step flags=()
  # With few but large entries, etcd would send a new member its log instead of its store.
  [ -z "$is_etcd" ] || flags=(--snapshot-count 50)
  start_voters unlimited "${flags[@]}"
  for step; do "$step"; done
  digest 1 >"$work/expected"
  stop "${voters[@]}"
  progress "member 1 has $(du -sm "$data/m1" | cut -f1) MiB on disk"
}
write_keys() {
  # The reconciler's moves of ranges and leaders would fall into some measurements and not others.
  [ "$groups" = 1 ] || "$server" ranges pause --endpoints "$(client_url 1)" >/dev/null
  progress "writing $keys keys"
  fill 100 1
}
age() {
  local n
  progress "aging the store"
  fill 50 2
  compact
  for n in "${voters[@]}"; do etcdctl_at $((PORT + 10 * (n - 1))) --command-timeout "${timeout}s" defrag >/dev/null; done
  fill 40 3
  compact
}

# compare MEMBER WHAT: frees the running member of its limits, and fails unless it has the source's keys, values and revisions.
compare() {
  release "${pids[$1]}"
  # Reads in key order are fast only from the page cache.
  read_files "$data/m$1"
  digest "$1" >"$work/found" || fail "cannot read all keys after $2"
  diff "$work/expected" "$work/found" | head -5 >&2 || fail "the store differs from the source after $2, in the ranges above"
}

# compare_new WHAT: starts the store that a tool has written for member 4, compares it, and deletes it.
compare_new() {
  launch unlimited 4
  await_revision 4 1
  compare 4 "$1"
  stop 4
  rm -r "$data/m4"
}

# Measurements

# Restarts the voters with their limits, so that their own caches are empty too.
start_cold() {
  local n
  uncache
  start_voters limited
  # etcd maps its file.
  [ -z "$is_etcd" ] || for n in "${voters[@]}"; do unmap "$n"; done
}

# measure COMMAND...: runs it with an empty page cache and limited reads. Sets `elapsed_ms`, `reads` and `read_bytes`.
measure() {
  local began reads_before bytes_before
  uncache
  throttle on
  read -r reads_before bytes_before < <(read_counters)
  began=$(now_ms)
  "$@"
  elapsed_ms=$(($(now_ms) - began))
  read -r reads read_bytes < <(read_counters)
  reads=$((reads - reads_before)) read_bytes=$((read_bytes - bytes_before))
  throttle off
}

# header FIRST_COLUMN OTHER_COLUMN...
header() {
  local column line="| $1 | Seconds | s/GB | MB/s | Disk reads | Reads/MB | MB read |" rule='| --- | ---: | ---: | ---: | ---: | ---: | ---: |'
  for column in "${@:2}"; do line+=" $column |" rule+=' ---: |'; done
  printf '%s\n%s\n' "$line" "$rule"
}

# row FIRST_CELL OTHER_CELL...: the last measurement.
row() {
  awk -v name="$1" -v ms="$elapsed_ms" -v bytes="$bytes" -v reads="$reads" -v read_bytes="$read_bytes" -v warm="$warm" 'BEGIN {
    printf "| %s | %.2f | %.1f | %.0f |", name, ms / 1e3, ms * 1e6 / bytes, bytes / ms / 1e3
    if (warm) printf " - | - | - |"; else printf " %.0f | %.1f | %.0f |", reads, reads * 1e6 / bytes, read_bytes / 1e6
  }'
  [ $# = 1 ] || printf ' %s |' "${@:2}"
  echo
}

# tool COMMAND...: runs it with the limits of member 4. It runs in the background, so that a signal ends the script at once.
tool() {
  (confine 4 $BASHPID && exec timeout "$timeout" "$@") >"$work/tool.log" 2>&1 &
  pids[tool]=$!
  wait "${pids[tool]}" || fail_with_log tool "exit code $? (124 is the timeout, 137 may be the memory limit) of $*"
  unset "pids[tool]"
}

# online COMMAND...: measures a client of the source, and leaves the source running.
online() {
  start_cold
  measure tool "$@"
}
online_ctl() { online "$PEERS/bin/etcdctl" --endpoints "$(client_url 1)" --command-timeout "${timeout}s" "$@"; }

# create_store COMMAND...: measures a tool that writes a new cluster's store, and checks the store.
create_store() {
  identify 4 4
  measure tool "$@" "${IDENTITY[@]}" --data-dir "$data/m4" "${group_flags[@]}"
  compare_new "$job"
}

add_learner() {
  local deadline=$((SECONDS + 30))
  # The voters reject it until they have been connected for some seconds.
  until ctl member add m4 --learner --peer-urls "$(peer_url 4)" >"$work/add.log" 2>&1; do
    [ $SECONDS -lt $deadline ] || fail_with_log add "cannot add a member"
    sleep 0.5
  done
}

# Starts the learner, and returns once it serves the revision that the cluster had at that time.
join() {
  local revision
  revision=$(revision_of 1)
  identify 4 "${voters[@]}" 4
  launch limited 4 --initial-cluster-state existing
  await_revision 4 "${revision:?member 1 does not serve}" true
}

# The jobs. Each starts while the source is stopped.

job_read() { measure tool sh -c "find \"\$0\" -type f -exec cat {} + >/dev/null" "$data/m1"; }
job_list() { online "${CLIENT[@]}" list "$(client_url 1)" "$keys" "$value_bytes"; }
job_hashkv() { online_ctl endpoint hashkv; }
job_backup() { online "$server" backup --endpoints "$(client_url 1)" --to "$data/backups"; }
job_snapshot() { online_ctl snapshot save "$data/snapshot.db"; }
job_salvage() { create_store "$server" salvage --from "$data/m1"; }
job_import() {
  create_store "$server" import --from "$data/snapshot.db" --bump-revision 0
  rm "$data/snapshot.db"
}
job_restore() {
  if [ -n "$is_etcd" ]; then
    create_store "$etcdutl" snapshot restore "$data/snapshot.db"
    rm "$data/snapshot.db"
  else
    create_store "$server" restore --from "$data/backups" --bump-revision 0
    rm -r "$data/backups"
  fi
}
job_recover() {
  # It changes the directory, and the later jobs need the aged one.
  cp -a "$data/m1" "$data/original"
  measure tool "$server" recover --data-dir "$data/m1"
  start_voters unlimited
  compare 1 recover
  stop 1
  rm -r "$data/m1"
  mv "$data/original" "$data/m1"
}
job_join() {
  start_cold
  add_learner
  measure join
  compare 4 join
  stop 4
  ctl member remove "$(awk '$1 == "Member" {print $2}' "$work/add.log")" >/dev/null
  rm -r "$data/m4"
}
job_defrag() {
  online_ctl defrag
  compare 1 defrag
}

# The modes

run_jobs() {
  load write_keys age
  header Job
  for job in "${available[@]}"; do
    [[ $selected == *" $job "* ]] || continue
    "job_$job"
    stop 1
    row "$job"
  done
}

# The voters' raft terms in the home group. Only Keelson's log shows the elections of the other groups.
terms() { local n; for n in "${voters[@]}"; do status_field $((PORT + 10 * (n - 1))) raftTerm; done | sort -nu | paste -sd /; }
elections() { cat "$work"/[123].log | grep -c 'starting election' || true; }

run_join_under_load() {
  local term_before term_after elections puts failed p50 p99 max
  load write_keys age
  start_cold
  # The groups' leaders spread after a start.
  sleep 10
  term_before=$(terms) elections=$(elections)
  "${CLIENT[@]}" write "$(client_urls)" "$puts_per_second" >"$work/writer" &
  pids[writer]=$!
  await "${pids[writer]}" grep -q started "$work/writer" || fail "the writer did not start"
  add_learner
  measure join
  stop writer
  read -r puts failed p50 p99 max < <(sed 1d "$work/writer") || fail "the writer has crashed"
  term_after=$(terms) elections=$(($(elections) - elections))
  header Job Puts Failed "p50 ms" "p99 ms" "Max ms" "Term before" "Term after"
  row join "$puts" "$failed" "$p50" "$p99" "$max" "$term_before" "$term_after"
  [ "$failed" = 0 ] || fail "$failed writes failed during the join"
  [ "$term_before $elections" = "$term_after 0" ] || fail "there was an election during the join"
  # The last range has the writer's keys.
  await_revision 4 "$(revision_of 1)" true
  sed -i '$d' "$work/expected"
  release "${pids[1]}"
  read_files "$data/m1"
  digest 1 | tail -1 >>"$work/expected"
  compare 4 join
}

# Puts member 4 into a network namespace of its own, at the far end of the link, and prints what one TCP connection achieves there.
create_link() {
  local n device address peer
  need "install iproute2 and util-linux" ip ss nsenter
  unshare --net sleep infinity &
  pids[far]=$!
  await "${pids[far]}" test ! "/proc/${pids[far]}/ns/net" -ef /proc/$$/ns/net || fail "cannot create a network namespace"
  python3 "$ROOT/scripts/delay.py" "$round_trip_ms" &
  pids[relay]=$!
  await "${pids[relay]}" ip link show far || fail "cannot create the TUN devices"
  ip link set far netns "${pids[far]}"
  while read -r n device address peer; do
    # Large packets make the relay cheap.
    printf '%s\n' "link set lo up" "address add $address peer $peer dev $device" "link set $device mtu 65000 txqueuelen 10000 up" |
      (beside "$n" ip -batch -)
    [ "$tcp_buffer_mib" = 0 ] ||
      echo 4096 131072 $((tcp_buffer_mib << 20)) | (beside "$n" tee /proc/sys/net/ipv4/tcp_{r,w}mem >/dev/null)
  done <<<"1 near $NEAR $FAR"$'\n'"4 far $FAR $NEAR"
  "${CLIENT[@]}" send "$NEAR" $((PORT + 2)) &
  pids[probe]=$!
  await "${pids[probe]}" sh -c "ss -Hltn | grep -q :$((PORT + 2))" || fail "the link's probe did not start"
  n=$(beside 4 "${CLIENT[@]}" receive "$NEAR" $((PORT + 2)))
  stop probe
  printf 'The round trip takes %s ms. A plain TCP connection carries %s MB/s.\n\n' "$round_trip_ms" "$n"
}

run_distant_join() {
  create_link
  load write_keys
  job_join
  stop 1
  header Store >"$work/table"
  row "never compacted" >>"$work/table"
  load age
  job_join
  cat "$work/table"
  row compacted
}

clean_up() {
  set +e
  # `timeout` passes SIGTERM on to the tool. The members' data is of no more use.
  stop tool
  stop_processes KILL "${pids[@]}"
  remove_volume
  rm -rf "$work"
}

work=$(mktemp -d)
data=$work/data voters=(1)
[ "$mode" != join-under-load ] || voters=(1 2 3)
trap clean_up EXIT
mkdir "$data"
limits="warm, without limits"
if [ -z "$warm" ]; then
  # The image is sparse.
  create_volume "$data" $((20 * (bytes + 100 * keys) + (16 << 30))) "$memory_mib"
  limits="cold, with $memory_mib MiB of memory, 3,000 reads and 125 MiB a second"
fi
printf '%s: %s keys of %s bytes (%s MB) in %s raft group(s); %s.\n\n' \
  "${version/ Version:/}" "$keys" "$value_bytes" $((bytes / 1000000)) "$groups" "$limits"
"run_${mode//-/_}"
