# shellcheck shell=bash
# Whatever waits says why, in its status and in an event: a provider's error, an unknown provider, a full budget and a blocking pod.

nodes 1
nodes 2 "" waiting-broken
nodes 1 "" waiting-typo
policy "provider: broken, drain: {loadBalancerDelay: 1s}" waiting-broken
policy "provider: typo" waiting-typo
k run bare --image=none:1 --overrides='{"spec":{"nodeName":"waiting-1"}}' >/dev/null
k wait --for=condition=Ready pod/bare --timeout=60s >/dev/null
says() { # NODE REASON TEXT
  expect "reason of $1" 45 "$2" waits_for "$1"
  check_contains "message of $1" "$3" "$(drain "$1" .message)"
  expect "event of $1" 30 true has_event NodeDrain "waiting-$1" "$2"
}

for name in 1 broken-1 typo-1; do request_drain $name; done
says 1 Blocked "waiting/bare unmanaged"
says typo-1 ProviderNotConfigured "provider typo is not configured"
says broken-1 ProviderError "quota exceeded"
request_drain broken-2
says broken-2 Queued "1 of 1 away"
expect "the failing provider's pool" 30 ProviderError get "$OPS/nodepolicies/waiting-broken" ".status | $(condition Waiting).reason"
expect "the unknown provider's pool" 30 true \
  get "$OPS/nodepolicies/waiting-typo" ".status | $(condition Degraded).message | contains(\"typo is not configured\")"

# Correcting the policies ends the wait.
for pool in broken typo; do policy "provider: test, drain: {loadBalancerDelay: 1s}" "waiting-$pool"; done
expect "drain of typo-1 with a working provider" 40 Done drain typo-1 .phase
for name in broken-1 broken-2; do expect "drain of $name with a working provider" 90 Done drain $name .phase; done
