# Unit tests for promtool, of the chart's rules for the release "store" in the namespace "objects".
rule_files: [rules.yml]
tests:
  - name: a pod is Pending, and the backup is overdue
    interval: 1m
    input_series:
      - { series: 'minikv_ready{namespace="objects",service="store-minikv-nodes",pod="0"}', values: 1+0x20 }
      - { series: 'minikv_ready{namespace="objects",service="store-minikv-nodes",pod="1"}', values: 1+0x20 }
      - { series: 'minikv_store_nodes_down{namespace="objects",service="store-minikv-nodes"}', values: 1+0x20 }
      - { series: 'minikv_backup_overdue{namespace="objects",service="store-minikv-nodes"}', values: 1+0x20 }
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="MinikvNodeDown"}', value: 1 }
          - { labels: '{alertname="MinikvPodsMissing"}', value: 1 }
          - { labels: '{alertname="MinikvBackupOverdue"}', value: 1 }
  - name: a standby is late briefly, and then falls behind and lacks data
    interval: 1m
    input_series:
      - { series: 'minikv_standbys_lagging{namespace="objects",service="store-minikv-nodes"}', values: 1+0x3 0+0x5 1+0x10 }
      - { series: 'minikv_standbys_incomplete{namespace="objects",service="store-minikv-nodes"}', values: 0+0x9 1+0x10 }
    promql_expr_test:
      - { expr: *firing, eval_time: 3m, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"MinikvStandby.*"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="MinikvStandbyLagging"}', value: 1 }
          - { labels: '{alertname="MinikvStandbyIncomplete"}', value: 1 }
  - name: a node lags briefly after a restart, and later stays behind
    interval: 1m
    input_series:
      - { series: 'minikv_store_nodes_lagging{namespace="objects",service="store-minikv-nodes",pod="0"}', values: 1+0x8 0+0x2 1+0x12 0+0x2 }
      - { series: 'minikv_store_nodes_lagging{namespace="objects",service="store-minikv-nodes",pod="1"}', values: 1+0x8 0+0x2 1+0x12 0+0x2 }
    alert_rule_test:
      - { alertname: MinikvNodeLagging, eval_time: 8m, exp_alerts: [] }
      - { alertname: MinikvNodeLagging, eval_time: 21m, exp_alerts: [] }
      - alertname: MinikvNodeLagging
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: warning, namespace: objects, service: store-minikv-nodes }
            exp_annotations:
              summary: "Nodes that have not caught up: 1"
              description: "Writes may fail if another node stops. `minikv status` names them; check their disks and network links."
      - { alertname: MinikvNodeLagging, eval_time: 25m, exp_alerts: [] }
  - name: a disk is slow for a while, and later two stay slow
    interval: 1m
    input_series:
      - { series: 'minikv_store_slow_disks{namespace="objects",service="store-minikv-nodes",pod="0"}', values: 1+0x28 0+0x2 2+0x32 0+0x2 }
      - { series: 'minikv_store_slow_disks{namespace="objects",service="store-minikv-nodes",pod="1"}', values: 1+0x28 0+0x2 2+0x32 0+0x2 }
    alert_rule_test:
      - { alertname: MinikvStoreHasSlowDisk, eval_time: 28m, exp_alerts: [] }
      - { alertname: MinikvStoreHasSlowDisk, eval_time: 61m, exp_alerts: [] }
      - alertname: MinikvStoreHasSlowDisk
        eval_time: 62m
        exp_alerts:
          - exp_labels: { severity: warning, namespace: objects, service: store-minikv-nodes }
            exp_annotations:
              summary: "Disks that are slow: 2"
              description: "They delay writes, and may be failing. `minikv status` names them."
      - { alertname: MinikvStoreHasSlowDisk, eval_time: 65m, exp_alerts: [] }
  - name: certificates enter their warning periods after ten minutes
    interval: 1m
    input_series:
      - { series: 'minikv_store_certificate_expiry_timestamp_seconds{namespace="objects",service="store-minikv-nodes"}', values: 1210200+0x20 }
      - { series: 'minikv_store_ca_certificate_expiry_timestamp_seconds{namespace="objects",service="store-minikv-nodes"}', values: 7776600+0x20 }
      - { series: 'minikv_store_node_certificate_expiry_timestamp_seconds{namespace="objects",service="store-minikv-nodes"}', values: 1210200+0x20 }
    promql_expr_test:
      - { expr: &expiring 'count by (alertname) (ALERTS{alertname=~".*Expiring"})', eval_time: 9m, exp_samples: [] }
      - expr: *expiring
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="MinikvCertificateExpiring"}', value: 1 }
          - { labels: '{alertname="MinikvCaExpiring"}', value: 1 }
          - { labels: '{alertname="MinikvNodeCertificateExpiring"}', value: 1 }
  - name: no pod has ever run
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [{ labels: '{alertname="MinikvPodsMissing"}', value: 1 }] }
  - name: only another release has problems
    interval: 1m
    input_series:
      - { series: 'minikv_ready{namespace="objects",service="store-minikv-nodes",pod="0"}', values: 1+0x20 }
      - { series: 'minikv_ready{namespace="objects",service="store-minikv-nodes",pod="1"}', values: 1+0x20 }
      - { series: 'minikv_ready{namespace="objects",service="store-minikv-nodes",pod="2"}', values: 1+0x20 }
      - { series: 'minikv_store_nodes_down{namespace="objects",service="other-minikv-nodes"}', values: 1+0x20 }
      - { series: 'up{job="minikv",namespace="objects",service="other-minikv-nodes"}', values: 0+0x20 }
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [] }
