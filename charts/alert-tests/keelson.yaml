# Cases for `promtool test rules`. scripts/tests/kube/alerts.sh runs them, and describes their layout.
rule_files: [../keelson/files/alerts.yaml]
tests:
- name: three members lose one, whose target disappears, and then another
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x60}
  - {series: 'keelson_set_id{instance="a"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x40 0x20}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x60}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 3x60}
  - {series: 'up{instance="b"}', values: 1x40 0x20}
  - {series: 'keelson_set_id{instance="b"}', values: 0x40 stale}
  - {series: 'etcd_server_has_leader{instance="b"}', values: 1x40 stale}
  - {series: 'etcd_server_is_learner{instance="b"}', values: 0x40 stale}
  - {series: 'keelson_set_has_leaders{instance="b"}', values: 1x40 stale}
  - {series: 'up{instance="c"}', values: 1x15 stale}
  - {series: 'keelson_set_id{instance="c"}', values: 0x15 stale}
  - {series: 'etcd_server_has_leader{instance="c"}', values: 1x15 stale}
  - {series: 'etcd_server_is_learner{instance="c"}', values: 0x15 stale}
  - {series: 'keelson_set_has_leaders{instance="c"}', values: 1x15 stale}
  alert_rule_test:
  - {alertname: KeelsonQuorumLost, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonNoLeader, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 19m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 19m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 22m, exp_alerts: [{exp_labels: {severity: warning, set: '0'},
      exp_annotations: {summary: "Replica set 0 has members that are down or not scraped: 1."}}]}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 27m, exp_alerts: [{exp_labels: {severity: critical, set: '0'},
      exp_annotations: {summary: "One more failure loses the quorum of replica set 0. Do not restart a healthy member."}}]}
  - {alertname: KeelsonQuorumLost, eval_time: 41m, exp_alerts: []}
  - {alertname: KeelsonNoLeader, eval_time: 41m, exp_alerts: []}
  - {alertname: KeelsonQuorumLost, eval_time: 42m, exp_alerts: [{exp_labels: {severity: critical, set: '0'},
      exp_annotations: {summary: "No member of replica set 0 reports a leader. Writes fail until a majority is back."}}]}
  - {alertname: KeelsonNoLeader, eval_time: 42m, exp_alerts: [{exp_labels: {severity: critical, instance: a},
      exp_annotations: {summary: "The member has no leader. Check its connections to the other members."}}]}

- name: five members can spare one, and then another is partitioned
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x60}
  - {series: 'keelson_set_id{instance="a"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x60}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 5x60}
  - {series: 'up{instance="b"}', values: 1x60}
  - {series: 'keelson_set_id{instance="b"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="b"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="b"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="b"}', values: 1x60}
  - {series: 'up{instance="c"}', values: 1x60}
  - {series: 'keelson_set_id{instance="c"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="c"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="c"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="c"}', values: 1x60}
  - {series: 'up{instance="d"}', values: 1x60}
  - {series: 'keelson_set_id{instance="d"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="d"}', values: 1x20 0x40}
  - {series: 'etcd_server_is_learner{instance="d"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="d"}', values: 1x60}
  alert_rule_test:
  - {alertname: KeelsonMemberDown, eval_time: 20m, exp_alerts: [{exp_labels: {severity: warning, set: '0'},
      exp_annotations: {summary: "Replica set 0 has members that are down or not scraped: 1."}}]}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 32m, exp_alerts: [{exp_labels: {severity: critical, set: '0'},
      exp_annotations: {summary: "One more failure loses the quorum of replica set 0. Do not restart a healthy member."}}]}
  - {alertname: KeelsonQuorumLost, eval_time: 32m, exp_alerts: []}

