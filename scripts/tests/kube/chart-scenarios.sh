#!/usr/bin/env bash
# Runs the commands of docs/operate/helm.md as written, on real kubelets, and checks the members and their keys after each procedure.
#
#   scripts/tests/kube/chart-scenarios.sh [trial | upgrade | scaling | failures | restore | sets]...      default: all
#
# nodes.sh describes the cluster and what it needs.
# env: SERVER (default target/release/keelson). OLD is the server of RELEASE (default c561b789), and is built from git if unset.
#      PEERS (default ~/.cache/keelson-peers) has Kubernetes, helm and etcdctl.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
SCENARIOS=(trial upgrade scaling failures restore sets)
for scenario; do [[ " ${SCENARIOS[*]} " == *" $scenario "* ]] || usage; done
RELEASE=${RELEASE:-c561b789}
SERVER=$(realpath -m "${SERVER:-${CARGO_TARGET_DIR:-target}/release/keelson}")
need "build it, or set SERVER" "$SERVER"
OLD=${OLD:-$(build_release "$RELEASE")}
OLD=$(realpath -e "$OLD")
export SERVER OLD
source scripts/tests/kube/nodes.sh
require helm etcdctl curl
MANUAL=$ROOT/docs/operate/helm.md DOMAIN=keelson-peers.ops.svc KEYS=0

scenario_trial() {
  say "a trial on one node cannot start, and is corrected"
  k cordon --selector kubernetes.io/hostname!=node1 >/dev/null
  local -x ETCDCTL_ENDPOINTS=http://keelson.ops.svc:2379 ETCDCTL_CACERT='' ETCDCTL_CERT='' ETCDCTL_KEY=''
  times_out manual Install 2 's/--set tls.*/--set allowInsecure=true --timeout 5s/'
  wait_until holds pods '[.items[].status.phase] | sort == ["Pending", "Pending", "Running"]'
  rejected "delete pod keelson-0 keelson-1 keelson-2" upgrade spread=ScheduleAnyway
  manual "Correct a first install" 1
  one_cluster 0 1 2

  say "storage changes in the way that the error names, though the members share a node"
  upgrade storage.size=10240Mi --dry-run=server
  rejected "delete statefulset keelson --cascade=orphan" upgrade storage.size=20Gi
  k delete statefulset keelson --cascade=orphan >/dev/null
  upgrade storage.size=20Gi,spread=DoNotSchedule --wait

  say "peer TLS is rejected, and client TLS is rolled out"
  rejected "peer TLS cannot" upgrade tls.clientSecretName=keelson-client,tls.peerSecretName=keelson-peer
  upgrade tls.clientSecretName=keelson-client --wait
  use_tls
  one_cluster 0 1 2

  say "a restore adds peer TLS"
  manual "Schedule backups" 1
  wait_until is_followed
  manual Restore 1
  manual Restore 3
  manual Restore 4 's/replicas=1/&,tls.peerSecretName=keelson-peer,spread=ScheduleAnyway,storage.size=10Gi/'
  one_cluster 0 1 2
  [ "$(etcdctl member list | grep -c 'https://[^,]*:2380')" = 3 ] || fail "a peer URL lacks TLS"
}

scenario_upgrade() {
  local secret
  say "upgrade from the chart and image of $RELEASE"
  boot 2 3
  (cd released && manual Install 2)
  one_cluster 0 1 2
  manual Upgrade 1
  one_cluster 0 1 2
  holds pods "all(.items[]; .spec.containers[0].image | endswith(\":$(workspace_version)\"))" || fail "an old image runs"
  rejected "peer TLS cannot" upgrade tls.peerSecretName=,allowInsecure=true

  say "the peer CA changes in the way that the error names"
  { new_ca next-ca; issue next-ca next "DNS:*.$DOMAIN,DNS:*.$DOMAIN.cluster.local"; } >/dev/null 2>&1
  k create secret generic keelson-other-ca --from-file=tls.crt=peer.crt,tls.key=peer.key,ca.crt=next-ca.crt >/dev/null
  rejected "trust different CAs" upgrade tls.peerSecretName=keelson-other-ca
  k create secret generic keelson-next --from-file=tls.crt=next.crt,tls.key=next.key,ca.crt=next-ca.crt >/dev/null
  for secret in keelson-next keelson-peer; do
    rejected "trust different CAs" upgrade tls.peerSecretName=keelson-next
    k patch secret "$secret" -p "$(jq -Rs '{stringData: {"ca.crt": .}}' peer-ca.crt next-ca.crt)" >/dev/null
  done
  upgrade tls.peerSecretName=keelson-next --wait
  one_cluster 0 1 2

  say "upgrade while a member is down"
  down 0
  rejected "would lose the quorum" upgrade resources.requests.memory=2Gi
  manual "Upgrade while a member is down" 1 '/^# Once/,+1d'
  up
  ready_pods 3
  manual "Upgrade while a member is down" 1 '1,/^# Once/d'
  one_cluster 0 1 2
}

