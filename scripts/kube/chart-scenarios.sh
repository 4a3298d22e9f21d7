#!/usr/bin/env bash
# Runs the commands that the chart `keelson` renders as processes, with TLS and the chart's user, through the procedures of docs/operate/helm.md:
# scaling up and down, lost volumes, recovery, backup and restore, and the upgrade from the released chart.
#
#   scripts/kube/chart-scenarios.sh
#
# The script stands in for the StatefulSet controller and the kubelet. It changes one thing in the commands: pod N listens on 127.0.0.1N
# instead of 0.0.0.0.
# env: SERVER (default target/release/keelson); RELEASED_SERVER, the binary to upgrade from (default SERVER);
# PEERS (default ~/.cache/keelson-peers) has helm and etcdctl.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/kube/containers.sh
source scripts/kube/containers.sh
require helm etcdctl jq curl openssl
RELEASE=1068678
DOMAIN=keelson-peers.ops.svc
CHART=charts/keelson IMAGE=keelson KEYS=0

for n in 0 1 2 3 4; do echo "127.0.0.1$n keelson-$n.$DOMAIN"; done >"$DIR/hosts"
mount --bind "$DIR/hosts" /etc/hosts
make_image keelson "$SERVER" /keelson
make_image released "${RELEASED_SERVER:-$SERVER}" /keelson

# One certificate serves as both Secrets. All connections come from 127.0.0.1.
TLS=$DIR/tls
mkdir "$TLS"
key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
openssl req -x509 "${key[@]}" -subj /CN=ca -keyout "$DIR/ca.key" -out "$TLS/ca.crt" 2>/dev/null
openssl req "${key[@]}" -subj /CN=keelson -keyout "$TLS/tls.key" 2>/dev/null |
  openssl x509 -req -CA "$TLS/ca.crt" -CAkey "$DIR/ca.key" -set_serial 1 -out "$TLS/tls.crt" \
    -extfile <(echo "subjectAltName=DNS:*.$DOMAIN,IP:127.0.0.1") 2>/dev/null
chmod -R a+rX "$TLS"

# render VALUES: what `helm upgrade --set VALUES` would apply. Running pods keep their commands.
render() {
  helm template keelson "$CHART" --namespace ops --set "tls.clientSecretName=tls,tls.peerSecretName=tls,$1" | to_json >"$DIR/release.json"
}
object() { jq --arg kind "$1" '.[] | select(.kind == $kind)' "$DIR/release.json"; }

# Turns the volumes of a pod spec into directories.
with_directories() {
  jq --arg dir "$DIR" '.volumes |= map({name, hostPath: {path: "\($dir)/\(.secret.secretName // .persistentVolumeClaim.claimName // "empty")"}})'
}
claim() { install -d -o 10001 -g 10001 "$DIR/$1"; }

pod_spec() { # N
  claim "data-keelson-$1"
  object StatefulSet | jq --arg n "$1" '.spec.template.spec
    | .volumes += [{name: "data", persistentVolumeClaim: {claimName: "data-keelson-\($n)"}}]
    | .containers[0].args |= map(gsub("\\$\\(POD_NAME\\)"; "keelson-\($n)") | sub("0\\.0\\.0\\.0"; "127.0.0.1\($n)"))' | with_directories
}
up() { for n; do start "$n" "$IMAGE" "$(pod_spec "$n")"; done; }
lose() { stop KILL "$@"; for n; do rm -rf "$DIR/data-keelson-$n"; done; }
probe() { curl --silent --fail --max-time 5 "http://127.0.0.1$1:2381/$2" >/dev/null; }
ready() { for n; do wait_until probe "$n" readyz; done; }
roll() { for n; do stop TERM "$n"; up "$n"; ready "$n"; done; }
ctl() { etcdctl --endpoints "https://keelson-$1.$DOMAIN:2379" --cacert "$TLS/ca.crt" --cert "$TLS/tls.crt" --key "$TLS/tls.key" "${@:2}"; }
member_id() { ctl "$1" member list | awk -F', ' -v name="keelson-$2" '$3 == name {print $1}'; } # VIA N
write() { KEYS=$((KEYS + 1)); wait_until ctl "$1" put "key/$KEYS" "value $KEYS"; }

