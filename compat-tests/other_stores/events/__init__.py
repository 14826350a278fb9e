"""Event streams and MinIO's own clients, with minikv and with MinIO."""
