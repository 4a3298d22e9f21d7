groups:
# A cluster is the targets of one job in one namespace. keelson_set_id tells its members from etcd's, whatever the job's name.
# Standbys count toward no quorum, and their view of the cluster fires no alert.
- name: keelson-availability
  rules:
  # The size of each replica set that the job scrapes. It comes from the membership, because a Pending pod is not a target.
  # While no target reports, the last value is kept.
  - record: keelson:members
    expr: >-
      (max by (namespace, job, set) (keelson_set_members unless ignoring (set) keelson_is_standby == 1)
      and (count_values by (namespace, job) ("set", keelson_set_id unless keelson_is_standby == 1) or last_over_time(keelson:members[1d])))
      or (last_over_time(keelson:members[1d]) and on (namespace, job) up
      unless on (namespace, job) (etcd_server_has_leader unless keelson_is_standby == 1))
  - record: keelson:learners
    expr: >-
      count_values by (namespace, job) ("set", keelson_set_id and etcd_server_is_learner == 1 unless keelson_is_standby == 1)
      or 0 * keelson:members
  - record: keelson:voters_with_leader
    expr: >-
      count_values by (namespace, job)
      ("set", keelson_set_id and etcd_server_is_learner == 0 and etcd_server_has_leader == 1 and keelson_set_has_leaders == 1)
  - alert: KeelsonQuorumLost
    # The second clause is for a job that has lost all its targets.
    expr: >-
      (keelson:members unless keelson:voters_with_leader)
      or (last_over_time(keelson:members[1h]) unless on (namespace, job) up)
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "No member of replica set {{ $labels.set }} reports a leader. Writes fail until a majority is back."}
  - alert: KeelsonQuorumAtRisk
    expr: keelson:voters_with_leader <= floor((keelson:members - keelson:learners > 1) / 2) + 1
    for: 10m
    labels: {severity: critical}
    annotations: {summary: "One more failure loses the quorum of replica set {{ $labels.set }}. Do not restart a healthy member."}
  - alert: KeelsonMemberDown
    expr: >-
      keelson:members
      - (count_values by (namespace, job) ("set", keelson_set_id unless keelson_is_standby == 1) or 0 * keelson:members) > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "Replica set {{ $labels.set }} has members that are down or not scraped: {{ $value }}."}
  - alert: KeelsonNoLeader
    expr: etcd_server_has_leader == 0 and keelson_set_id unless keelson_is_standby == 1
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "The member has no leader. Check its connections to the other members."}
  - alert: KeelsonFrequentElections
    # A rolling restart of five members can change the leader five times.
    expr: max by (namespace, job) (increase(etcd_server_leader_changes_seen_total[15m]) and keelson_set_id unless keelson_is_standby == 1) >= 6
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The leader changes often. Check the disks, the network and CPU throttling."}
  - alert: KeelsonSlowSyncs
    expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5 and keelson_set_id
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "Over 1 % of the log's syncs take longer than 0.5 s. Check the disk."}
  - alert: KeelsonRequestsFailing
    # Watch and keep-alive streams also end with an error when their client disconnects.
    expr: >-
      sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{grpc_type!="bidi_stream",
      grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
      / sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total[5m])) > 0.05
      and ignoring (grpc_service, grpc_method) keelson_set_id
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "Over 5 % of {{ $labels.grpc_method }} requests fail. Check the member's log and alarms."}
- name: keelson-overload
  rules:
  - alert: KeelsonSystemRequestsShed
    expr: increase(keelson_admission_shed_total{class="system"}[5m]) > 0
    labels: {severity: critical}
    annotations: {summary: "Heartbeats or other system requests are rejected. Check the disk, the rules and the rate limits."}
  - alert: KeelsonSystemRequestsSlow
    expr: histogram_quantile(0.99, rate(keelson_admission_wait_seconds_bucket{class="system"}[5m])) > 0.25
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "System requests wait in their queue. Check the disk, and which clients the rules put in class system."}
  - alert: KeelsonRequestsShed
    expr: rate(keelson_admission_shed_total{class!="system",reason!="rate_limit"}[5m]) > 0
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "The member is overloaded and rejects requests of class {{ $labels.class }}."}
  - alert: KeelsonSoftQuotaExceeded
    expr: keelson_quota_soft_exceeded == 1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The keys under {{ $labels.prefix }} exceed their soft quota."}
  - alert: KeelsonHardQuotaNearlyFull
    expr: >-
      keelson_quota_used_bytes > ignoring (kind) 0.9 * keelson_quota_limit_bytes{kind="hard"}
      or keelson_quota_used_keys > ignoring (kind) 0.9 * keelson_quota_limit_keys{kind="hard"}
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The keys under {{ $labels.prefix }} use over 90 % of their hard quota."}
- name: keelson-sets
  rules:
  - alert: KeelsonSetWithoutLeader
    expr: keelson_set_has_leaders == 0 unless keelson_is_standby == 1
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "A raft group of this member's replica set has no leader, so its keys cannot be written. `keelson sets` lists the set's members."}
  - alert: KeelsonSetUnavailable
    expr: max without (instance, pod) (keelson_set_unavailable unless ignoring (set) keelson_is_standby == 1) == 1
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "Replica set {{ $labels.set }} is unavailable, and the other members retain log for it without limit. Restore it before their disks fill."}
  - alert: KeelsonMoveStuck
    expr: keelson_set_moves > 0 and keelson_set_moves_paused == 0 and increase(keelson_set_moved_slices_total[5m]) == 0
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "A move between replica sets makes no progress. Check `keelson sets moves`, and that both sets have a quorum."}
  - alert: KeelsonDrainStuck
    expr: keelson_set_draining == 1 and keelson_set_ranges > 0 and ignoring (set) keelson_set_moves == 0
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "Replica set {{ $labels.set }} is draining, but no range moves. `keelson ranges plan` gives the reason."}
- name: keelson-maintenance
  rules:
  - alert: KeelsonNoRecentBackup
    # The last clause waits until the cluster has been scraped for that long.
    expr: >-
      time() - max by (namespace, job) (max_over_time(keelson_last_backup_timestamp_seconds[26h])) > 26 * 3600
      and count by (namespace, job) (keelson_last_backup_timestamp_seconds offset 26h)
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "No member has been backed up for 26 hours. Check the backup job."}
  - alert: KeelsonBackupBehind
    # The metric is the follower's own, so its last value must outlast it.
    expr: time() - max by (namespace, job) (max_over_time(keelson_backup_current_timestamp_seconds[26h])) > 300
    for: 2m
    labels: {severity: warning}
    annotations: {summary: "The backups lack the writes of over five minutes. Check the log of `keelson backup --follow`."}
  - alert: KeelsonCertificateExpiresSoon
    expr: keelson_certificate_expiry_timestamp_seconds - time() < 14 * 86400
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "A {{ $labels.certificate }} certificate of the {{ $labels.port }} port expires within 14 days. Renew it."}
  - alert: KeelsonCertificateExpiring
    expr: keelson_certificate_expiry_timestamp_seconds - time() < 2 * 86400
    for: 5m
    labels: {severity: critical}
    annotations: {summary: "A {{ $labels.certificate }} certificate of the {{ $labels.port }} port has expired or expires within 2 days. Renew it."}
  - alert: KeelsonResourceFillsQuota
    expr: >-
      keelson_resource_live_bytes + keelson_resource_history_bytes
      > ignoring (resource) group_left 0.5 * (etcd_server_quota_backend_bytes > 0)
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "Resource {{ $labels.resource }} takes over half of the space quota. Run keelson du."}
- name: keelson-replicas
  rules:
  - alert: KeelsonDamage
    expr: increase(keelson_scrub_damages_total[1h]) > 0 or increase(keelson_mended_total[1h]) > 0
    labels: {severity: warning}
    annotations: {summary: "A disk returned corrupt data. Replace it soon."}
  - alert: KeelsonMembersDiffer
    expr: increase(keelson_members_differ_total[1h]) > 0
    labels: {severity: critical}
    annotations: {summary: "A member diverged from the majority and installed a snapshot. Keep its log and report a bug."}
  - alert: KeelsonPeersRefused
    expr: increase(keelson_peer_refusals_total[10m]) > 0
    labels: {severity: warning}
    annotations: {summary: "A member rejected connections or messages on its peer port. Its log gives the reason."}
  - alert: KeelsonMemberFarBehind
    expr: max without (instance, pod) (keelson_raft_log_held_bytes) > 5e8
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "A member is down or lagging, and its peers retain log for it. Check `etcdctl endpoint status --cluster`."}
  - alert: KeelsonMemberCannotKeepUp
    expr: max by (namespace, job, peer) (increase(keelson_peer_repeated_rebuilds_total[1h])) > 0
    labels: {severity: warning}
    annotations: {summary: "Member {{ $labels.peer }} cannot keep up with the writes, and copies the store repeatedly. Check its disk and its link."}
  - alert: KeelsonStandbyBehind
    expr: max by (namespace, job, standby) (keelson_standby_lag_seconds) > 30
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The standby {{ $labels.standby }} is down or over 30 s behind. The loss of the site would lose the writes that it lacks."}
