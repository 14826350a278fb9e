#!/usr/bin/env bash
# Starts a single-machine Kubernetes cluster and installs the chart in it. Run by kubernetes.sh.
#
#   etcd, API server, controllers, scheduler, kubelet, proxy     the real components
#   containerd                                                   with the image that compat-tests/deployment/containers/engine.sh has built
#   names of pods and services                                   served by dnsmasq, using data from the API server
set -Eeuo pipefail
here=$(realpath "$(dirname "$0")")
chart=$here/../../../packaging/helm/minikv
address=10.99.0.1
passed=0
say() { echo "ok: $1"; passed=$((passed + 1)); }
now() { date +%s; }
ended() {
  {
    echo "FAILED at line $1: $2"
    tail -n 3 ./*.log
    kubectl get all,pvc -o wide
    kubectl get events --sort-by .lastTimestamp | tail -15
    kubectl logs --tail 10 --prefix -l app.kubernetes.io/name=minikv
  } >&2 || true
}
trap 'ended $LINENO "$BASH_COMMAND"; trap - ERR' ERR
# shellcheck source=compat-tests/deployment/containers/polling.sh
source "$here/../containers/polling.sh"
SOON_SECONDS=120 SOON_INTERVAL=0.3
run() { "$@" >"$(basename "$1").log" 2>&1 & }

# The kubelet and its plugins write to system directories, so mount empty ones over them. The kubelet also changes the kernel's
# out-of-memory settings, unless they already have the values it expects.
for place in /var/lib /var/log /run /etc/cni; do mkdir -p "$place"; mount -t tmpfs none "$place"; done
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  echo "${setting#*=}" >"sysctl-$(basename "${setting%=*}")"
  mount --bind "sysctl-$(basename "${setting%=*}")" "/proc/sys/${setting%=*}"
done
for controller in /sys/fs/cgroup/*/; do mkdir -p "$controller/$CGROUP"; done 2>/dev/null || true
ip link add node type veth peer name network
ip addr add $address/24 dev node
ip link set node up
ip link set network up
ip route add default dev node
# Docker blocks traffic between pods.
iptables -P FORWARD ACCEPT

mkdir -p /etc/cni/net.d disks
cat >/etc/cni/net.d/net.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods", "isGateway": true, "ipMasq": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.98.0.0/24"}]], "routes": [{"dst": "0.0.0.0/0"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
cat >containerd.toml <<END
version = 2
root = "$PWD/containerd"
state = "$PWD/containerd-state"
[grpc]
  address = "$PWD/containerd.sock"
[plugins."io.containerd.internal.v1.opt"]
  path = "$PWD/containerd-opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "minikv-pause:1"
  restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "/usr/lib/cni"
  conf_dir = "/etc/cni/net.d"
END
run containerd --config containerd.toml
# The first process of each pod.
mkdir pause
printf '#include <unistd.h>\nint main(void) { for (;;) pause(); }\n' | gcc -static -O1 -x c -o pause/pause -
printf 'FROM scratch\nCOPY pause /\nENTRYPOINT ["/pause"]\n' | docker build -q -f - -t minikv-pause:1 pause >/dev/null 2>&1
version=$(sed -n 's/^appVersion: *"\?\([^"]*\)"\?$/\1/p' "$chart/Chart.yaml")
docker tag minikv "minikv:$version"
# For the tunnel of backups.
install -D "$(command -v kubectl)" kubectl/usr/bin/kubectl
# ldd omits the loader of a position-independent program that has no libraries.
loader=$(readelf -lW kubectl/usr/bin/kubectl | sed -n 's/.*interpreter: \(.*\)]/\1/p')
for library in $loader $(ldd kubectl/usr/bin/kubectl 2>/dev/null | grep -oE '/[^ ]+' || true); do install -D "$library" "kubectl$library"; done
tar -C kubectl -c . | docker import --change 'ENV PATH=/usr/bin' - kubectl:1 >/dev/null
docker save kubectl:1 minikv-pause:1 "minikv:$version" >images.tar
soon ctr --address containerd.sock --namespace k8s.io images import images.tar >soon-output.log

openssl genrsa -out accounts.key 2048 2>/dev/null
echo 'token,admin,admin,system:masters' >tokens
cat >kubeconfig <<END
{"apiVersion": "v1", "kind": "Config", "current-context": "here",
 "clusters": [{"name": "here", "cluster": {"server": "https://$address:6443", "insecure-skip-tls-verify": true}}],
 "users": [{"name": "admin", "user": {"token": "token"}}],
 "contexts": [{"name": "here", "context": {"cluster": "here", "user": "admin", "namespace": "objects"}}]}
END
export KUBECONFIG=$PWD/kubeconfig HOME=$PWD
run etcd --data-dir etcd
run kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $address --cert-dir certificates \
  --service-cluster-ip-range 10.97.0.0/24 --authorization-mode RBAC --token-auth-file tokens \
  --service-account-issuer https://kubernetes.default.svc --service-account-key-file accounts.key \
  --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP
soon kubectl get --raw /readyz >soon-output.log
run kube-controller-manager --kubeconfig kubeconfig --service-account-private-key-file accounts.key --leader-elect=false \
  --root-ca-file certificates/apiserver.crt
run kube-scheduler --kubeconfig kubeconfig --leader-elect=false
run kube-proxy --kubeconfig kubeconfig --hostname-override node --conntrack-max-per-core 0 --cluster-cidr 10.98.0.0/24
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupDriver: cgroupfs
cgroupRoot: /$CGROUP
failCgroupV1: false
failSwapOn: false
enforceNodeAllocatable: []
evictionHard: { memory.available: 0% }
containerRuntimeEndpoint: unix://$PWD/containerd.sock
clusterDomain: cluster.local
clusterDNS: [$address]
END
run kubelet --config kubelet.yaml --kubeconfig kubeconfig --hostname-override node --node-ip $address
soon kubectl wait --for condition=Ready node/node --timeout 1s >soon-output.log
say "a Kubernetes $(kubectl version -o json | sed -n 's/.*"gitVersion": "\(.*\)".*/\1/p' | tail -1) runs"

kubectl create namespace objects >/dev/null
for number in 0 1 2 3 4; do
  mkdir "disks/$number"
  kubectl create -f - >/dev/null <<END
apiVersion: v1
kind: PersistentVolume
metadata: { name: disk-$number }
spec:
  capacity: { storage: 100Gi }
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  local: { path: $PWD/disks/$number }
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [node] }] }] } }
END
done
# The DNS names that CoreDNS would provide: for services, and for the pods of a headless service.
names() {
  kubectl get services -A -o go-template='{{range .items}}{{if ne .spec.clusterIP "None"}}{{.spec.clusterIP}} {{.metadata.name}}.{{.metadata.namespace}}.svc.cluster.local
{{end}}{{end}}'
  kubectl get pods -A -o go-template='{{range .items}}{{if and .status.podIP .spec.subdomain}}{{.status.podIP}} {{.spec.hostname}}.{{.spec.subdomain}}.{{.metadata.namespace}}.svc.cluster.local
{{end}}{{end}}'
}
touch hosts
run dnsmasq --keep-in-foreground --no-resolv --no-hosts --addn-hosts="$PWD/hosts" --local=/cluster.local/ \
  --listen-address=$address --bind-interfaces --user=root --log-facility=-
