# Alerting rules for Prometheus and compatible systems. See docs/operations/server.md for troubleshooting.
groups:
  - name: minikv
    rules:
      - alert: MinikvDown
        expr: up{job="minikv"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          description: "The process has exited, or port 9001 is unreachable. If it exited, its log shows why."
      - alert: MinikvNotReady
        expr: minikv_ready == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not ready to serve requests"
          description: "To see the reason, run `minikv status` or request /readyz?verbose on the node's HTTP port."
      - alert: MinikvDamage
        expr: minikv_damaged_items > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged items"
          description: "Run `minikv status` to list the items and `minikv repair` to repair those that have another copy."
      - alert: MinikvDiskFillsUp
        expr: minikv_disk_free_bytes / minikv_disk_capacity_bytes < 0.1 or predict_linear(minikv_disk_free_bytes[6h], 86400) < 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The disk on {{ $labels.instance }} is nearly full or is predicted to fill within 24 hours"
          description: "When the disk is full, new objects are rejected with HTTP 507. Reads and deletes continue to work."
      - alert: MinikvErrors
        expr: sum by (instance) (rate(minikv_s3_requests_total{code_class="5xx"}[5m])) > 0.01 * sum by (instance) (rate(minikv_s3_requests_total[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "More than 1% of S3 requests to {{ $labels.instance }} fail with a 5xx error"
          description: "Each error is logged with the request ID that was returned to the client."
      - alert: MinikvSlowDisk
        expr: rate(minikv_fsync_duration_seconds_sum{stream="meta"}[5m]) / rate(minikv_fsync_duration_seconds_count{stream="meta"}[5m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Mean fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "Every write waits for an fsync. Check the disk's health and whether other programs are using it."
      - alert: MinikvTimeUntrusted
        expr: minikv_time_trusted == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not trust its time"
          description: "Run `minikv clock status` on that node."
      - alert: MinikvExpiryLate
        expr: minikv_time_expiry_lag_seconds > 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Data on {{ $labels.instance }} expires {{ $value | humanizeDuration }} late"
          description: "Nothing has confirmed the time since a downtime or a clock jump. If the clock is right, run `minikv clock confirm`."
      - alert: MinikvJobFailing
        expr: minikv_job_failing > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Background job {{ $labels.name }} keeps failing on {{ $labels.instance }}"
          description: "Run `minikv status` on that node to see the error."
      - alert: MinikvQuotaNearlyUsed
        expr: max by (tenant) (minikv_tenant_used_bytes) > 0.95 * max by (tenant) (minikv_tenant_limit_bytes)
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "Tenant {{ $labels.tenant }} has used more than 95% of its storage quota"
          description: "Run `minikv usage` to see current usage, or `minikv quota set` to change the limit."
      - alert: MinikvAuditLosesRecords
        expr: increase(minikv_audit_lost_records_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lost audit records"
          description: "The records were dropped because writes to the store failed for too long. Run `minikv audit verify` to see the gap."
  # Every node reports these for the whole store.
  - name: minikv-store
    rules:
      - alert: MinikvNodeDown
        expr: max by (job) (minikv_store_nodes_down) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Nodes that are down: {{ $value }}"
          description: "They are stopped, frozen, unreachable or not scheduled. `minikv status` lists them, and shows what else may fail."
      - alert: MinikvUnavailable
        expr: max by (job) (minikv_store_available) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Some or all data is unavailable"
          description: "Run `minikv status` to see why."
      - alert: MinikvNodeLagging
        expr: max by (job) (minikv_store_nodes_lagging) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Nodes that have not caught up: {{ $value }}"
          description: "Writes may fail if another node stops. `minikv status` names them; check their disks and network links."
      - alert: MinikvStoreHasSlowDisk
        expr: max by (job) (minikv_store_slow_disks) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Disks that are slow: {{ $value }}"
          description: "They delay writes, and may be failing. `minikv status` names them."
      - alert: MinikvNeedsAttention
        expr: max by (job) (minikv_store_healthy) == 0
        for: 1h
        labels: { severity: info }
        annotations:
          summary: "The store has had a problem for an hour"
          description: "`minikv status` lists the problems and their fixes."
      - alert: MinikvNearlyFull
        expr: min by (job) (minikv_store_free_bytes / (minikv_store_usable_bytes + 1)) < 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the usable space is free"
          description: "Delete objects and noncurrent versions, or add capacity."
      - alert: MinikvCertificateExpiring
        expr: min by (job) (minikv_store_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A TLS certificate has less than 14 days left"
          description: "`minikv status` names it. Replace the files of `tls-cert` and `tls-key`; the server reloads them."
      - alert: MinikvCaExpiring
        expr: min by (job) (minikv_store_ca_certificate_expiry_timestamp_seconds) - time() < 90 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The automatic CA has less than 90 days left"
          description: "Clients need a renewed tls/ca.pem. `minikv status` shows the next step."
      - alert: MinikvNodeCertificateExpiring
        expr: min by (job) (minikv_store_node_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A node certificate has less than 14 days left"
          description: "Its automatic renewal is failing. `minikv status` names the node."
      - alert: MinikvBackupOverdue
        expr: max by (job) (minikv_backup_overdue) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A backup is overdue"
          description: "`minikv status` names the destination. Check the job that runs `minikv backup`."
      - alert: MinikvBackupDamaged
        expr: max by (job) (minikv_backup_damaged) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The verification of a backup found damage"
          description: "`minikv status` names the destination. Take a new backup, and verify it."
      - alert: MinikvStandbyLagging
        expr: max by (job) (minikv_standbys_lagging) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A standby is falling behind"
          description: "`minikv status` names it. On the standby, `minikv status --data-dir DIR` shows the last error."
      - alert: MinikvStandbyIncomplete
        expr: max by (job) (minikv_standbys_incomplete) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A standby lacks the data of some objects"
          description: "`minikv status --data-dir DIR` on the standby names them. Check the primary with `minikv verify --deep`."
  # A store without drives has none of these metrics. The sums assume that this Prometheus scrapes one cluster per job.
  - name: minikv-drives
    rules:
      - alert: MinikvDriveOffline
        expr: minikv_drive_online == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Drive {{ $labels.path }} on {{ $labels.instance }} is offline"
          description: "Run `minikv drive ls` to see why. Reconnect and mount the disk, or run `minikv drive replace {{ $labels.drive }} PATH` with a new one."
      - alert: MinikvDriveReadOnly
        expr: minikv_drive_writable == 0 and minikv_drive_online == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Drive {{ $labels.path }} on {{ $labels.instance }} takes no new data"
          description: "Run `minikv drive ls` to see why, and check the disk and its mount options."
      - alert: MinikvDriveErrors
        expr: increase(minikv_drive_errors_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Drive {{ $labels.path }} on {{ $labels.instance }} has I/O or checksum errors"
          description: "Check the disk with smartctl. If it is failing, run `minikv drive replace {{ $labels.drive }} PATH`."
      - alert: MinikvDriveNearlyFull
        expr: minikv_drive_free_bytes / minikv_drive_capacity_bytes < 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Less than 10% of drive {{ $labels.path }} on {{ $labels.instance }} is free"
          description: "Add a drive with `minikv drive add PATH`, or delete objects."
      - alert: MinikvDataDegraded
        expr: sum by (job) (minikv_erasure_degraded_bytes) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize1024 }}B of objects have less redundancy than their scheme provides"
          description: "Run `minikv erasure status` to see how many more drives may fail, and `minikv drive ls` to follow the rebuild."
      - alert: MinikvNoRedundancyLeft
        expr: min by (job) (minikv_erasure_drive_tolerance) == 0 and sum by (job) (minikv_erasure_degraded_bytes) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "One more drive failure would make objects unreadable"
          description: "Bring the offline drives and nodes back, or replace the drives now. `minikv erasure status` lists them."
      - alert: MinikvDataUnreadable
        expr: sum by (job) (minikv_erasure_unreadable_bytes) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize1024 }}B of objects are unreadable"
          description: "Too many drives are offline. Bring them back, and do not wipe them: the objects are readable again when the drives return."
      - alert: MinikvPackingStalled
        expr: sum by (job) (minikv_erasure_loose_bytes) > 0 and sum by (job) (increase(minikv_erasure_processed_bytes_total{by="pack"}[15m])) == 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize1024 }}B of objects are waiting to be packed, and nothing has been packed for 6 hours"
          description: "The data stays in the data directories until they are full. Run `minikv status` to see why."
