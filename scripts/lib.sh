# shellcheck shell=bash
# What the scripts share. Source it before changing the directory; it starts nothing and creates nothing.
#
# Sets ROOT, the repository, and PEERS, whose bin/ has etcd and the other programs that scripts/peers/ builds.

# Only once.
! declare -F start_member >/dev/null || return 0
SCRIPT_PATH=$(realpath -m "$0")
ROOT=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
export PEERS=${PEERS:-$HOME/.cache/keelson-peers}

# usage: prints the comment at the top of the script, and exits with 2.
usage() {
  sed -n '1d; /^#/!q; s/^# \{0,1\}//p' "$SCRIPT_PATH"
  exit 2
}

# reject MESSAGE...: the script cannot run with these arguments, or on this machine.
reject() {
  echo "$*" >&2
  exit 2
}

fail() { echo "FAILED: $*" >&2; exit 1; }

# need_number NAME VALUE
need_number() { [[ $2 =~ ^[1-9][0-9]{0,5}$ ]] || reject "$1 must be a number from 1 to 999999"; }

# parse_options 'RULE...' ARGUMENT...: sets the script's variables. An argument without a rule prints the usage. The rules:
#   --keys=KEYS           KEYS gets the option's value
#   --keys=#KEYS          the same, checked by need_number
#   --clear:SCHEME=http   the option has no value, and makes this assignment
#   --+FLAGS              the arguments after -- are appended to the array FLAGS
#   go|java@CLIENTS       an argument that matches the pattern is appended to the array CLIENTS
parse_options() {
  local -a rules
  local rule pattern
  read -ra rules <<<"$1"
  shift
  while [ $# -gt 0 ]; do
    for rule in "${rules[@]}" ''; do
      pattern=${rule%%[=:+@]*}
      [[ $1 != @($pattern) ]] || break
    done
    case ${rule#"$pattern"} in
    =#*) need_number "$1" "${2:-}"; printf -v "${rule#*=#}" %s "$2"; shift 2 ;;
    =*) [ $# -gt 1 ] || usage; printf -v "${rule#*=}" %s "$2"; shift 2 ;;
    :*) declare -g "${rule#*:}"; shift ;;
    +*) local -n remaining=${rule#*+}; remaining+=("${@:2}"); break ;;
    @*) local -n matching=${rule#*@}; matching+=("$1"); shift ;;
    *) usage ;;
    esac
  done
}

# need HOW PROGRAM...: each program, a path or a name in PATH, must exist. HOW says how to get it.
need() {
  local program
  for program in "${@:2}"; do
    [ -x "$(type -P "$program")" ] || reject "$program not found: $1"
  done
}

step() { printf '== %s\n' "$*" >&2; "$@"; }
now_ms() { date +%s%3N; }
# has_lines FILE COUNT: at least so many.
has_lines() { [ "$(wc -l <"$1")" -ge "$2" ]; }
# Below the ports that Linux gives to outgoing connections.
random_port() { echo $((20000 + RANDOM % 10000)); }
workspace_version() { sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$ROOT/Cargo.toml"; }
# This machine's architecture, as the names of the release files have it.
release_architecture() { uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/'; }
# The directory of the static binaries that scripts/release.sh builds for this machine.
static_directory() { echo "${STATIC:-${CARGO_TARGET_DIR:-$ROOT/target}/$(uname -m)-unknown-linux-gnu/dist}"; }

# build_release COMMIT: builds the server of that commit without optimization, and prints its path.
build_release() {
  local checkout=${CARGO_TARGET_DIR:-$ROOT/target}/release-$1
  git -C "$ROOT" cat-file -e "$1^{commit}" || reject "commit $1 is not in this clone; fetch it, or set OLD"
  mkdir -p "$checkout" && git -C "$ROOT" archive "$1" | tar -x -C "$checkout" &&
    step cargo build --locked --manifest-path "$checkout/Cargo.toml" --target-dir "$checkout/target" --bin keelson &&
    echo "$checkout/target/debug/keelson"
}

# print_kubeconfig URL CA_FILE TOKEN [NAMESPACE]
print_kubeconfig() {
  cat <<END
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "$1", certificate-authority: "$2"}}]
users: [{name: u, user: {token: "$3"}}]
contexts: [{name: x, context: {cluster: c, user: u${4:+, namespace: $4}}}]
current-context: x
END
}

# Processes

# await PID COMMAND...: waits until the command succeeds. Fails once the process has ended, and ends the script after two minutes.
await() {
  local pid=$1 deadline=$((SECONDS + 120))
  shift
  until "$@" >/dev/null 2>&1; do
    kill -0 "$pid" 2>/dev/null || { "$@" >/dev/null 2>&1; return; }
    [ $SECONDS -lt $deadline ] || { echo "timed out: $*" >&2; exit 1; }
    sleep 0.05
  done
}

