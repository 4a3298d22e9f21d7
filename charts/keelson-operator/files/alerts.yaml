groups:
- name: keelson-operator
  rules:
  - alert: KeelsonOperatorAway
    expr: absent(keelson_operator_leader == 1)
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: No replica of keelson-operator works.
      description: Nodes are neither drained nor undone, and preemptible machines end with pods on them.
  - alert: KeelsonOperatorStands
    expr: time() - max(keelson_operator_last_plan_timestamp_seconds) > 900
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: keelson-operator has not looked at the cluster for a quarter of an hour.
      description: Its log says what fails.
  - alert: KeelsonNodesBlocked
    expr: max by (policy) (keelson_operator_nodes_blocked) > 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: Nodes of policy {{ $labels.policy }} cannot be drained, since their pods would never go.
      description: "`keelson-operator plan` names the pods and their disruption budgets."
  - alert: KeelsonReplacementMissing
    expr: max by (policy) (keelson_operator_replacements_missing) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Removed nodes of policy {{ $labels.policy }} have not been replaced.
      description: They count against the budgets of the pool and the cluster. Fix the node group, or delete their NodeDrains.
  - alert: KeelsonDrainsFail
    expr: sum by (cause) (increase(keelson_operator_drains_total{result=~"failed|undone"}[1h])) > 2
    labels: {severity: warning}
    annotations:
      summary: Drains for {{ $labels.cause }} end without an empty node.
      description: "`kubectl get nodedrains` tells what held them."
  - alert: KeelsonMachineEndsSoon
    expr: min(keelson_operator_next_deadline_seconds) < 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A machine is taken away soon, and its drain has not begun.
      description: The budget of its pool has no room. Condition OnTime of the policy says by how much.
  - alert: KeelsonErrorBudgetSpent
    expr: min by (scope) (keelson_operator_error_budget) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: keelson-operator gets nothing but errors from {{ $labels.scope }}.
      description: It is asked seldom until it answers, and pools that depend on it begin nothing new.