- name: a learner does not raise the quorum
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x60}
  - {series: 'keelson_set_id{instance="a"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x60}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 4x60}
  - {series: 'up{instance="b"}', values: 1x60}
  - {series: 'keelson_set_id{instance="b"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="b"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="b"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="b"}', values: 1x60}
  - {series: 'up{instance="c"}', values: 1x60}
  - {series: 'keelson_set_id{instance="c"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="c"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="c"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="c"}', values: 1x60}
  - {series: 'up{instance="d"}', values: 1x60}
  - {series: 'keelson_set_id{instance="d"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="d"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="d"}', values: 1x60}
  - {series: 'keelson_set_has_leaders{instance="d"}', values: 1x60}
  alert_rule_test:
  - {alertname: KeelsonQuorumLost, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonNoLeader, eval_time: 20m, exp_alerts: []}

- name: scaling down to one member
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x60}
  - {series: 'keelson_set_id{instance="a"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x60}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 3x5 1x55}
  - {series: 'up{instance="b"}', values: 1x5 stale}
  - {series: 'keelson_set_id{instance="b"}', values: 0x5 stale}
  - {series: 'etcd_server_has_leader{instance="b"}', values: 1x5 stale}
  - {series: 'etcd_server_is_learner{instance="b"}', values: 0x5 stale}
  - {series: 'keelson_set_has_leaders{instance="b"}', values: 1x5 stale}
  - {series: 'up{instance="c"}', values: 1x5 stale}
  - {series: 'keelson_set_id{instance="c"}', values: 0x5 stale}
  - {series: 'etcd_server_has_leader{instance="c"}', values: 1x5 stale}
  - {series: 'etcd_server_is_learner{instance="c"}', values: 0x5 stale}
  - {series: 'keelson_set_has_leaders{instance="c"}', values: 1x5 stale}
  alert_rule_test:
  - {alertname: KeelsonQuorumLost, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonNoLeader, eval_time: 20m, exp_alerts: []}

- name: the only member stays down, beside a cluster in another namespace
  interval: 1m
  input_series:
  - {series: 'up{namespace="x", instance="a"}', values: 1x15 0x120}
  - {series: 'keelson_set_id{namespace="x", instance="a"}', values: 0x15 stale}
  - {series: 'etcd_server_has_leader{namespace="x", instance="a"}', values: 1x15 stale}
  - {series: 'etcd_server_is_learner{namespace="x", instance="a"}', values: 0x15 stale}
  - {series: 'keelson_set_has_leaders{namespace="x", instance="a"}', values: 1x15 stale}
  - {series: 'keelson_set_members{namespace="x", instance="a", set="0"}', values: 1x15 stale}
  - {series: 'up{namespace="z", instance="a"}', values: 1x60}
  - {series: 'keelson_set_id{namespace="z", instance="a"}', values: 0x60}
  - {series: 'etcd_server_has_leader{namespace="z", instance="a"}', values: 1x60}
  - {series: 'etcd_server_is_learner{namespace="z", instance="a"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{namespace="z", instance="a"}', values: 1x60}
  - {series: 'keelson_set_members{namespace="z", instance="a", set="0"}', values: 1x60}
  alert_rule_test:
  - {alertname: KeelsonQuorumLost, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonNoLeader, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonQuorumLost, eval_time: 18m, exp_alerts: [{exp_labels: {severity: critical, namespace: x, set: '0'},
      exp_annotations: {summary: "No member of replica set 0 reports a leader. Writes fail until a majority is back."}}]}
  - {alertname: KeelsonQuorumLost, eval_time: 130m, exp_alerts: [{exp_labels: {severity: critical, namespace: x, set: '0'},
      exp_annotations: {summary: "No member of replica set 0 reports a leader. Writes fail until a majority is back."}}]}

- name: all targets disappear
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x5 stale}
  - {series: 'keelson_set_id{instance="a"}', values: 0x5 stale}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x5 stale}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x5 stale}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x5 stale}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 1x5 stale}
  alert_rule_test:
  - {alertname: KeelsonQuorumLost, eval_time: 8m, exp_alerts: [{exp_labels: {severity: critical, set: '0'},
      exp_annotations: {summary: "No member of replica set 0 reports a leader. Writes fail until a majority is back."}}]}
  - {alertname: KeelsonQuorumLost, eval_time: 70m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 70m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 70m, exp_alerts: []}
  - {alertname: KeelsonNoLeader, eval_time: 70m, exp_alerts: []}