# stop_processes SIGNAL PID...: signals children of the script and waits for them. A PID may be empty, or have ended.
stop_processes() {
  local pid
  for pid in "${@:2}"; do
    [ -z "$pid" ] || { kill "-$1" "$pid" || true; wait "$pid" || true; } 2>/dev/null
  done
}

# cpu_ms PID: the processor time that it has used.
cpu_ms() { awk -v hz="$(getconf CLK_TCK)" '{printf "%d\n", ($14 + $15) * 1000 / hz}' "/proc/$1/stat"; }
# memory_mib PID VmRSS|VmHWM
memory_mib() { awk -v field="$2:" '$1 == field {print int($2 / 1024)}' "/proc/$1/status"; }

# Checks that do not end the script. They are collected in $DIR/findings.

say() { echo "$(date +%H:%M:%S) $*"; }
finding() { echo "$*" >>"$DIR/findings"; }
# wait_for WHAT SECONDS WANTED COMMAND...: until the command prints WANTED.
wait_for() {
  local what=$1 seconds=$2 wanted=$3 got='' start=$SECONDS
  shift 3
  while [ $((SECONDS - start)) -lt "$seconds" ]; do
    got=$("$@" 2>/dev/null) || got="no answer"
    if [ "$got" = "$wanted" ]; then say "$what: $got after $((SECONDS - start)) s"; return; fi
    sleep 1
  done
  finding "$what: $got instead of $wanted after $seconds s"
  say "$what: $got instead of $wanted"
}
# Prints what was found, and ends the script with 1 if that is anything.
tell_findings() {
  if [ -s "$DIR/findings" ]; then
    echo "FINDINGS"
    cat "$DIR/findings"
    exit 1
  fi
  echo "no finding"
}
abort() { finding "$*"; tell_findings; }
remove_unless_kept() { if [ -n "${KEEP:-}" ] || [ -s "$DIR/findings" ]; then echo "kept: $DIR" >&2; else rm -rf "$DIR"; fi; }

# Members, of Keelson or of etcd

# listen_flags CLIENT_URLS PEER_URL: sets the array MEMBER_FLAGS. The first client URL is advertised.
listen_flags() { MEMBER_FLAGS=(--listen-client-urls "$1" --advertise-client-urls "${1%%,*}" --listen-peer-urls "$2"); }

# launch_server COMMAND...: starts it with MEMBER_FLAGS, sets MEMBER_PID, and does not wait. It logs to MEMBER_LOG if that is set.
launch_server() {
  if [ -n "${MEMBER_LOG:-}" ]; then "$@" "${MEMBER_FLAGS[@]}" >>"$MEMBER_LOG" 2>&1 & else "$@" "${MEMBER_FLAGS[@]}" & fi
  MEMBER_PID=$!
}

# A cluster of one: clients at PORT, peers at PORT + 1

