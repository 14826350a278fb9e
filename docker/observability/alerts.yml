# For Prometheus and everything that reads its rules. What to do about each: docs/operations.md.
groups:
  - name: minikv
    rules:
      - alert: MinikvDown
        expr: up{job="minikv"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The process is gone, or its port 9001 cannot be reached. Its log says why it ended."
      - alert: MinikvNotReady
        expr: minikv_ready == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} takes no requests"
          description: "`minikv status`, or /readyz?verbose on its HTTP port, names the reason."
      - alert: MinikvDamage
        expr: minikv_damaged_items > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged items"
          description: "`minikv status` lists them, `minikv repair` repairs what has another copy."
      - alert: MinikvDiskFillsUp
        expr: minikv_disk_free_bytes / minikv_disk_capacity_bytes < 0.1 or predict_linear(minikv_disk_free_bytes[6h], 86400) < 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, or will be within a day"
          description: "On a full disk new objects are refused (507); reads and deletes go on."
      - alert: MinikvErrors
        expr: sum by (instance) (rate(minikv_s3_requests_total{code_class="5xx"}[5m])) > 0.01 * sum by (instance) (rate(minikv_s3_requests_total[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} answers more than 1 % of its requests with an error of its own"
          description: "The log has a line for each, with the request id that the client got."
      - alert: MinikvSlowDisk
        expr: rate(minikv_fsync_duration_seconds_sum{stream="meta"}[5m]) / rate(minikv_fsync_duration_seconds_count{stream="meta"}[5m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "An fsync takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "Every write waits for one. Look for other programs on that disk, and at its health."
      - alert: MinikvJobFailing
        expr: minikv_job_failing > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The background job {{ $labels.name }} keeps failing on {{ $labels.instance }}"
          description: "`minikv status` on that node shows the error."
      - alert: MinikvQuotaNearlyUsed
        expr: max by (tenant) (minikv_tenant_used_bytes) > 0.95 * max by (tenant) (minikv_tenant_limit_bytes)
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "Tenant {{ $labels.tenant }} has used 95 % of its quota"
          description: "`minikv usage` shows who uses how much, `minikv quota set` changes the limit."
      - alert: MinikvAuditLosesRecords
        expr: increase(minikv_audit_lost_records_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lost records of the audit trail"
          description: "The store did not take them for too long. `minikv audit verify` shows the gap."