- name: set 1 loses its leaders and then its last member, and another job scrapes set 2
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x60}
  - {series: 'keelson_set_id{instance="a"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x60}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 1x60}
  - {series: 'keelson_set_members{instance="a", set="1"}', values: 3x60}
  - {series: 'keelson_set_members{instance="a", set="2"}', values: 3x60}
  - {series: 'up{instance="b"}', values: 1x20 stale}
  - {series: 'keelson_set_id{instance="b"}', values: 1x20 stale}
  - {series: 'etcd_server_has_leader{instance="b"}', values: 1x20 stale}
  - {series: 'etcd_server_is_learner{instance="b"}', values: 0x20 stale}
  - {series: 'keelson_set_has_leaders{instance="b"}', values: 1x5 0x14 stale}
  alert_rule_test:
  - {alertname: KeelsonQuorumLost, eval_time: 5m, exp_alerts: []}
  - {alertname: KeelsonSetWithoutLeader, eval_time: 5m, exp_alerts: []}
  - {alertname: KeelsonSetWithoutLeader, eval_time: 8m, exp_alerts: [{exp_labels: {severity: critical, instance: b},
      exp_annotations: {summary: "A raft group of this member's replica set has no leader, so its keys cannot be written. `keelson sets` lists the set's members."}}]}
  - {alertname: KeelsonQuorumLost, eval_time: 8m, exp_alerts: [{exp_labels: {severity: critical, set: '1'},
      exp_annotations: {summary: "No member of replica set 1 reports a leader. Writes fail until a majority is back."}}]}
  - {alertname: KeelsonQuorumLost, eval_time: 40m, exp_alerts: [{exp_labels: {severity: critical, set: '1'},
      exp_annotations: {summary: "No member of replica set 1 reports a leader. Writes fail until a majority is back."}}]}

- name: a set is removed
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x60}
  - {series: 'keelson_set_id{instance="a"}', values: 0x60}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x60}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x60}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x60}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 1x60}
  - {series: 'keelson_set_members{instance="a", set="1"}', values: 1x5 stale}
  - {series: 'up{instance="b"}', values: 1x5 stale}
  - {series: 'keelson_set_id{instance="b"}', values: 1x5 stale}
  - {series: 'etcd_server_has_leader{instance="b"}', values: 1x5 stale}
  - {series: 'etcd_server_is_learner{instance="b"}', values: 0x5 stale}
  - {series: 'keelson_set_has_leaders{instance="b"}', values: 1x5 stale}
  alert_rule_test:
  - {alertname: KeelsonQuorumLost, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonNoLeader, eval_time: 20m, exp_alerts: []}

- name: a rolling restart, and later an election every minute
  interval: 1m
  input_series:
  - {series: 'keelson_set_id', values: 0x60}
  - {series: 'etcd_server_leader_changes_seen_total', values: 0x15 1+1x4 5x19 6+1x19}
  alert_rule_test:
  - {alertname: KeelsonFrequentElections, eval_time: 28m, exp_alerts: []}
  - {alertname: KeelsonFrequentElections, eval_time: 55m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "The leader changes often. Check the disks, the network and CPU throttling."}}]}

- name: a tenth of the syncs become slow
  interval: 1m
  input_series:
  - {series: 'keelson_set_id', values: 0x60}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="0.256"}', values: 0+100x20 2090+90x30}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="1.024"}', values: 0+100x51}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}', values: 0+100x51}
  alert_rule_test:
  - {alertname: KeelsonSlowSyncs, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonSlowSyncs, eval_time: 40m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "Over 1 % of the log's syncs take longer than 0.5 s. Check the disk."}}]}

