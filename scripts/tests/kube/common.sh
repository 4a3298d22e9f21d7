# shellcheck shell=bash
# What the Kubernetes scripts share, to be sourced once their options are read. It makes DIR, a new folder that is removed at the end
# unless there are findings; RUN in it is where Kubernetes keeps its files. A script that starts servers other than by start_member or
# start_cluster redefines end_servers to stop them.

# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../lib.sh"
SERVER=$(realpath -m "${SERVER:-${CARGO_TARGET_DIR:-target}/release/keelson}")
need "cargo build --release" "$SERVER"
need "scripts/peers/kube.sh builds it" "$PEERS/bin/kube-apiserver"
[ -n "${APISERVER_ONLY:-}" ] || need "scripts/peers/kwok.sh builds it" "$PEERS/bin/kwok"
DIR=$(mktemp -d "${TMPDIR:-/tmp}/keelson-kube.XXXXXX")
export RUN=$DIR/kube
end_servers() {
  stop_processes KILL "${MEMBER_PID:-}"
  [ -z "${CLUSTER_PID:-}" ] || stop_cluster
}
clean_up() {
  trap '' INT TERM
  kube down >/dev/null 2>&1 || true
  end_servers
  remove_unless_kept
}
trap clean_up EXIT
trap 'exit 130' INT TERM
kube() { "$ROOT/scripts/tests/kube/control-plane.sh" "$@"; }
# admin_curl CURL_ARGUMENT...: a request to the API server. Much cheaper than kubectl.
admin_curl() { curl -s --cacert "$RUN/pki/ca.crt" -H "Authorization: Bearer admintoken" "$@"; }
# json_curl CURL_ARGUMENT...: the same with a body in JSON, and a minute at most.
json_curl() { admin_curl -m 60 -H "Content-Type: application/json" "$@"; }
# start_store [FLAG...]: one member, with its data in DIR/data and its log in DIR/store.log.
# shellcheck disable=SC2120 # The flags are optional.
start_store() { MEMBER_LOG=$DIR/store.log start_member "$PORT" "$SERVER" --data-dir "$DIR/data" "$@"; }
all_ready() { kube k get nodes --no-headers | grep -c ' Ready'; }
running_pods() { kube k get pods -l app=scaled --field-selector=status.phase=Running --no-headers | wc -l; }
all_pods() { kube k get pods -l app=scaled --no-headers | wc -l; }
# kwok tries only once to report a pod running, or to delete it; one that an outage swallowed waits for any change of the pod.
nudge() { # FLAG...: now and then changes some pods that a selector finds
  local pod
  [ $((SECONDS % 10)) -lt 2 ] || return 0
  for pod in $(kube k get pods -l app=scaled "$@" -o name | head -20); do
    kube k annotate --overwrite "$pod" nudged="$SECONDS" >/dev/null || true
  done
}
nudged_running_pods() { running_pods && nudge --field-selector=status.phase=Pending; }
nudged_all_pods() { all_pods && nudge; }
# Sum of a metric of the apiserver over its labels; the second argument narrows the labels.
metric() { kube k get --raw /metrics | awk -v name="$1" -v labels="${2:-}" '$1 ~ "^" name "({|$)" && index($1, labels) {sum += $NF} END {print sum + 0}'; }
count_lines() { cat "$RUN"/kube-apiserver.log "$RUN"/kube-controller-manager.log "$RUN"/kube-scheduler.log "$RUN"/kwok.log 2>/dev/null | grep -cE "$1" || true; }
# Remembers how many watch caches the apiserver has filled by now; find_lists looks for more.
count_caches() {
  CACHES=$(metric apiserver_watch_cache_initializations_total)
  [ "$CACHES" -gt 0 ] || finding "the apiserver counts no watch caches: re-lists cannot be seen"
}
# Whether anybody had to list again since then, or asked for a revision that is gone. What was counted goes to $DIR/lists.
find_lists() {
  local gone answers lines caches
  gone=$(count_lines 'too old resource version|required revision has been compacted|code: ?410|\(410\)|reason:"?Expired')
  answers=$(metric apiserver_request_total 'code="410"')
  lines=$(count_lines 'unexpected ListAndWatch error|reinitializing|watch ended with error|Unhandled watch event|too old resource')
  caches=$(($(metric apiserver_watch_cache_initializations_total) - CACHES))
  [ "$gone" -eq 0 ] || finding "$gone lines of a revision that is gone"
  [ "$answers" -eq 0 ] || finding "$answers answers 410"
  [ "$caches" -le 0 ] || finding "$caches watch caches of the apiserver listed again"
  printf 'lines of a revision gone: %s; answers 410: %s\nwatch caches listed again: %s; lines of re-lists: %s\n' \
    "$gone" "$answers" "$caches" "$lines" >"$DIR/lists"
}
# start_watch URL [CURL OPTION...]: appends a watch's events to $DIR/watch, and sets WATCH to its process. The API server closes a watcher that
# falls behind in a burst, as on a busy host. The watch then resumes after its last event, as client-go does.
start_watch() {
  local version=''
  : >"$DIR/watch-ends"
  # shellcheck disable=SC2094 # tail reads the file only after curl has exited
  while :; do
    admin_curl -fN "${@:2}" "$1&timeoutSeconds=86400&resourceVersion=$version" || break
    version=$(tail -1 "$DIR/watch" | jq -er .object.metadata.resourceVersion) || break
    echo "$version" >>"$DIR/watch-ends"
  done >>"$DIR/watch" &
  WATCH=$!
}
# check_watch RESOURCE: reports a finding if that watch has ended for any other reason.
check_watch() {
  local ends closed
  ends=$(wc -l <"$DIR/watch-ends") closed=$(metric apiserver_terminated_watchers_total "resource=\"$1\"")
  say "the watch resumed $ends times; the API server closed $closed slow watchers of $1"
  [ "$ends" -le "$closed" ] || finding "the watch was closed although it kept up"
  kill -0 "$WATCH" 2>/dev/null || finding "the watch has ended: $(tail -1 "$DIR/watch" | cut -c1-300)"
}
# Which instances hold the leader leases of the components, and how often that has changed.
holders() { kube k -n kube-system get lease kube-controller-manager kube-scheduler -o 'jsonpath={range .items[*]}{.metadata.name} {.spec.holderIdentity} {.spec.leaseTransitions}{"\n"}{end}'; }
# start_kubernetes ENDPOINTS NODES
start_kubernetes() {
  kube up "$1" || abort "Kubernetes did not come up"
  kube nodes "$2" >/dev/null
  wait_for "nodes ready" 180 "$2" all_ready
}
# Remembers the leaders of the components; check_components finds those that changed or ended since.
note_components() {
  until [ "$(holders | wc -l)" -eq 2 ]; do sleep 1; done
  HOLDERS=$(holders)
}
check_components() {
  [ "$(holders)" = "$HOLDERS" ] || finding "leases changed hands: $HOLDERS, now $(holders)"
  check_running kube-apiserver kube-controller-manager kube-scheduler kwok
}
is_running() { kill -0 "$(cat "$RUN/$1.pid")" 2>/dev/null; } # COMPONENT
check_running() {
  local component
  for component; do is_running "$component" || finding "$component has ended: $(tail -1 "$RUN/$component.log" | cut -c1-300)"; done
}
cluster_has_leader() { [ -n "$(leader_number)" ]; }
# start_on_cluster NODES: three members, and Kubernetes on them with the deployment `scaled` at no pods. Notes its leaders and caches.
start_on_cluster() {
  start_cluster
  await "$CLUSTER_PID" cluster_has_leader
  start_kubernetes "$(client_urls)" "$1"
  kube k create deployment scaled --image=none:1 --replicas=0 >/dev/null
  note_components
  count_caches
}
# scale_to_and_fro PODS: scales the deployment up and down until $DIR/over exists.
scale_to_and_fro() {
  while [ ! -e "$DIR/over" ]; do
    kube k scale deployment scaled --replicas="$1" >/dev/null || true
    wait_for "pods running" 120 "$1" nudged_running_pods
    kube k scale deployment scaled --replicas=0 >/dev/null || true
    wait_for "pods left" 120 0 nudged_all_pods
  done
}