# member_flags PORT: sets the array MEMBER_FLAGS, and IDENTITY to those of them that a tool needs to write the member's directory.
member_flags() {
  local peer=http://127.0.0.1:$(($1 + 1))
  listen_flags "http://127.0.0.1:$1" "$peer"
  IDENTITY=(--initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer")
  MEMBER_FLAGS+=("${IDENTITY[@]}")
}

# start_member PORT PROGRAM FLAG...: launches it, and waits until it serves.
start_member() {
  member_flags "$1"
  launch_server "${@:2}"
  await "$MEMBER_PID" curl -fsm5 "http://127.0.0.1:$1/readyz" && return
  echo "$2 did not start" >&2
  [ -z "${MEMBER_LOG:-}" ] || tail -n 20 "$MEMBER_LOG" >&2
  return 1
}

# etcdctl_at PORT ARGUMENT...
etcdctl_at() { "$PEERS/bin/etcdctl" --endpoints "http://127.0.0.1:$1" "${@:2}"; }
# status_field PORT NAME: a number from `endpoint status`.
status_field() { etcdctl_at "$1" endpoint status -w json | grep -o "\"$2\":[0-9]*" | sed -n '1s/.*://p'; }

# latencies: p50 and p99 of the report of `keelson-load --json` on stdin.
latencies() {
  sed 's/.*"p50":\([0-9]*\).*"p99":\([0-9]*\).*/\1 \2/' | awk '{printf "p50 %.1f ms, p99 %.1f ms\n", $1 / 1000, $2 / 1000}'
}

# Numbered members, laid out as scripts/cluster.sh describes. These read SERVER, DIR, PORT, SCHEME (default http), and APART, which
# stands for its --apart.

# member_url N OFFSET: of a port above the member's client port.
member_url() {
  local host=${APART:+10.77.0.$1}
  echo "${SCHEME:-http}://${host:-127.0.0.1}:$((PORT + 10 * ($1 - 1) + $2))"
}
client_url() { member_url "$1" 0; }
peer_url() { member_url "$1" 1; }
client_urls() { echo "$(client_url 1),$(client_url 2),$(client_url 3)"; }
# metric_sum NAME LABELS MEMBER...: the sum of the series whose labels contain LABELS.
metric_sum() {
  local n
  for n in "${@:3}"; do curl -fsSm 30 "$(client_url "$n")/metrics"; done |
    awk -v name="$1" -v labels="$2" '$1 ~ "^" name "({|$)" && (labels == "" || index($0, labels)) {sum += $NF} END {printf "%.0f\n", sum}'
}
# gateway MEMBER PATH JSON: a request to /v3/PATH; prints the response.
gateway() { curl -sSm 60 --fail-with-body "$(client_url "$1")/v3/$2" -d "$3"; }
pid_of() { cat "$DIR/m$1.pid"; }

# initial_cluster MEMBER...: the value of --initial-cluster.
initial_cluster() {
  local n
  for n; do echo "m$n=$(peer_url "$n")"; done | paste -sd,
}
# identify N MEMBER...: sets the array IDENTITY, for member N in a cluster of these.
identify() { IDENTITY=(--name "m$1" --initial-advertise-peer-urls "$(peer_url "$1")" --initial-cluster "$(initial_cluster "${@:2}")"); }

# launch_member N FLAG...: launches SERVER with the member's URLs, directory, log and certificates. The flags say who it is, and may
# override those.
launch_member() {
  local within=()
  [ -z "${APART:-}" ] || within=(nsenter "--net=/proc/$(cat "$DIR/m$1.net")/ns/net")
  listen_flags "$(client_url "$1")" "$(peer_url "$1")"
  [ "${SCHEME:-http}" = http ] ||
    MEMBER_FLAGS+=(--{,peer-}{cert-file="$DIR/tls/member.crt",key-file="$DIR/tls/member.key",trusted-ca-file="$DIR/tls/ca.crt",client-cert-auth})
  MEMBER_FLAGS+=(--data-dir "$DIR/m$1" "${@:2}")
  MEMBER_LOG=$DIR/m$1.log launch_server "${within[@]}" "$SERVER"
  echo "$MEMBER_PID" >"$DIR/m$1.pid"
}

# A cluster that scripts/cluster.sh runs. These also read the arrays CLUSTER_OPTIONS, for cluster.sh, and FLAGS, for every member.

cluster_command() { CLUSTER_COMMAND=("$ROOT/scripts/cluster.sh" "${CLUSTER_OPTIONS[@]}" --dir "$DIR" --port "$PORT" --bin "$SERVER"); }

# start_cluster [MEMBERS, default 3]: sets CLUSTER_PID, and waits until so many members serve.
# shellcheck disable=SC2120 # The argument is optional.
start_cluster() {
  local n
  cluster_command
  "${CLUSTER_COMMAND[@]}" -- "${FLAGS[@]}" >"$DIR/cluster.log" 2>&1 &
  CLUSTER_PID=$!
  for n in $(seq "${1:-3}"); do
    await "$CLUSTER_PID" grep -q 'ready to serve client requests' "$DIR/m$n.log" || { cat "$DIR/cluster.log" >&2; return 1; }
  done
}

# stop_cluster: also stops members that were restarted or are suspended.
stop_cluster() {
  local n
  for n in 1 2 3; do
    { kill -CONT "$(pid_of $n)" && kill_member $n TERM; } 2>/dev/null || true
  done
  stop_processes TERM "${CLUSTER_PID:-}"
  CLUSTER_PID=
}

# restart_member N [FLAG...]
restart_member() {
  cluster_command
  "${CLUSTER_COMMAND[@]}" --start "$1" -- "${FLAGS[@]}" "${@:2}"
}

# is_alive PID: unlike `kill -0`, fails for a zombie. A restarted member is not this shell's child, so init reaps it, possibly late.
is_alive() { grep -qs '^State:[[:space:]]*[^Z[:space:]]' "/proc/$1"/task/*/status; }

# kill_member N [SIGNAL, default KILL]: returns once its directory and ports are free.
kill_member() {
  local pid
  pid=$(pid_of "$1")
  kill "-${2:-KILL}" "$pid"
  while is_alive "$pid"; do sleep 0.05; done
}

# leader_number [SECONDS, default 5]: the member that leads; nothing if none does. Fails if a member does not respond in that time.
leader_number() {
  "$PEERS/bin/etcdctl" --endpoints "$(client_urls)" --command-timeout "${1:-5}s" endpoint status 2>/dev/null |
    awk -F', ' -v port="$PORT" '$9 == "true" {split($1, url, ":"); print (url[3] - port) / 10 + 1}' | tail -1
}
