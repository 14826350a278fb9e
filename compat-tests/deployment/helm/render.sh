#!/usr/bin/env bash
# Renders the chart's main configurations and validates every resource against the Kubernetes schemas: render.sh PYTHON
# PYTHON must have the kubernetes-validate and pyyaml packages.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
python=$1
chart=$here/../../../packaging/helm/minikv
if ! command -v helm >/dev/null; then
  tools=${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci/helm
  [ -x "$tools/bin/helm" ] || micromamba create -y -q -p "$tools" -c conda-forge kubernetes-helm >/dev/null ||
    { echo "skipped: helm was not found and could not be installed"; exit 0; }
  PATH=$tools/bin:$PATH
fi
helm lint --strict --quiet "$chart"
rendered=$(mktemp -d)
trap 'rm -r "$rendered"' EXIT
render() { local name=$1; shift; helm template store "$chart" --namespace objects "$@" >"$rendered/$name.yaml"; }
render default
render backup --set backup.enabled=true
render unencrypted --set backup.enabled=true,backup.s3.url=s3://vault,backup.s3.endpoint=https://a,backup.s3.existingSecret=keys,backup.s3.allowUnencrypted=true
[ "$(grep -l -e --allow-unencrypted "$rendered"/*.yaml)" = "$rendered/unencrypted.yaml" ] || { echo "allowUnencrypted is ignored" >&2; exit 1; }
standby=standby.primary=https://a:9001,standby.caSecret=ca,rootCredentials.existingSecret=root
render standby --set "$standby,replicas=1,backup.enabled=true,metrics.serviceMonitor=true"
render promoted --set "$standby,replicas=1,standby.promote=true"
render one --set replicas=1,networkPolicy=false
grep -q MINIKV_ADVERTISE_ADDR "$rendered/one.yaml" || { echo "no pod could join a single one" >&2; exit 1; }
render relaxed --set 'replicas=1,config=fsync = "never",tls.auto=true'
if grep -q MINIKV_ADVERTISE_ADDR "$rendered/relaxed.yaml"; then echo "a cluster does not start with a relaxed fsync" >&2; exit 1; fi
render issued --set tls.certManager.issuerRef.name=internal,metrics.serviceMonitor=true
render all --values "$here/all-features.yaml"
# Flux appends a revision to the version. The second label is cut just after a dot.
packaged() { # FILE RELEASE VERSION
  helm package "$chart" --version "$3" --app-version "$3" --destination "$rendered" >/dev/null
  helm template "$2" "$rendered/minikv-$3.tgz" --namespace objects --set backup.enabled=true,image.tag=v1 >"$rendered/$1.yaml"
}
packaged flux true 0.5.0+087b605ce3dd
packaged long "minikv.$(printf 'a%.0s' {1..41})--end" "0.5.0-$(printf 'b%.0s' {1..49}).1+087b605ce3dd"
packaged digit 3d-models 0.5.0
"$python" "$here/rendered_resources.py" "$rendered"/*.yaml
# Argo CD passes the cluster's version and kinds, but has no `lookup`.
argo() { helm template 3d-models "$chart" --api-versions apps/v1/StatefulSet --kube-version "$@" -s templates/services.yaml 2>&1; }
grep -q 'name: 3d-models-minikv$' <<<"$(argo 1.36.0)" || { echo "a working release was renamed" >&2; exit 1; }
grep -q 'set fullnameOverride' <<<"$(argo 1.35.0)" || { echo "Kubernetes 1.36 would rename this release" >&2; exit 1; }
grep -q 'name: models$' <<<"$(argo 1.35.0 --set fullnameOverride=models)" || { echo "fullnameOverride is ignored" >&2; exit 1; }
limit='ingress.annotations.nginx\.org/client-max-body-size=5g'
render limited --values "$here/all-features.yaml" --set-string "$limit"
grep -q 'nginx.org/client-max-body-size: 5g' "$rendered/limited.yaml" || { echo "an annotation did not override the chart's default" >&2; exit 1; }
for wrong in replicas=2 "$standby" storage.size=big drives.count=-1 images.tag=x ingress.enabled=true 'buckets={A}' 'buckets={abc:all}' tls.auto=true,tls.existingSecret=x; do
  if helm template store "$chart" --set "$wrong" >/dev/null 2>&1; then echo "$wrong was not rejected" >&2; exit 1; fi
done
echo "30 passed, 0 failed: the chart"
