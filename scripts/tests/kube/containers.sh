# shellcheck shell=bash
# Runs the containers of pod specs as processes, without a container runtime. Source it first, from the repository's root.
#
# The calling script is restarted in private network, mount and PID namespaces: it reaches no network outside, and none of its processes
# outlives it. DIR is its scratch directory, which is kept after a failure. Needs root, jq, and python3 with PyYAML.

source scripts/lib.sh
SERVER=$(realpath -m "${SERVER:-${CARGO_TARGET_DIR:-target}/release/keelson}")
if [ -z "${IN_NAMESPACES:-}" ]; then
  [ "$(id -u)" = 0 ] || reject "run this as root: containers get their own users and mounts"
  [ -x "$SERVER" ] || reject "no $SERVER; build it, or set SERVER"
  IN_NAMESPACES=1 exec unshare --net --mount --pid --fork --kill-child --mount-proc "scripts/tests/kube/$(basename "$0")"
fi
ip link set lo up
unset "${!ETCDCTL_@}" http_proxy https_proxy HTTP_PROXY HTTPS_PROXY KUBECONFIG
PATH=$PEERS/bin:$PATH
DIR=$(mktemp -d "${TMPDIR:-/tmp}/keelson-containers.XXXXXX")
declare -A PIDS=()

clean_up() {
  local status=$?
  stop KILL "${!PIDS[@]}"
  if [ "$status" = 0 ]; then rm -rf "$DIR"; else echo "logs and data are in $DIR" >&2; fi
}
trap clean_up EXIT
trap 'exit 130' INT TERM

say() { printf '%4d s  %s\n' "$SECONDS" "$*"; }
require() { for binary; do command -v "$binary" >/dev/null || fail "no $binary in $PEERS/bin or PATH"; done; }

# wait_until COMMAND...: repeats it until it succeeds, for three minutes at most.
wait_until() {
  local deadline=$((SECONDS + 180))
  until "$@" >"$DIR/last" 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "$*: $(cat "$DIR/last")"
    sleep 0.5
  done
}

k() { kubectl --namespace ops "$@"; }
# holds OBJECT CONDITION: the condition is a jq filter.
holds() { k get "$1" -o json | jq -en "input | $2" >/dev/null; }
rolled_out() {
  wait_until holds statefulsets '.items != [] and all(.items[]; .status.observedGeneration == .metadata.generation
    and ([.spec.replicas, (.status | .replicas, .updatedReplicas, .readyReplicas)] | unique | length == 1))'
}

# Converts YAML documents to a JSON array.
to_json() { python3 -c 'import json, sys, yaml; json.dump([d for d in yaml.safe_load_all(sys.stdin) if d], sys.stdout)'; }

# add_binary ROOT BINARY PATH: copies BINARY to PATH below ROOT, with its shared libraries.
add_binary() {
  local library
  install -D "$2" "$1$3"
  for library in $(ldd "$2" 2>/dev/null | grep -oE '/[^ ]+ \(' | cut -d' ' -f1); do install -D "$library" "$1$library"; done
}

# make_image NAME BINARY PATH: a root directory with BINARY at PATH, and setpriv to drop privileges.
make_image() {
  local root=$DIR/images/$1
  add_binary "$root" "$2" "$3"
  add_binary "$root" "$(command -v setpriv)" /bin/setpriv
  mkdir -p "$root/proc" "$root/etc"
  cp /etc/hosts "$root/etc/hosts"
}

# container IMAGE SPEC: replaces the calling subshell with the first container of a pod spec in JSON. Every volume must be a hostPath.
# Without a command or a user in the spec, those of Keelson's image apply.
container() {
  local root=$DIR/images/$1 source target mode
  local -a command mounts privileges variables
  mapfile -t command < <(jq -r '.containers[0] | (.command // ["/keelson"]) + (.args // []) | .[]' <<<"$2")
  mapfile -t variables < <(jq -r '.containers[0].env[]? | select(.value) | "\(.name)=\(.value)"' <<<"$2")
  mapfile -t privileges < <(jq -r --argjson user "$([[ ${command[0]} = /keelson ]] && echo 10001 || echo 0)" '
    (.securityContext + .containers[0].securityContext) | "--reuid=\(.runAsUser // $user)", "--regid=\(.runAsGroup // $user)",
    "--clear-groups", if .capabilities.drop == ["ALL"] then "--bounding-set=-all" else empty end' <<<"$2")
  while read -r source target mode; do
    mkdir -p "$source" "$root$target"
    mounts+=("$source" "$root$target" "$mode")
  done < <(jq -r '.volumes as $volumes | .containers[0].volumeMounts[] | .name as $name
    | "\($volumes[] | select(.name == $name) | .hostPath.path) \(.mountPath) \(if .readOnly then "ro" else "rw" end)"' <<<"$2")
  # shellcheck disable=SC2016 # The inner shell expands them.
  exec unshare --mount bash -ec '
    root=$1; shift
    mount --bind -o ro "$root" "$root"
    mount -t proc proc "$root/proc"
    while [ "$1" != -- ]; do mount --bind -o "$3" "$1" "$2"; shift 3; done
    shift; exec "$@"' _ "$root" "${mounts[@]}" -- \
    env -i PATH=/bin "${variables[@]}" "$(command -v chroot)" "$root" /bin/setpriv "${privileges[@]}" "${command[@]}"
}

# start NAME IMAGE SPEC: runs a container in the background, with a new log in DIR/NAME.log.
start() {
  [ ! -e "$DIR/$1.log" ] || cat "$DIR/$1.log" >>"$DIR/$1.earlier.log"
  : >"$DIR/$1.log"
  container "$2" "$3" >>"$DIR/$1.log" 2>&1 &
  PIDS[$1]=$!
}

# stop SIGNAL NAME...: ends those that run, and waits for them.
stop() {
  local signal=$1 name
  shift
  for name; do [ -z "${PIDS[$name]:-}" ] || kill -s "$signal" "${PIDS[$name]}" || true; done
  for name; do
    [ -z "${PIDS[$name]:-}" ] || wait "${PIDS[$name]}" || true
    unset "PIDS[$name]"
  done
} 2>/dev/null

logged() { grep -qF -- "$2" "$DIR/$1.log"; } # NAME TEXT
