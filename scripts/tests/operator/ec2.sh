#!/usr/bin/env bash
# Tests keelson-operator's EC2 provider against moto and a real API server, in a network namespace that has only loopback.
#
#   scripts/tests/operator/ec2.sh
#
# moto issues the dummy credentials, and checks signatures and IAM policies. It enforces neither lifecycle hooks nor a group's
# minimum size; the operator's integration tests cover those responses. Needs root. Exits 1 on any finding.
# env: PEERS (default ~/.cache/keelson-peers) has kube-apiserver and kubectl in bin/. MOTO (default PEERS/moto) is a virtualenv.
#      SERVER (default target/release/keelson), OPERATOR (default target/debug/keelson-operator). KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[[ $# = 0 || $* = --inside ]] || usage
MOTO=${MOTO:-$PEERS/moto}
need "scripts/tests/run operator/ec2 installs it" "$MOTO/bin/moto_server"
need "install it" unshare ip
if [ $# = 0 ]; then
  unshare --net true || reject "cannot create a network namespace: run as root"
  exec unshare --net "$SCRIPT_PATH" --inside
fi
[ -z "$(ip -o link show up)" ] || reject "--inside is only for a new network namespace"
ip link set lo up

export PORT=24010 APIPORT=24020 APISERVER_ONLY=1
SCENARIO=ec2 ENDPOINT=http://127.0.0.1:24030
. scripts/tests/operator/common.sh

# No process sees the caller's AWS variables or files.
CLEAN=(env -i HOME="$DIR" AWS_EC2_METADATA_DISABLED=true AWS_DEFAULT_REGION=eu-west-1)
ADMIN=(AWS_ACCESS_KEY_ID=dummy AWS_SECRET_ACCESS_KEY=dummy)

# aws SERVICE METHOD ARGUMENTS [JQ_FILTER]: a call of boto3. The arguments are a jq expression.
aws() {
  "${CLEAN[@]}" "${ADMIN[@]}" "$MOTO/bin/python" -c '
import boto3, json, sys
endpoint, service, method, arguments = sys.argv[1:]
print(json.dumps(getattr(boto3.client(service, endpoint_url=endpoint), method)(**json.loads(arguments)), default=str))
' "$ENDPOINT" "$1" "$2" "$(jq -n "$3")" | jq -r "${4:-empty}"
}
# create_user NAME ACTIONS: prints the variables with its credentials.
create_user() {
  aws iam create_user "{UserName: \"$1\"}"
  aws iam put_user_policy "{UserName: \"$1\", PolicyName: \"p\",
    PolicyDocument: {Version: \"2012-10-17\", Statement: [{Effect: \"Allow\", Resource: \"*\", Action: (\"$2\" / \" \")}]} | tojson}"
  aws iam create_access_key "{UserName: \"$1\"}" '.AccessKey | "AWS_ACCESS_KEY_ID=\(.AccessKeyId) AWS_SECRET_ACCESS_KEY=\(.SecretAccessKey)"'
}
group() { aws autoscaling describe_auto_scaling_groups '{}' ".AutoScalingGroups[0] | $1"; }
# How many requests with this action moto has received.
requests() {
  jq -r 'if .body_encoded then .body | @base64d else .body end' "$DIR/requests" | { grep -c "Action=$1&" || true; }
}

start_operator() { # CREDENTIAL_VARIABLE...
  stop_background operator TERM
  background operator "${CLEAN[@]}" "$@" KUBECONFIG="$RUN/pki/admin.kubeconfig" "$OPERATOR" run --name test --config "$DIR/settings" \
    --listen 127.0.0.1:24031
}
# drain_machine NODE MACHINE CAUSE
drain_machine() {
  k create -f - >/dev/null <<<"{apiVersion: v1, kind: Node, metadata: {name: ec2-$1, labels: {pool: $1}},
    spec: {providerID: 'aws:///eu-west-1a/$2'}, status: {nodeInfo: {bootID: $1}, conditions: [{type: Ready, status: 'True'}]}}"
  policy "provider: aws, drain: {loadBalancerDelay: 0s}" "$1"
  expect "the operator sees node $1" 60 1 get "$OPS/nodepolicies/$1" .status.nodes
  resource NodeDrain "$1" "node: ec2-$1, causes: [{kind: $3}]"
}
# terminates NODE INSTANCE CAUSE GROUP_SIZE GROUP_REQUESTS: the last two as they must be afterwards.
terminates() {
  drain_machine "$1" "$2" "$3"
  expect "node $1 is deleted" 90 NotFound node "$1" .reason
  check "$1: the instance" terminated "$(aws ec2 describe_instances "{InstanceIds: [\"$2\"]}" '.Reservations[].Instances[].State.Name')"
  check "$1: desired and actual size of the group" "$4 $4" "$(group '"\(.DesiredCapacity) \(.Instances | length)"')"
  check "$1: terminations through the group" "$5" "$(requests TerminateInstanceInAutoScalingGroup)"
}

background moto "${CLEAN[@]}" MOTO_ENABLE_RECORDING=true MOTO_RECORDER_FILEPATH="$DIR/requests" "$MOTO/bin/moto_server" -H 127.0.0.1 -p 24030
start_store
kube up "http://127.0.0.1:$PORT"
install_crds
await "$(cat "$DIR/moto.pid")" curl -fsm5 "$ENDPOINT/moto-api/"

image=$(aws ec2 describe_images '{}' '.Images[0].ImageId')
machine="ImageId: \"$image\", InstanceType: \"t3.small\""
aws autoscaling create_launch_configuration "{LaunchConfigurationName: \"web\", $machine}"
aws autoscaling create_auto_scaling_group '{AutoScalingGroupName: "web", LaunchConfigurationName: "web", MinSize: 1, MaxSize: 4,
  DesiredCapacity: 3, AvailabilityZones: ["eu-west-1a"]}'
mapfile -t members < <(group '.Instances[].InstanceId')
mapfile -t singles < <(aws ec2 run_instances "{MinCount: 2, MaxCount: 2, $machine}" '.Instances[].InstanceId')
aws ec2 modify_instance_attribute "{InstanceId: \"${singles[1]}\", DisableApiTermination: {Value: true}}"
direct='ec2:TerminateInstances ec2:DescribeInstances'
read -ra without_groups < <(create_user direct "$direct")
read -ra with_groups < <(create_user groups "$direct autoscaling:DescribeAutoScalingInstances autoscaling:TerminateInstanceInAutoScalingGroup")
read -ra ADMIN < <(create_user admin '*')
# From here on moto authenticates every request.
curl -fsSm30 -o /dev/null -H 'Content-Type: text/plain' -d 0 "$ENDPOINT/moto-api/reset-auth"

echo "{maxUnavailable: 100%, providers: {aws: {ec2: {region: eu-west-1, endpoint: '$ENDPOINT'}}}}" >"$DIR/settings"
start_operator "${with_groups[@]}"
terminates replaced "${members[0]}" Manual 3 1
terminates removed "${members[1]}" ScaleDown 2 2
terminates single "${singles[0]}" Manual 2 2
check "a warning despite all permissions" false "$(has_event Node ec2- ProviderWarning)"

drain_machine protected "${singles[1]}" Manual
expect "the drain of a protected instance" 90 Undone drain protected .phase
check_contains "its condition" OperationNotPermitted "$(drain protected "$(condition TerminationRejected).message")"
drain_machine fargate 0123abcd/fargate-ip-10-0-0-1 Manual
expect "the drain of a Fargate node" 60 Blocked waits_for fargate
check "their cordons" "false false" "$(is_cordoned protected) $(is_cordoned fargate)"

start_operator "${without_groups[@]}"
terminates direct "${members[2]}" Manual 2 2
expect "a warning about the missing permissions" 60 true has_event Node ec2-direct ProviderWarning
check "healthy watches that were taken for silent" "" "$(grep 'is silent' "$DIR/operator.log" || true)"
tell_findings
