#!/usr/bin/env bash
# Installs the chart in a real single-machine Kubernetes cluster: kubernetes.sh [--must] BINARY
# Run as root. See compat-tests/deployment/containers/engine.sh for --must and the environment, and kubernetes-inside.sh for the tests.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
tools=${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci/kubernetes
export PATH=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}/venv/bin:$tools/bin:$PATH
[ -x "$tools/bin/kubelet" ] ||
  micromamba create -y -q -p "$tools" -c conda-forge "kubernetes=1.34" etcd kubernetes-helm >/dev/null
# Only the programs are needed: pods get addresses from the plugins and DNS names from dnsmasq.
command -v dnsmasq >/dev/null && [ -x /usr/lib/cni/bridge ] ||
  { apt-get update -q && apt-get install -qy --no-install-recommends containernetworking-plugins dnsmasq-base; } >/dev/null
exec "$here/../containers/engine.sh" "$@" "$here/kubernetes-inside.sh"
