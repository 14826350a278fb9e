"""Compares the authorization decisions of minikv with those of a MinIO server. Start at `run`."""