- name: client errors and closed watches, and later server errors
  interval: 1m
  input_series:
  - {series: 'keelson_set_id', values: 0x60}
  - {series: 'grpc_server_handled_total{grpc_type="unary", grpc_method="Txn", grpc_code="OK"}', values: 0+100x60}
  - {series: 'grpc_server_handled_total{grpc_type="unary", grpc_method="Txn", grpc_code="InvalidArgument"}', values: 0+50x60}
  - {series: 'grpc_server_handled_total{grpc_type="bidi_stream", grpc_method="Watch", grpc_code="Unavailable"}', values: 0+50x60}
  - {series: 'grpc_server_handled_total{grpc_type="unary", grpc_method="Txn", grpc_code="Unavailable"}', values: 0+1x20 40+20x39}
  alert_rule_test:
  - {alertname: KeelsonRequestsFailing, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonRequestsFailing, eval_time: 40m, exp_alerts: [{exp_labels: {severity: warning, grpc_method: Txn},
      exp_annotations: {summary: "Over 5 % of Txn requests fail. Check the member's log and alarms."}}]}

- name: a failing etcd is not Keelson
  interval: 1m
  input_series:
  - {series: 'up', values: 1x60}
  - {series: 'etcd_server_has_leader', values: 0x60}
  - {series: 'etcd_server_leader_changes_seen_total', values: 0+1x60}
  - {series: 'grpc_server_handled_total{grpc_type="unary", grpc_method="Txn", grpc_code="Unavailable"}', values: 0+9x60}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="0.256"}', values: 0+100x20 2090+90x30}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="1.024"}', values: 0+100x51}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}', values: 0+100x51}
  alert_rule_test:
  - {alertname: KeelsonQuorumLost, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonNoLeader, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonFrequentElections, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonSlowSyncs, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonRequestsFailing, eval_time: 40m, exp_alerts: []}

- name: a rate limit, then a full queue, then a rejected system request
  interval: 1m
  input_series:
  - {series: 'keelson_admission_shed_total{class="bulk", reason="rate_limit"}', values: 0+9x60}
  - {series: 'keelson_admission_shed_total{class="bulk", reason="queue"}', values: 0x20 1+1x39}
  - {series: 'keelson_admission_shed_total{class="system", reason="queue"}', values: 0x40 1x19}
  alert_rule_test:
  - {alertname: KeelsonRequestsShed, eval_time: 25m, exp_alerts: []}
  - {alertname: KeelsonRequestsShed, eval_time: 35m, exp_alerts: [{exp_labels: {severity: warning, reason: queue, class: bulk},
      exp_annotations: {summary: "The member is overloaded and rejects requests of class bulk."}}]}
  - {alertname: KeelsonSystemRequestsShed, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonSystemRequestsShed, eval_time: 42m, exp_alerts: [{exp_labels: {severity: critical, reason: queue, class: system},
      exp_annotations: {summary: "Heartbeats or other system requests are rejected. Check the disk, the rules and the rate limits."}}]}

- name: a tenth of the system requests start to wait
  interval: 1m
  input_series:
  - {series: 'keelson_admission_wait_seconds_bucket{class="system", le="0.128"}', values: 0+100x20 2090+90x30}
  - {series: 'keelson_admission_wait_seconds_bucket{class="system", le="0.512"}', values: 0+100x51}
  - {series: 'keelson_admission_wait_seconds_bucket{class="system", le="+Inf"}', values: 0+100x51}
  alert_rule_test:
  - {alertname: KeelsonSystemRequestsSlow, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonSystemRequestsSlow, eval_time: 35m, exp_alerts: [{exp_labels: {severity: warning, class: system},
      exp_annotations: {summary: "System requests wait in their queue. Check the disk, and which clients the rules put in class system."}}]}

