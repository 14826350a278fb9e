global:
  scrape_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: minikv
    # List the HTTP address of every node and gateway.
    static_configs:
      - targets: ["minikv:9001"]
