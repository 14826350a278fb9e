"""Compares how minikv and MinIO read variations of valid S3 requests."""