- name: a soft quota
  interval: 1m
  input_series:
  - {series: 'keelson_quota_soft_exceeded{prefix="/a"}', values: 0x10 1x10}
  alert_rule_test:
  - {alertname: KeelsonSoftQuotaExceeded, eval_time: 13m, exp_alerts: []}
  - {alertname: KeelsonSoftQuotaExceeded, eval_time: 17m, exp_alerts: [{exp_labels: {severity: warning, prefix: /a},
      exp_annotations: {summary: "The keys under /a exceed their soft quota."}}]}

- name: a hard quota of bytes
  interval: 1m
  input_series:
  - {series: 'keelson_quota_used_bytes{prefix="/a"}', values: 89x10 91x10}
  - {series: 'keelson_quota_limit_bytes{prefix="/a", kind="soft"}', values: 50x21}
  - {series: 'keelson_quota_limit_bytes{prefix="/a", kind="hard"}', values: 100x21}
  alert_rule_test:
  - {alertname: KeelsonHardQuotaNearlyFull, eval_time: 10m, exp_alerts: []}
  - {alertname: KeelsonHardQuotaNearlyFull, eval_time: 17m, exp_alerts: [{exp_labels: {severity: warning, prefix: /a},
      exp_annotations: {summary: "The keys under /a use over 90 % of their hard quota."}}]}

- name: a hard quota of keys
  interval: 1m
  input_series:
  - {series: 'keelson_quota_used_keys{prefix="/a"}', values: 89x10 91x10}
  - {series: 'keelson_quota_limit_keys{prefix="/a", kind="soft"}', values: 50x21}
  - {series: 'keelson_quota_limit_keys{prefix="/a", kind="hard"}', values: 100x21}
  alert_rule_test:
  - {alertname: KeelsonHardQuotaNearlyFull, eval_time: 10m, exp_alerts: []}
  - {alertname: KeelsonHardQuotaNearlyFull, eval_time: 17m, exp_alerts: [{exp_labels: {severity: warning, prefix: /a},
      exp_annotations: {summary: "The keys under /a use over 90 % of their hard quota."}}]}

- name: a move progresses, is paused, and does not resume
  interval: 1m
  input_series:
  - {series: 'keelson_set_moves', values: 1x60}
  - {series: 'keelson_set_moves_paused', values: 0x15 1x24 0x19}
  - {series: 'keelson_set_moved_slices_total', values: 0+1x15 15x44}
  alert_rule_test:
  - {alertname: KeelsonMoveStuck, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonMoveStuck, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonMoveStuck, eval_time: 55m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "A move between replica sets makes no progress. Check `keelson sets moves`, and that both sets have a quorum."}}]}

- name: a set stops responding, and returns
  interval: 1m
  input_series:
  - {series: 'keelson_set_unavailable{instance="a", set="1"}', values: 0x5 1x9 0x9}
  alert_rule_test:
  - {alertname: KeelsonSetUnavailable, eval_time: 5m, exp_alerts: []}
  - {alertname: KeelsonSetUnavailable, eval_time: 10m, exp_alerts: [{exp_labels: {severity: critical, set: '1'},
      exp_annotations: {summary: "Replica set 1 is unavailable, and the other members retain log for it without limit. Restore it before their disks fill."}}]}
  - {alertname: KeelsonSetUnavailable, eval_time: 20m, exp_alerts: []}

- name: a drain moves ranges, stalls, and ends
  interval: 1m
  input_series:
  - {series: 'keelson_set_draining{set="1"}', values: 1x60}
  - {series: 'keelson_set_ranges{set="1"}', values: 2x40 0x19}
  - {series: 'keelson_set_moves', values: 1x20 0x39}
  alert_rule_test:
  - {alertname: KeelsonDrainStuck, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonDrainStuck, eval_time: 40m, exp_alerts: [{exp_labels: {severity: warning, set: '1'},
      exp_annotations: {summary: "Replica set 1 is draining, but no range moves. `keelson ranges plan` gives the reason."}}]}
  - {alertname: KeelsonDrainStuck, eval_time: 60m, exp_alerts: []}

