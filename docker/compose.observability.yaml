# Adds Prometheus with alerts, Grafana with a dashboard, and Jaeger with a trace of each request to a single node:
#
#   docker compose -f docker/compose.yaml -f docker/compose.observability.yaml up -d --build
#
# Grafana: http://127.0.0.1:3000. Prometheus, with alert status: http://127.0.0.1:9090. Jaeger: http://127.0.0.1:16686
services:
  minikv:
    environment:
      # Applies to the container network; on the host, port 9001 remains local-only.
      MINIKV_PUBLIC_METRICS: "true"
      OTEL_EXPORTER_OTLP_ENDPOINT: http://jaeger:4318
  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus, --storage.tsdb.retention.time=90d]
    ports:
      - "127.0.0.1:9090:9090"
    volumes:
      - ./observability/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./observability/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus
  grafana:
    image: grafana/grafana:12.1.1
    restart: unless-stopped
    environment:
      # All users of this machine have read-only access.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/minikv/dashboard.json
    ports:
      - "127.0.0.1:3000:3000"
    volumes:
      - ./observability/grafana/datasources.yml:/etc/grafana/provisioning/datasources/minikv.yml:ro
      - ./observability/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/minikv.yml:ro
      - ./observability/grafana/dashboard.json:/etc/grafana/minikv/dashboard.json:ro
  # Keeps traces in memory, so they are lost when it stops.
  jaeger:
    image: jaegertracing/jaeger:2.17.0
    restart: unless-stopped
    ports:
      - "127.0.0.1:16686:16686"
volumes:
  prometheus:
