#!/usr/bin/env bash
# The AWS SDK for Java, with and without the AWS Common Runtime.
set -u
libraries=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}/java
command -v java >/dev/null && [ -d "$libraries" ] || exit 77
timeout 300 java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$libraries/*" "$(dirname "$0")/Checks.java"