- name: the first backup is after 27 hours, and then the member restarts
  interval: 4m
  input_series:
  - {series: 'keelson_last_backup_timestamp_seconds{kind="incremental"}', values: 0x405 97200x2 0x20}
  alert_rule_test:
  - {alertname: KeelsonNoRecentBackup, eval_time: 25h, exp_alerts: []}
  - {alertname: KeelsonNoRecentBackup, eval_time: 27h, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "No member has been backed up for 26 hours. Check the backup job."}}]}
  - {alertname: KeelsonNoRecentBackup, eval_time: 28h, exp_alerts: []}

- name: a follower dies while a second one waits, and that takes over late
  interval: 1m
  input_series:
  - {series: 'keelson_backup_current_timestamp_seconds{instance="a"}', values: 0+60x20}
  - {series: 'keelson_backup_current_timestamp_seconds{instance="b"}', values: 0x39 2400+60x10}
  alert_rule_test:
  - {alertname: KeelsonBackupBehind, eval_time: 25m, exp_alerts: []}
  - {alertname: KeelsonBackupBehind, eval_time: 29m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "The backups lack the writes of over five minutes. Check the log of `keelson backup --follow`."}}]}
  - {alertname: KeelsonBackupBehind, eval_time: 41m, exp_alerts: []}

- name: certificates that last 15 days, 3 days and 1 day
  interval: 1m
  input_series:
  - {series: 'keelson_certificate_expiry_timestamp_seconds{certificate="serving", port="peer"}', values: 1296000x20 259200x19 86400x19}
  alert_rule_test:
  - {alertname: KeelsonCertificateExpiresSoon, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonCertificateExpiresSoon, eval_time: 40m, exp_alerts: [{exp_labels: {severity: warning, certificate: serving, port: peer},
      exp_annotations: {summary: "A serving certificate of the peer port expires within 14 days. Renew it."}}]}
  - {alertname: KeelsonCertificateExpiring, eval_time: 40m, exp_alerts: []}
  - {alertname: KeelsonCertificateExpiring, eval_time: 50m, exp_alerts: [{exp_labels: {severity: critical, certificate: serving, port: peer},
      exp_annotations: {summary: "A serving certificate of the peer port has expired or expires within 2 days. Renew it."}}]}

- name: the history of a resource grows
  interval: 1m
  input_series:
  - {series: 'keelson_resource_live_bytes{resource="pods"}', values: 30x40}
  - {series: 'keelson_resource_history_bytes{resource="pods"}', values: 19x20 21x19}
  - {series: 'etcd_server_quota_backend_bytes', values: 100x40}
  alert_rule_test:
  - {alertname: KeelsonResourceFillsQuota, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonResourceFillsQuota, eval_time: 40m, exp_alerts: [{exp_labels: {severity: warning, resource: pods},
      exp_annotations: {summary: "Resource pods takes over half of the space quota. Run keelson du."}}]}

- name: a member without a quota
  interval: 1m
  input_series:
  - {series: 'keelson_resource_live_bytes{resource="pods"}', values: 30x20}
  - {series: 'keelson_resource_history_bytes{resource="pods"}', values: 0x20}
  - {series: 'etcd_server_quota_backend_bytes', values: -1x20}
  alert_rule_test:
  - {alertname: KeelsonResourceFillsQuota, eval_time: 20m, exp_alerts: []}

