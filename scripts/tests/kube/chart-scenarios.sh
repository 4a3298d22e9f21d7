#!/usr/bin/env bash
# Takes the chart `keelson` through the procedures of docs/operate/helm.md: scaling up and down, lost volumes, recovery, backup and restore,
# and the upgrade from a chart without --auto-join.
#
#   scripts/tests/kube/chart-scenarios.sh
#
# chart-cluster.sh describes the cluster and the environment variables.
set -euo pipefail
cd -P "$(dirname "$0")/../../.."
# shellcheck source=scripts/tests/kube/chart-cluster.sh
source scripts/tests/kube/chart-cluster.sh
RELEASE=1068678

probe() { curl --silent --fail --max-time 5 "http://127.0.0.1$1:2381/$2" >/dev/null; }

# waiting REASON N...: these pods are alive, not ready, and have no identity.
waiting() {
  local n volume
  for n in "${@:2}"; do
    wait_until probe "$n" livez
    wait_until logged "keelson-$n" "$1"
    probe "$n" livez || fail "pod $n would be restarted by its liveness probe"
    volume=$(k get pvc "data-keelson-$n" -o 'jsonpath={.spec.volumeName}')
    if probe "$n" readyz || [ -e "$DIR/volumes/$volume/data/IDENTITY" ]; then fail "pod $n is in a cluster"; fi
  done
}

# scale_down REPLICAS N...: removes these members in the way of docs/operate/helm.md.
scale_down() {
  local n
  for n in "${@:2}"; do wait_until ctl 0 member remove "$(member_id 0 "$n")"; done
  not_ready "${@:2}"
  upgrade "replicas=$1"
  for n in "${@:2}"; do k delete pvc "data-keelson-$n" --timeout=180s >/dev/null; done
}

backup_job() { # NAME
  k create job "$1" --from=cronjob/keelson-backup >/dev/null
  wait_until holds "job/$1" '.status.succeeded == 1 and .status.failed == null'
}

say "a new release founds a cluster only once all its pods run"
nodes 2
# No procedure may be rejected by the policy.
install_release replicas=3,admissionPolicy=true
wait_until holds pods '[.items[].spec.nodeName | values] | length == 2'
read -r pending first second < <(k get pods -o json | jq -r '.items | sort_by(.spec.nodeName) | map(.metadata.name[-1:]) | join(" ")')
waiting "keelson-$pending may have data" "$first" "$second"
nodes 5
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
upgrade replicas=5
one_cluster 0 1 2 3 4

say "two of five volumes lost"
lose 0 3
up 0 3
one_cluster 0 1 2 3 4

say "5 to 3 replicas"
scale_down 3 4 3
one_cluster 0 1 2

say "two of three volumes lost, while the third pod is down"
write 2
down 0 1 2
lose 0 1
up 0 1
waiting "keelson-2 may have data" 0 1
up 2
waiting "the cluster has no quorum" 0 1

say "recovery from the survivor"
upgrade recoverFrom=keelson-2
delete_pod 2
one_cluster 0 1 2
upgrade recoverFrom=
one_cluster 0 1 2

say "3 to 1 replicas"
scale_down 1 2 1
one_cluster 0

say "1 to 3 replicas, while pod 0 is down"
down 0
upgrade replicas=3,backup.enabled=true,backup.keep=1,backup.schedule=@yearly
waiting "keelson-0 may have data" 1 2
up 0
one_cluster 0 1 2

say "the CronJob, also while pod 0 is down"
backup_job first
down 0
write 1
backup_job second

say "all volumes lost: restore to one replica with the manifest of the docs, then 1 to 3 replicas"
uninstall
up 0
sed -n '/^   apiVersion: v1/,/claimName: keelson-backup/{s/^   //; s|registry.example.com/||; p}' docs/operate/helm.md | k apply -f - >/dev/null
wait_until holds pod/restore '.status.phase == "Succeeded"'
k delete pod restore >/dev/null
install_release replicas=1
one_cluster 0
upgrade replicas=3
one_cluster 0 1 2

say "upgrade from the chart of $RELEASE, then a lost volume"
uninstall
KEYS=0
CHART=$(released_chart "$RELEASE") install_release image.repository=released
one_cluster 0 1 2
# The new templates get none of their new defaults, and labels must not change an immutable field.
upgrade image.repository=keelson,commonLabels.a=b,podLabels.c=d --reuse-values
one_cluster 0 1 2
lose 0
up 0
one_cluster 0 1 2
say "all scenarios passed"
