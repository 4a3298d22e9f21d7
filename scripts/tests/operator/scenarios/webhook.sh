# shellcheck shell=bash
# An admission webhook refuses evictions with 429, more often than the error budget allows errors. The drain reports it and evicts the
# node's other pods, an interrupted node is drained meanwhile, and the drain finishes once the webhook relents.

nodes 2
deploy vm 12 1
deploy web 2 1
deploy mail 3 2
spare_node
# The API server's certificate is valid for 127.0.0.1.
background admission python3 scripts/tests/operator/admission.py $((PORT + 7)) "$RUN/pki/apiserver.crt" "$RUN/pki/apiserver.key" "$DIR/vms-migrated"
k apply -f - >/dev/null <<T
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: vms}
webhooks:
- name: vms.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {url: "https://127.0.0.1:$((PORT + 7))/", caBundle: $(base64 -w0 "$RUN/pki/ca.crt")}
  namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: webhook}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods/eviction]}]
T
vm=$(pods_on 1 'map(select(.metadata.labels.app == "vm"))[0].metadata.name')
expect "status of a dry-run eviction" 60 429 api "api/v1/namespaces/webhook/pods/$vm/eviction?dryRun=All" -o /dev/null -w '%{http_code}' \
  -H 'Content-Type: application/json' -d "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$vm\"}}"

started=$SECONDS
request_drain 1
expect "refused 24 times" 60 yes at_least 24 evictions vm 429
expect "reason" 30 EvictionRefused waits_for 1
check_contains "message" "live migration in progress" "$(drain 1 .message)"
expect "event" 30 true has_event NodeDrain webhook-1 EvictionRefused
expect "pods left on the node" 30 '["vm"]' pods_on 1 'map(.metadata.labels.app) | unique'

spot_notice 2
expect "the interrupted node" 30 Drained drain 2 .phase
check "pods on the interrupted node" 0 "$(pods_on 2)"
refused=$(evictions vm 429)
check_at_most "refused evictions, at one for each pod in 5 s" $((12 * ((SECONDS - started) / 5 + 2))) "$refused"

touch "$DIR/vms-migrated"
expect "once the webhook allows it" 45 Drained drain 1 .phase
check "pods on the node" 0 "$(pods_on 1)"
kube k delete validatingwebhookconfiguration vms >/dev/null
stop_background admission