- name: corruption, divergence, rejected peers and a lagging member
  interval: 1m
  input_series:
  - {series: 'keelson_mended_total', values: 1x20 2x5}
  - {series: 'keelson_members_differ_total', values: 1x20 2x5}
  - {series: 'keelson_peer_refusals_total', values: 1x20 2x5}
  - {series: 'keelson_raft_log_held_bytes', values: 400000000x10 600000000x15}
  alert_rule_test:
  - {alertname: KeelsonDamage, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonDamage, eval_time: 25m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "A disk returned corrupt data. Replace it soon."}}]}
  - {alertname: KeelsonMembersDiffer, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonMembersDiffer, eval_time: 25m, exp_alerts: [{exp_labels: {severity: critical},
      exp_annotations: {summary: "A member diverged from the majority and installed a snapshot. Keep its log and report a bug."}}]}
  - {alertname: KeelsonPeersRefused, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonPeersRefused, eval_time: 25m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "A member rejected connections or messages on its peer port. Its log gives the reason."}}]}
  - {alertname: KeelsonMemberFarBehind, eval_time: 20m, exp_alerts: []}
  - {alertname: KeelsonMemberFarBehind, eval_time: 25m, exp_alerts: [{exp_labels: {severity: warning},
      exp_annotations: {summary: "A member is down or lagging, and its peers retain log for it. Check `etcdctl endpoint status --cluster`."}}]}

- name: a member rebuilds twice, and then keeps up
  interval: 1m
  input_series:
  - {series: 'keelson_peer_repeated_rebuilds_total{instance="a", peer="b2"}', values: 0x100}
  - {series: 'keelson_peer_repeated_rebuilds_total{instance="a", peer="c3"}', values: 0x10 1x10 2x80}
  - {series: 'keelson_peer_repeated_rebuilds_total{instance="b", peer="c3"}', values: 0x10 1x10 2x80}
  alert_rule_test:
  - {alertname: KeelsonMemberCannotKeepUp, eval_time: 10m, exp_alerts: []}
  - {alertname: KeelsonMemberCannotKeepUp, eval_time: 15m, exp_alerts: [{exp_labels: {severity: warning, peer: c3},
      exp_annotations: {summary: "Member c3 cannot keep up with the writes, and copies the store repeatedly. Check its disk and its link."}}]}
  - {alertname: KeelsonMemberCannotKeepUp, eval_time: 90m, exp_alerts: []}

- name: a standby is cut off, and then goes down
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x50}
  - {series: 'keelson_set_id{instance="a"}', values: 0x50}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x50}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x50}
  - {series: 'keelson_is_standby{instance="a"}', values: 0x50}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x50}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 3x50}
  - {series: 'up{instance="b"}', values: 1x50}
  - {series: 'keelson_set_id{instance="b"}', values: 0x50}
  - {series: 'etcd_server_has_leader{instance="b"}', values: 1x50}
  - {series: 'etcd_server_is_learner{instance="b"}', values: 0x50}
  - {series: 'keelson_is_standby{instance="b"}', values: 0x50}
  - {series: 'keelson_set_has_leaders{instance="b"}', values: 1x50}
  - {series: 'keelson_set_members{instance="b", set="0"}', values: 3x50}
  - {series: 'up{instance="c"}', values: 1x50}
  - {series: 'keelson_set_id{instance="c"}', values: 0x50}
  - {series: 'etcd_server_has_leader{instance="c"}', values: 1x50}
  - {series: 'etcd_server_is_learner{instance="c"}', values: 0x50}
  - {series: 'keelson_is_standby{instance="c"}', values: 0x50}
  - {series: 'keelson_set_has_leaders{instance="c"}', values: 1x50}
  - {series: 'keelson_set_members{instance="c", set="0"}', values: 3x50}
  - {series: 'up{instance="s"}', values: 1x30 stale}
  - {series: 'keelson_set_id{instance="s"}', values: 0x30 stale}
  - {series: 'etcd_server_has_leader{instance="s"}', values: 1x10 0x19 stale}
  - {series: 'etcd_server_is_learner{instance="s"}', values: 1x30 stale}
  - {series: 'keelson_is_standby{instance="s"}', values: 1x30 stale}
  - {series: 'keelson_set_has_leaders{instance="s"}', values: 1x10 0x19 stale}
  - {series: 'keelson_set_members{instance="s", set="0"}', values: 3x30 stale}
  - {series: 'keelson_set_unavailable{instance="s", set="1"}', values: 0x10 1x19 stale}
  - {series: 'keelson_standby_lag_seconds{instance="a", standby="5b"}', values: 0.2x10 60+60x39}
  alert_rule_test:
  - {alertname: KeelsonStandbyBehind, eval_time: 15m, exp_alerts: []}
  - {alertname: KeelsonStandbyBehind, eval_time: 17m, exp_alerts: [{exp_labels: {severity: warning, standby: 5b},
      exp_annotations: {summary: "The standby 5b is down or over 30 s behind. The loss of the site would lose the writes that it lacks."}}]}
  - {alertname: KeelsonNoLeader, eval_time: 25m, exp_alerts: []}
  - {alertname: KeelsonSetWithoutLeader, eval_time: 25m, exp_alerts: []}
  - {alertname: KeelsonSetUnavailable, eval_time: 25m, exp_alerts: []}
  - {alertname: KeelsonQuorumLost, eval_time: 25m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 25m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 25m, exp_alerts: []}
  - {alertname: KeelsonQuorumLost, eval_time: 50m, exp_alerts: []}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 50m, exp_alerts: []}
  - {alertname: KeelsonMemberDown, eval_time: 50m, exp_alerts: []}

