#!/usr/bin/env bash
# Signed requests that proxies are known to change. Needs only Python.
exec python3 -m integrations.network.proxied_requests
