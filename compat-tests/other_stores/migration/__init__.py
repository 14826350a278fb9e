"""Moving from MinIO."""