scenario_scaling() {
  install_release
  say "3 to 5 replicas times out for lack of a node, and the rollback keeps the voter that has joined"
  boot 4 5
  k cordon "$(k get nodes -o name | grep -vE "$(node_of 0)|$(node_of 1)|$(node_of 2)" | tail -1)" >/dev/null
  times_out upgrade replicas=5 --wait --timeout 5s
  ready_pods 4
  rejected "would delete ready voters" helm rollback keelson --namespace ops
  up
  manual "Scale up" 1
  one_cluster 0 1 2 3 4
  rejected "would delete ready voters" k patch statefulset keelson -p '{"spec": {"replicas": 3}}'
  rejected "peer TLS cannot" k replace -f <(k get statefulset keelson -o json | sed 's/listen-peer-urls=https/listen-peer-urls=http/')

  say "two of five members are down, and then lose their volumes"
  down 0 3
  rejected "may be voters: keelson-3, keelson-4" upgrade replicas=3
  lose 0 3
  up
  one_cluster 0 1 2 3 4

  say "5 to 3 to 1 replicas"
  ready_for 5
  manual "Scale down" 1
  one_cluster 0 1 2
  ready_for 5
  manual "Scale down" 1 's/=3/=1/; s/keelson-4/keelson-2/; s/keelson-3/keelson-1/'
  one_cluster 0

  say "1 to 3 replicas times out while pod 0 is down, and the next upgrade keeps the voters"
  down 0
  k uncordon --selector "kubernetes.io/hostname!=$(node_of 0)" >/dev/null
  times_out upgrade replicas=3 --wait --timeout 5s
  waiting "keelson-0 may have data" 1 2
  up
  one_cluster 0 1 2
  rejected "add --set replicas=3" upgrade networkPolicy.enabled=true
  upgrade networkPolicy.enabled=true,replicas=3 --wait
  one_cluster 0 1 2
}

scenario_failures() {
  local before node revision
  install_release
  say "a lost volume"
  before=$(member_id 1)
  manual "Replace a lost volume" 1
  wait_until is_replaced 1 "$before"
  one_cluster 0 1 2

  say "a dead node"
  boot 4
  before=$(member_id 1) node=$(node_of 1)
  power_off "${node#node}"
  wait_until holds "node/$node" '.spec.taints != null'
  manual "Replace a lost volume" 1
  manual "Replace a lost volume" 2
  wait_until is_replaced 1 "$before"
  one_cluster 0 1 2
  boot "${node#node}"

  say "two of three volumes lost, while the third pod is down"
  before=$(header ClusterID) revision=$(header Revision)
  down 0 1 2
  lose 0 1
  k uncordon --selector "kubernetes.io/hostname!=$(node_of 2)" >/dev/null
  waiting "keelson-2 may have data" 0 1
  up
  waiting "the cluster has no quorum" 0 1
  manual "Recover from quorum loss" 1
  one_cluster 0 1 2
  has_new_history "$before" "$revision"
  before=$(header ClusterID)
  manual "Recover from quorum loss" 2
  one_cluster 0 1 2
  [ "$(header ClusterID)" = "$before" ] || fail "a restart recovered the cluster again"
}

scenario_restore() {
  local recipient
  recipient=age1$(printf 'q%.0s' {1..58})
  install_release
  say "backups, also while pod 0 is down"
  # The backups' volume must be on another node than pod 0.
  k cordon "$(node_of 0)" >/dev/null
  manual "Schedule backups" 1
  wait_until is_followed
  rejected "cannot share a location" upgrade "backup.encryption.recipients[0]=$recipient"
  upgrade "backup.encryption.recipients[0]=$recipient,backup.volume.existingClaim=other" --dry-run=server
  rejected "cannot change its class" upgrade backup.volume.className=other
  k delete pod keelson-0 --timeout=180s >/dev/null
  write
  wait_until is_followed
  up
  ready_pods 3

  say "a schedule replaces the follower"
  upgrade backup.schedule=@daily
  wait_until holds pods '[.items[] | select(.metadata.labels["app.kubernetes.io/name"] == "keelson-backup")] == []'
  write
  k create job first --from=cronjob/keelson-backup >/dev/null
  wait_until holds job/first '.status.succeeded == 1'
  upgrade backup.schedule=

  say "restore"
  manual Restore 1
  rejected "violates PodSecurity" k create --dry-run=server -f <(grep -v securityContext restore.yaml)
  manual Restore 3
  manual Restore 4
  one_cluster 0 1 2
}

