"""Reverse proxies, the signed headers that they drop, and listen addresses."""
