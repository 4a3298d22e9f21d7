# Cases for `promtool test rules`. scripts/tests/kube/alerts.sh runs them, and describes their layout.
rule_files: [../keelson-operator/files/alerts.yaml]
tests:
- name: the leader ends, and the standby does not take over
  interval: 1m
  input_series:
  - {series: 'keelson_operator_leader{instance="a"}', values: 1x10 stale}
  - {series: 'keelson_operator_leader{instance="b"}', values: 0x20}
  alert_rule_test:
  - {alertname: KeelsonOperatorAway, eval_time: 13m, exp_alerts: []}
  - {alertname: KeelsonOperatorAway, eval_time: 17m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "No replica of keelson-operator works.",
        description: "Nodes are neither drained nor undone, and preemptible machines end with pods on them."}}]}

- name: planning stops
  interval: 1m
  input_series:
  - {series: 'keelson_operator_last_plan_timestamp_seconds', values: 0+60x30 1800x30}
  alert_rule_test:
  - {alertname: KeelsonOperatorStands, eval_time: 45m, exp_alerts: []}
  - {alertname: KeelsonOperatorStands, eval_time: 55m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "keelson-operator has not looked at the cluster for a quarter of an hour.",
        description: "Its log says what fails."}}]}

- name: a node stays blocked
  interval: 1m
  input_series:
  - {series: 'keelson_operator_nodes_blocked{policy="a"}', values: 1x70}
  - {series: 'keelson_operator_nodes_blocked{policy="b"}', values: 0x70}
  alert_rule_test:
  - {alertname: KeelsonNodesBlocked, eval_time: 55m, exp_alerts: []}
  - {alertname: KeelsonNodesBlocked, eval_time: 65m, exp_alerts: [{exp_labels: {severity: warning, policy: a},
      exp_annotations: {summary: "Nodes of policy a cannot be drained, since their pods would never go.",
        description: "`keelson-operator plan` names the pods and their disruption budgets."}}]}

- name: one replacement is late, and one never joins
  interval: 1m
  input_series:
  - {series: 'keelson_operator_replacements_missing{policy="a"}', values: 1x20}
  - {series: 'keelson_operator_replacements_missing{policy="b"}', values: 1x10 stale}
  alert_rule_test:
  - {alertname: KeelsonReplacementMissing, eval_time: 10m, exp_alerts: []}
  - {alertname: KeelsonReplacementMissing, eval_time: 17m, exp_alerts: [{exp_labels: {severity: warning, policy: a},
      exp_annotations: {summary: "Removed nodes of policy a have not been replaced.",
        description: "They count against the budgets of the pool and the cluster. Fix the node group, or delete their NodeDrains."}}]}

- name: one drain fails, and later two are undone
  interval: 1m
  input_series:
  - {series: 'keelson_operator_drains_total{cause="age", result="drained"}', values: 0+1x40}
  - {series: 'keelson_operator_drains_total{cause="age", result="failed"}', values: 0x5 1x34}
  - {series: 'keelson_operator_drains_total{cause="age", result="undone"}', values: 0x30 2x9}
  alert_rule_test:
  - {alertname: KeelsonDrainsFail, eval_time: 30m, exp_alerts: []}
  - {alertname: KeelsonDrainsFail, eval_time: 40m, exp_alerts: [{exp_labels: {severity: warning, cause: age},
      exp_annotations: {summary: "Drains for age end without an empty node.",
        description: "`kubectl get nodedrains` tells what held them."}}]}

- name: a deadline passes
  interval: 1m
  input_series:
  - {series: 'keelson_operator_next_deadline_seconds', values: 600-60x20}
  alert_rule_test:
  - {alertname: KeelsonMachineEndsSoon, eval_time: 10m, exp_alerts: []}
  - {alertname: KeelsonMachineEndsSoon, eval_time: 17m, exp_alerts: [{exp_labels: {severity: critical},
      exp_annotations: {summary: "A machine is taken away soon, and its drain has not begun.",
        description: "The budget of its pool has no room. Condition OnTime of the policy says by how much."}}]}

- name: the error budget runs out
  interval: 1m
  input_series:
  - {series: 'keelson_operator_error_budget{scope="cloud"}', values: 1x10 0x10}
  alert_rule_test:
  - {alertname: KeelsonErrorBudgetSpent, eval_time: 10m, exp_alerts: []}
  - {alertname: KeelsonErrorBudgetSpent, eval_time: 17m, exp_alerts: [{exp_labels: {severity: warning, scope: cloud},
      exp_annotations: {summary: "keelson-operator gets nothing but errors from cloud.",
        description: "It is asked seldom until it answers, and pools that depend on it begin nothing new."}}]}