scenario_sets() {
  local before revision n survivor lost=()
  say "two sets"
  boot 2 3
  manual Install 2 's/--wait/& --set sets=2/'
  two_sets
  holds pods '.items | group_by(.metadata.generateName) | map(map(.spec.nodeName) | unique | length) == [3, 3]' || fail "members share a node"
  "$SERVER" ranges move key/1 --to 2 --wait >/dev/null
  rejected "would delete the StatefulSet keelson-set1" upgrade sets=1
  rejected "replicas cannot change" upgrade replicas=5

  say "a member that is down blocks upgrades, and evictions in its own set"
  down set1-0
  wait_until holds pdb/keelson-set1 '.status.disruptionsAllowed == 0'
  rejected "disruption budget" may_evict set1-1
  wait_until may_evict 1
  rejected "restarting keelson-set1-2 would lose the quorum" upgrade podLabels.a=b

  say "each set loses a volume"
  lose 1 set1-0
  up
  two_sets

  say "2 sets to 1 to 2"
  "$SERVER" sets drain 1 --wait >/dev/null
  etcdctl compact "$(etcdctl put other value -w json | jq .header.revision)" >/dev/null
  wait_until via 0 "$SERVER" sets remove 1
  manual "Replica sets" 2
  one_cluster 0 1 2
  # The recovery below needs a volume of each set on one node.
  k cordon --selector "kubernetes.io/hostname notin ($(node_of 0),$(node_of 1),$(node_of 2))" >/dev/null
  manual "Replica sets" 1
  two_sets

  say "a set loses two of its three volumes"
  "$SERVER" ranges move key/1 --to "$("$SERVER" sets --json | jq -s 'last.groups[0]')" --wait >/dev/null
  write
  for n in set1-{0..2}; do
    if [ "$(node_of "$n")" = "$(node_of 0)" ]; then survivor=$n; else lost+=("$n"); fi
  done
  wait_until has_keys 0
  wait_until has_keys "$survivor"
  before=$(header ClusterID) revision=$(header Revision)
  lose "${lost[@]}"
  up
  manual "Recover with several sets" 1
  block "Recover with several sets" 2 | sed "s/set1-2/$survivor/" >recover.yaml
  manual "Recover with several sets" 3
  manual "Recover with several sets" 4
  two_sets
  has_new_history "$before" "$revision"
}

# The manual

