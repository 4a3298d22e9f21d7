#!/usr/bin/env bash
# The Helm charts: linted, rendered, and compared with what is stored in charts/golden.
#
#   scripts/tests/kube/charts.sh [--update] [--server]
#
# charts/golden/CHART/CASE.values.yaml has the values of a case, CASE.yaml what comes of them; --update writes the latter anew, to be read
# as code. --server also lets a real API server check all of it, without storing anything.
# env: PEERS (default ~/.cache/keelson-peers) has helm, built by scripts/peers/helm.sh; with --server also Kubernetes. APIPORT=24030.
#      HELM names another helm.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-24030}
: "${HELM:=$PEERS/bin/helm}"
UPDATE='' SERVER=''
parse_options '--update:UPDATE=1 --server:SERVER=1' "$@"
need "scripts/peers/helm.sh builds it" "$HELM"
WORK=$(mktemp -d "${TMPDIR:-/tmp}/keelson-charts.XXXXXX")
export RUN=$WORK/kube
kube() { scripts/tests/kube/control-plane.sh "$@"; }
clean_up() { [ -z "$SERVER" ] || kube down >/dev/null 2>&1 || true; rm -rf "$WORK"; }
trap clean_up EXIT
FAILED=0
fail() { echo "$*" >&2; FAILED=1; }

for values in charts/golden/*/*.values.yaml; do
  chart=$(basename "$(dirname "$values")") golden=${values%.values.yaml}.yaml
  made=$WORK/$chart-$(basename "$golden")
  "$HELM" lint --quiet --strict "charts/$chart" -f "$values" >"$WORK/lint" 2>&1 || fail "$values: $(cat "$WORK/lint")"
  "$HELM" template "$chart" "charts/$chart" --namespace ops -f "$values" >"$made" || { fail "$values is not rendered"; continue; }
  if [ -n "$UPDATE" ]; then cp "$made" "$golden"; fi
  # Versions of helm differ in blank lines.
  diff -uB "$golden" "$made" || fail "$golden is something else: see --update"
done
# keeps VALUES FLAG: the job's only flag for retention.
keeps() {
  [ "$("$HELM" template x charts/keelson --set "allowInsecure=true,backup.enabled=true,$1" | grep -o -- '--keep.*')" = "$2" ] ||
    fail "$1 does not result in $2"
}
keeps backup.keep=96 --keep=360
keeps backup.schedule=@hourly --keep=672
keeps 'backup.keepFor=7d,backup.schedule=*/4 * * * *' --keep-for=7d
keeps backup.keepFor=90min --keep-for=90min
keeps backup.keepFor=4w --keep-for=4w
keeps 'backup.keepFor=3 months' '--keep-for=3 months'

# renders VALUES TEXT...: the chart keelson has each text, in which a space stands for any white space.
renders() {
  local text output
  output=$("$HELM" template x charts/keelson --set "allowInsecure=true,$1" | tr -s ' \n' ' ')
  for text in "${@:2}"; do [[ $output == *"$text"* ]] || fail "$1 does not result in $text"; done
}
S3=backup.enabled=true,backup.s3.url=s3://b
renders $S3,backup.s3.caSecretName=ca 'secret: secretName: "ca" items: [{key: "ca.crt", path: ca.crt}]' AWS_CA_BUNDLE
renders $S3,backup.s3.insecureSkipVerify=true 'AWS_ALLOW_INVALID_CERTIFICATES value: "true"'
renders backup.enabled=true 'kind: Deployment' '- backup - --follow'
for values in backup.schedule=@hourly 'backup.args[0]=--clean'; do
  renders "backup.enabled=true,$values" 'kind: CronJob' 'restartPolicy: Never' '- backup #'
done
renders backup.enabled=true 'sync-options: Prune=false,Delete=false'
renders 'sets=2,topologySpreadConstraints[0].topologyKey=rack' 'keelson-replica-set: "1" topologyKey: rack' 'name: keelson topologyKey: rack'
renders 'sets=2,affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=7' '- weight: 7 - podAffinityTerm:'

# Flux appends the Git revision to a chart's version. That changes no object, and so restarts no pod.
for chart in keelson keelson-operator; do
  cp -r "charts/$chart" "$WORK/$chart"
  sed -i 's/^version: .*/&+0123456789ab.1/' "$WORK/$chart/Chart.yaml"
  "$HELM" template "$chart" "$WORK/$chart" --namespace ops -f "charts/golden/$chart/full.values.yaml" | diff "$WORK/$chart-full.yaml" - ||
    fail "a revision in the version changes $chart"
done

# As dependencies, both charts render what they render alone. Template names are global, so each needs its chart's prefix.
mkdir -p "$WORK/parent/charts"
printf 'apiVersion: v2\nname: parent\nversion: 1.0.0\ndependencies:\n' >"$WORK/parent/Chart.yaml"
for chart in keelson keelson-operator; do
  cp -r "charts/$chart" "$WORK/parent/charts"
  echo "- {name: $chart, version: '*', condition: $chart.enabled}" >>"$WORK/parent/Chart.yaml"
  if grep -r 'define "' "charts/$chart/templates" | grep -vF "define \"$chart."; then fail "these templates lack the prefix $chart"; fi
