groups:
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
    expr: rate(keelson_admission_shed_total{class!="system",reason="queue"}[5m]) > 0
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
    expr: keelson_set_has_leaders == 0
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "A raft group of this member's replica set has no leader, so its keys cannot be written. `keelson sets` lists the set's members."}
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
      > ignoring (resource) group_left 0.5 * etcd_server_quota_backend_bytes
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "Resource {{ $labels.resource }} takes over half of the space quota. Run keelson du."}