- name: a standby hides neither a missing voter nor the loss of the site
  interval: 1m
  input_series:
  - {series: 'up{instance="a"}', values: 1x20 stale}
  - {series: 'keelson_set_id{instance="a"}', values: 0x20 stale}
  - {series: 'etcd_server_has_leader{instance="a"}', values: 1x20 stale}
  - {series: 'etcd_server_is_learner{instance="a"}', values: 0x20 stale}
  - {series: 'keelson_is_standby{instance="a"}', values: 0x20 stale}
  - {series: 'keelson_set_has_leaders{instance="a"}', values: 1x20 stale}
  - {series: 'keelson_set_members{instance="a", set="0"}', values: 3x20 stale}
  - {series: 'up{instance="b"}', values: 1x20 stale}
  - {series: 'keelson_set_id{instance="b"}', values: 0x20 stale}
  - {series: 'etcd_server_has_leader{instance="b"}', values: 1x20 stale}
  - {series: 'etcd_server_is_learner{instance="b"}', values: 0x20 stale}
  - {series: 'keelson_is_standby{instance="b"}', values: 0x20 stale}
  - {series: 'keelson_set_has_leaders{instance="b"}', values: 1x20 stale}
  - {series: 'keelson_set_members{instance="b", set="0"}', values: 3x20 stale}
  - {series: 'up{instance="s"}', values: 1x30}
  - {series: 'keelson_set_id{instance="s"}', values: 0x30}
  - {series: 'etcd_server_has_leader{instance="s"}', values: 1x20 0x10}
  - {series: 'etcd_server_is_learner{instance="s"}', values: 1x30}
  - {series: 'keelson_is_standby{instance="s"}', values: 1x30}
  - {series: 'keelson_set_has_leaders{instance="s"}', values: 1x20 0x10}
  - {series: 'keelson_set_members{instance="s", set="0"}', values: 3x30}
  alert_rule_test:
  - {alertname: KeelsonMemberDown, eval_time: 15m, exp_alerts: [{exp_labels: {severity: warning, set: '0'},
      exp_annotations: {summary: "Replica set 0 has members that are down or not scraped: 1."}}]}
  - {alertname: KeelsonQuorumAtRisk, eval_time: 15m, exp_alerts: [{exp_labels: {severity: critical, set: '0'},
      exp_annotations: {summary: "One more failure loses the quorum of replica set 0. Do not restart a healthy member."}}]}
  - {alertname: KeelsonQuorumLost, eval_time: 30m, exp_alerts: [{exp_labels: {severity: critical, set: '0'},
      exp_annotations: {summary: "No member of replica set 0 reports a leader. Writes fail until a majority is back."}}]}
