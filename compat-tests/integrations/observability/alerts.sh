#!/usr/bin/env bash
# Checks the alerting rules with promtool, and tests them as the chart renders them.
set -euo pipefail
cd "$(dirname "$0")/../../.."
tools=${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci/alerts
[ -x "$tools/bin/helm" ] || micromamba create -y -q -p "$tools" -c conda-forge kubernetes-helm >/dev/null
# Installing the package would start a server. Distributions newer than Debian 12 package promtool separately.
[ -x "$tools/usr/bin/promtool" ] || (
  cd "$tools"
  apt-get update -qq
  package=$(apt-cache pkgnames promtool | grep -x promtool || echo prometheus)
  apt-get download -qq "$package"
  dpkg -x "$package"_*.deb .
)
PATH=$tools/bin:$tools/usr/bin:$PATH
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
helm template store packaging/helm/minikv --namespace objects --set metrics.serviceMonitor=true,metrics.prometheusRule=true \
  --show-only templates/alerts.yaml | sed '1,/^spec:/d' >"$work/rules.yml"
cp compat-tests/integrations/observability/alert-tests.yml "$work"
promtool check rules --lint-fatal docker/observability/alerts.yml "$work/rules.yml"
promtool test rules "$work/alert-tests.yml"