# one_cluster N...: these pods are the voters of one cluster, there are no other members, and each has every key.
one_cluster() {
  local n members want
  ready "$@"
  write "$1"
  members=$(ctl "$1" member list)
  want=$(for n; do echo "keelson-$n false"; done)
  [ "$(awk -F', ' '{print $3, $6}' <<<"$members" | sort)" = "$want" ] || fail "members: $members"
  for n; do
    [ "$(ctl "$n" member list)" = "$members" ] || fail "pod $n has other members"
    [ "$(ctl "$n" get --prefix key/ --print-value-only | sort -k2n)" = "$(seq -f 'value %g' "$KEYS")" ] || fail "pod $n lacks keys"
  done
}

# waiting REASON N...: these pods are alive, not ready, and have no identity.
waiting() {
  local n
  for n in "${@:2}"; do
    wait_until logged "$n" "$1"
    probe "$n" livez || fail "pod $n would be restarted by its liveness probe"
    if probe "$n" readyz || [ -e "$DIR/data-keelson-$n/data/IDENTITY" ]; then fail "pod $n is in a cluster"; fi
  done
}

# Removes members in the way of docs/operate/helm.md.
remove() { for n; do wait_until ctl 0 member remove "$(member_id 0 "$n")"; done; }

backup_job() {
  claim keelson-backup
  (container keelson "$(object CronJob | jq .spec.jobTemplate.spec.template.spec | with_directories)")
}

say "a new release founds a cluster only once all its pods run"
render replicas=3
up 0 1
waiting "keelson-2 may have data" 0 1
up 2
one_cluster 0 1 2

say "a lost volume, of the founder and of another pod"
for lost in 0 2; do
  before=$(member_id 1 "$lost")
  lose "$lost"
  write 1
  up "$lost"
  one_cluster 0 1 2
  [ "$(member_id 1 "$lost")" != "$before" ] || fail "pod $lost came back under its old id"
done

say "3 to 5 replicas"
render replicas=5
up 3 4
one_cluster 0 1 2 3 4
roll 2 1 0

say "two of five volumes lost"
lose 0 3
up 0 3
one_cluster 0 1 2 3 4

say "5 to 3 replicas"
remove 4 3
render replicas=3
lose 4 3
roll 2 1 0
one_cluster 0 1 2

say "two of three volumes lost, while the third pod is down"
write 2
stop KILL 0 1 2
lose 0 1
up 0 1
waiting "keelson-2 may have data" 0 1
up 2
waiting "the cluster has no quorum" 0 1

say "recovery from the survivor"
render replicas=3,recoverFrom=keelson-2
roll 2
one_cluster 0 1 2
render replicas=3
roll 2 1 0
one_cluster 0 1 2

say "3 to 1 replicas"
remove 2 1
render replicas=1
lose 2 1
roll 0
one_cluster 0

say "1 to 3 replicas, while pod 0 is down"
stop KILL 0
render replicas=3,backup.enabled=true,backup.keep=1
up 1 2
waiting "keelson-0 may have data" 1 2
up 0
one_cluster 0 1 2

say "the CronJob's command, also while pod 0 is down"
backup_job
stop TERM 0
write 1
backup_job

say "all volumes lost: restore to one replica, then 1 to 3 replicas"
lose 0 1 2
render replicas=1
(container keelson "$(pod_spec 0 | jq --arg backups "$DIR/keelson-backup" '
  .volumes += [{name: "backups", hostPath: {path: $backups}}] | .containers[0].volumeMounts += [{name: "backups", mountPath: "/backups"}]
  | .containers[0].args = ["restore", "--from=/backups/main", "--data-dir=/var/lib/keelson/data",
    "--bump-revision=1000000000", "--mark-compacted"]')")
up 0
one_cluster 0
render replicas=3
up 1 2
one_cluster 0 1 2

say "upgrade from the chart of $RELEASE, then a lost volume"
lose 0 1 2
git archive "$RELEASE" charts/keelson | tar -x -C "$DIR"
immutable() { object StatefulSet | jq -S '[.metadata.name, (.spec | del(.replicas, .template))]'; }
CHART=$DIR/charts/keelson IMAGE=released KEYS=0
render replicas=3
before=$(immutable)
up 0 1 2
one_cluster 0 1 2
# As with --reuse-values: the new templates get none of their new defaults.
cp -r charts/keelson/{templates,values.schema.json} "$CHART"
IMAGE=keelson
render replicas=3
[ "$(immutable)" = "$before" ] || fail "an immutable field of the StatefulSet has changed"
CHART=charts/keelson
render replicas=3,commonLabels.a=b,podLabels.c=d
[ "$(immutable)" = "$before" ] || fail "labels change an immutable field of the StatefulSet"
roll 2 1 0
lose 0
up 0
one_cluster 0 1 2
say "all scenarios passed"