dns=$!
(
  trap - ERR
  while sleep 0.5; do
    if names >hosts.new 2>/dev/null && ! cmp -s hosts.new hosts; then cat hosts.new >hosts; kill -HUP $dns; fi
  done
) &

started=$(now)
# All pods are on one machine here.
helm install store "$chart" --namespace objects --set antiAffinity=soft --set 'buckets={photos}' \
  --wait --timeout 3m >notes
say "the chart is installed, and its three nodes are ready, after $(($(now) - started)) s"
kubectl exec store-minikv-0 -- /usr/bin/minikv cluster status >status
[ "$(grep -c ' active ' status)" = 3 ]

secret() { kubectl get secret store-minikv-root -o go-template="{{index .data \"$1\" | base64decode}}"; }
AWS_ACCESS_KEY_ID=$(secret access-key)
AWS_SECRET_ACCESS_KEY=$(secret secret-key)
AWS_ENDPOINT_URL=http://$(kubectl get service store-minikv -o go-template='{{.spec.clusterIP}}'):9000
export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_ENDPOINT_URL AWS_DEFAULT_REGION=us-east-1 AWS_EC2_METADATA_DISABLED=true
head -c 3000000 /dev/urandom >file
aws s3 cp --only-show-errors file s3://photos/file
say "a file is uploaded through the service to the bucket that the chart created"
started=$(now)
kubectl rollout restart statefulset/store-minikv >/dev/null
kubectl rollout status statefulset/store-minikv --timeout 4m >/dev/null
aws s3 cp --only-show-errors s3://photos/file back
cmp file back
say "all nodes are replaced one by one in $(($(now) - started)) s, and the file still exists"
for tls in false true; do
  helm upgrade store "$chart" --namespace objects --reuse-values --wait --timeout 4m \
    --set "tls.auto=$tls,backup.enabled=true,backup.size=1Gi,backup.kubectlImage=kubectl:1" >notes
  kubectl create job "backup-$tls" --from cronjob/store-minikv-backup >/dev/null
  kubectl wait --for condition=Complete "job/backup-$tls" --timeout 3m >/dev/null ||
    { kubectl logs --all-containers "job/backup-$tls" >&2; false; }
  kubectl exec store-minikv-1 -- /usr/bin/minikv status >status
  grep -q 'to /backup' status
  say "the CronJob takes a backup with tls.auto=$tls: $(kubectl logs -c backup "job/backup-$tls" | tail -1)"
done
helm install west "$chart" --namespace objects --set replicas=1,rootCredentials.existingSecret=store-minikv-root \
  --set standby.primary=https://store-minikv.objects.svc:9001,standby.caSecret=store-minikv-tls --wait --timeout 3m >notes
is_followed() { grep -q 'west-minikv-0 is .* behind' <(kubectl exec store-minikv-1 -- /usr/bin/minikv status); }
soon is_followed
helm upgrade west "$chart" --namespace objects --reuse-values --set standby.promote=true >notes
is_refused() { grep -q 'still responds' <(kubectl logs west-minikv-0 -c promote 2>&1); }
soon is_refused
sleep 5
[ "$(kubectl get pod west-minikv-0 -o jsonpath='{.status.initContainerStatuses[0].restartCount}')" = 0 ]
helm upgrade west "$chart" --namespace objects --reuse-values --set standby.promote=false --wait --timeout 3m >notes
say "a refused promotion is not retried, and can be withdrawn"
kubectl delete statefulset store-minikv --cascade=foreground >/dev/null
helm upgrade west "$chart" --namespace objects --reuse-values --set standby.promote=true --wait --timeout 3m >notes
kubectl rollout restart statefulset/west-minikv >/dev/null
kubectl rollout status statefulset/west-minikv --timeout 3m >/dev/null
AWS_ENDPOINT_URL=http://$(kubectl get service west-minikv -o go-template='{{.spec.clusterIP}}'):9000
soon aws s3 cp --only-show-errors s3://photos/file promoted
cmp file promoted
say "a standby follows the cluster, takes over, and serves the file after a restart"
echo "$passed passed, 0 failed"