# block HEADING N: prints the Nth code block under that heading.
block() {
  awk -v heading="$1" -v wanted="$2" '
    /^ *```/ { inside = !inside; count += inside; indent = index($0, "`"); next }
    !inside && sub(/^#+ /, "") { section = $0; count = 0 }
    inside && section == heading && count == wanted { print substr($0, indent); found = 1 }
    END { exit !found }' "$MANUAL" || fail "$MANUAL has no block $2 under $1"
}

# manual HEADING N [SED_SCRIPT]: runs that block.
manual() {
  local commands
  commands=$(block "$1" "$2" | sed "${3:-}")
  timeout 600 bash -euxo pipefail -c "$commands" >"$DIR/last" 2>&1 || fail "$1: $(cat "$DIR/last"; k get pods -o wide)"
  echo "$1 $2" >>"$DIR/blocks"
}

# Steps. N is the part of a pod's name after `keelson-`.

use_tls() { export ETCDCTL_ENDPOINTS=https://keelson.ops.svc:2379 ETCDCTL_CACERT=client-ca.crt ETCDCTL_CERT=client.crt ETCDCTL_KEY=client.key; }
upgrade() { helm upgrade keelson charts/keelson --namespace ops --reset-then-reuse-values --set "$@" >/dev/null; } # VALUES FLAG...

# Turns the admission policy on, which must reject no procedure.
install_release() {
  say "install"
  boot 2 3
  manual Install 2
  upgrade admissionPolicy=true
  one_cluster 0 1 2
}

# down N...: deletes these pods. No pod is scheduled until `up`.
down() { k cordon --selector kubernetes.io/hostname >/dev/null; k delete pod "${@/#/keelson-}" --timeout=180s >/dev/null; }
up() { k uncordon --selector kubernetes.io/hostname >/dev/null; }
# lose N...: the same, and deletes their volumes.
lose() {
  down "$@"
  k delete pvc "${@/#/data-keelson-}" --timeout=180s >/dev/null
}

via() { ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS%%:*}://keelson-$1.$DOMAIN:2379 "${@:2}"; } # N COMMAND...
write() { KEYS=$((KEYS + 1)); wait_until etcdctl put "key/$KEYS" "value $KEYS"; }
header() { via 0 etcdctl get none -w fields | sed -n "s/^\"$1\" : //p"; } # FIELD
member_id() { etcdctl member list | awk -F', ' -v name="keelson-$1" '$3 == name {print $1}'; }
node_of() { k get pvc "data-keelson-$1" -o 'jsonpath={.spec.volumeName}' | cut -d- -f1; }

# Checks

# is_followed: the follower's location has the cluster's revision.
is_followed() {
  local address
  address=$(k get pods --selector app.kubernetes.io/name=keelson-backup -o 'jsonpath={.items[0].status.podIP}')
  [ "$(curl -fsm5 "http://$address:2383/metrics" | sed -n 's/^keelson_backup_revision //p')" = "$(etcdctl get none -w json | jq .header.revision)" ]
}

rejected() { # PATTERN COMMAND...
  local output
  if output=$("${@:2}" 2>&1); then fail "${*:2} was accepted"; fi
  [[ $output =~ $1 ]] || fail "${*:2}: $output"
}
times_out() { rejected "deadline exceeded|timed out" "$@"; }
is_replaced() { local id; id=$(member_id "$1") && [[ -n $id && $id != "$2" ]]; } # N OLD_ID
has_keys() { diff <(via "$1" etcdctl get --prefix key/ --print-value-only | sort -k2n) <(seq -f 'value %g' "$KEYS"); }
has_voters() { diff <(via "$1" etcdctl member list | awk -F', ' '{print $3, $6}' | sort) <(printf 'keelson-%s false\n' "${@:2}"); } # VIA N...
has_logged() { grep -rF "$2" "$DIR"/node?/var/log/pods/*"_$(k get pod "keelson-$1" -o 'jsonpath={.metadata.uid}')"; } # N TEXT
probe() { curl --silent --fail --max-time 5 "http://keelson-$1.$DOMAIN:2381/$2" >/dev/null; }
ready_pods() { wait_until holds statefulset/keelson ".status.readyReplicas == $1"; }
# ready_for SECONDS: all pods have been ready for that long. Kubernetes rounds the times down to seconds.
ready_for() {
  wait_until holds pods "all(.items[].status.conditions[] | select(.type == \"Ready\");
    .status == \"True\" and now - (.lastTransitionTime | fromdate) > $1 + 1)"
}
may_evict() {
  jq -n --arg name "keelson-$1" '{apiVersion: "policy/v1", kind: "Eviction", metadata: {$name}}' |
    k create --raw "/api/v1/namespaces/ops/pods/keelson-$1/eviction?dryRun=All" -f -
}

# has_new_history CLUSTER_ID REVISION: those of the cluster before its recovery.
has_new_history() {
  [ "$(header ClusterID)" != "$1" ] || fail "the cluster has its old ID"
  # The revision follows the clock, at 100,000 a second since 2025, and the recovery is less than an hour old.
  (($(header Revision) > $2 + 100000 && $(header Revision) > 100000 * ($(date +%s) - 1735689600 - 3600))) || fail "the revision was not bumped"
  rejected compacted via 0 timeout 60 etcdctl watch --prefix key/ --rev $(($2 + 1))
}

# waiting REASON N...: these pods are live, but in no cluster.
waiting() {
  local n
  for n in "${@:2}"; do
    wait_until has_logged "$n" "$1"
    wait_until probe "$n" livez
    if probe "$n" readyz; then fail "pod $n is in a cluster"; fi
  done
}

# one_cluster N...: these pods are the voters of one cluster, there are no other members, and each has every key.
one_cluster() {
  local n
  rolled_out
  write
  for n; do
    wait_until has_voters "$n" "$@"
    wait_until has_keys "$n"
  done
}

are_sets_active() {
  "$SERVER" sets --json | jq -es 'map([.state, (.members | map(.name) | sort)])
    == [("keelson", "keelson-set1") as $name | ["active", ["\($name)-\(range(3))"]]]'
}
two_sets() { rolled_out; wait_until are_sets_active; write; wait_until has_keys set1-0; }

ln -s "$ROOT/charts" charts
git -C "$ROOT" archive --prefix=released/ "$RELEASE" charts/keelson | tar -x
add_image keelson "$(workspace_version)" "$SERVER"
add_image keelson "$(sed -n 's/^appVersion: //p' released/charts/keelson/Chart.yaml)" "$OLD"
boot 1
eval "$(MANUAL=$ROOT/docs/operate/security.md block "Create certificates" 1 | sed -n '/() {/,/^}/p')"
export -f new_ca issue
manual Install 1
block Restore 2 >restore.yaml
use_tls
for scenario in "${@:-${SCENARIOS[@]}}"; do
  KEYS=0
  "scenario_$scenario"
  helm uninstall keelson --namespace ops --wait >/dev/null
  k delete jobs,pvc --all --timeout=180s >/dev/null
  up
done
[[ $# != 0 || $(sort -u blocks | wc -l) = "$(grep -c '```sh' "$MANUAL")" ]] || fail "the manual has commands that no scenario runs"
say "all scenarios passed"