done
lines() { grep -v '^# Source\|^$' | sort; }
diff <({ "$HELM" template x charts/keelson --set allowInsecure=true; "$HELM" template x charts/keelson-operator; } | lines) \
  <("$HELM" template x "$WORK/parent" --set keelson.allowInsecure=true,keelson.enabled=true,keelson-operator.enabled=true | lines) ||
  fail "the charts render differently as dependencies"

# What must be refused, and by which words.
refuse() { # WORDS CHART FLAG...
  local words=$1 chart=$2 said
  shift 2
  if said=$("$HELM" template x "charts/$chart" "$@" 2>&1); then fail "$chart $* is not refused"; fi
  grep -q "$words" <<<"$said" || fail "$chart $*: $said"
}
refuse "tls.clientSecretName" keelson
refuse "replicas" keelson --set allowInsecure=true,replicas=2
refuse "sets" keelson --set allowInsecure=true,sets=16
refuse "must be 3 or 5" keelson --set allowInsecure=true,sets=2,replicas=1
refuse "need autoJoin" keelson --set allowInsecure=true,sets=2,autoJoin=false
refuse "no pod has all keys" keelson --set allowInsecure=true,sets=2,recoverFrom=x-keelson-0
refuse "remove --replication-factor" keelson --set 'allowInsecure=true,sets=2,args[0]=--replication-factor=5'
refuse "updateStrategy" keelson --set allowInsecure=true,updateStrategy=Recreate
refuse "recoverFrom" keelson --set allowInsecure=true,recoverFrom=x-keelson-3
refuse "app.kubernetes.io/name" keelson --set allowInsecure=true --set-json 'podLabels={"app.kubernetes.io/name": "x"}'
refuse "backup.s3.url" keelson --set allowInsecure=true,backup.enabled=true,backup.s3.secretName=x
refuse "backup.s3.endpoint is set" keelson --set allowInsecure=true,backup.enabled=true,backup.s3.endpoint=https://s3.example.com
refuse "endpoint" keelson --set allowInsecure=true,$S3,backup.s3.endpoint=s3.example.com
refuse "only one of" keelson --set allowInsecure=true,$S3,backup.s3.caSecretName=ca,backup.s3.insecureSkipVerify=true
refuse "caKey needs" keelson --set allowInsecure=true,$S3,backup.s3.caKey=ca.pem
refuse "remove AWS_REGION" keelson --set "allowInsecure=true,$S3,backup.s3.region=a,backup.env[0].name=AWS_REGION"
refuse "keepFor" keelson --set allowInsecure=true,backup.keepFor=0d
refuse "keepFor" keelson --set allowInsecure=true,backup.keepFor=1m
refuse "recipients" keelson --set 'allowInsecure=true,backup.enabled=true,backup.encryption.recipients[0]='
refuse "maxUnavailabel" keelson-operator --set maxUnavailabel=1
refuse "providers" keelson-operator --set providers.x.gcp.zone=a
# Preemptible policies take the provider that fits their cloud. Without one they drain as late as they can.
preemptible() { # EXPECTED VALUES
  local got
  got=$("$HELM" template x charts/keelson-operator -s templates/preemptible.yaml --set "preemptible.enabled=true,$2" |
    awk '$1 == "provider:" || $1 == "startAfter:" {print $2}' | paste -sd' ')
  [ "$got" = "$1" ] || fail "preemptible policies with $2: $got instead of $1"
}
preemptible "eks 24h eks" providers.eks.ec2.region=eu-west-1
preemptible "any eks 12h any any eks" providers.eks.ec2.region=eu-west-1,providers.any.annotate.key=end
preemptible "24h" providers.any.annotate.key=end,preemptible.policy.provider=

if [ -n "$SERVER" ]; then
  mkdir -p "$RUN"
  ETCD=start ETCDPORT=$((APIPORT + 5)) kube up >"$WORK/up" || { cat "$WORK/up" >&2; exit 1; }
  k() { kube k "$@"; }
  k create namespace ops >/dev/null
  k apply --server-side -f "$PWD/charts/keelson-operator/crds" -f "$PWD/charts/golden/monitoring-crds.yaml" >/dev/null
  k wait --for condition=established crd --all --timeout=60s >/dev/null
  for made in "$WORK"/*.yaml; do
    k apply --dry-run=server --validate=strict -f "$made" >"$WORK/said" 2>&1 || fail "$(basename "$made"): $(grep -v '(server dry run)' "$WORK/said")"
    echo "$(basename "$made"): $(grep -c 'server dry run' "$WORK/said") objects are accepted"
  done
fi
[ "$FAILED" = 0 ] || exit 1
echo "charts are as they should be"
