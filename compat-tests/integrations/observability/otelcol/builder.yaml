# A collector made only of official OpenTelemetry components. compat-tests/integrations/observability/traces.sh builds it.
dist:
  name: otelcol-minikv
  description: Prints the traces that it receives
  output_path: ./out
receivers:
  - gomod: go.opentelemetry.io/collector/receiver/otlpreceiver v0.166.0
exporters:
  - gomod: go.opentelemetry.io/collector/exporter/debugexporter v0.166.0
providers:
  # The collector does not start without its default provider.
  - gomod: go.opentelemetry.io/collector/confmap/provider/envprovider v1.72.0
  - gomod: go.opentelemetry.io/collector/confmap/provider/fileprovider v1.72.0
