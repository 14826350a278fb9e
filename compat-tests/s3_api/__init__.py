"""Unusual S3 requests and signatures."""
