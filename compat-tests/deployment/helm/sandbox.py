"""Runs a command beside a real Kubernetes API server and controllers: sandbox.py DIRECTORY BINARY RELEASED_BINARY COMMAND...

Run it as root, with PYTHONPATH=compat-tests, and iptables, etcd, kube-apiserver, kube-controller-manager, kubectl and helm on the path. DIRECTORY must not exist.
Everything runs in new namespaces, without a route to the outside, and ends with the command. Pods run only in the Kubernetes
namespace `default` (see kubelet.py). From another terminal, use `DIRECTORY/enter COMMAND...`.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from kubelet import HOST, TOKEN, Api, Kubelet, shell

from harness import Process

# There is no container runtime to stream from, so this script handles `kubectl exec POD -- COMMAND`.
KUBECTL = """#!/bin/bash
[[ " $* " == *" exec "*" -- "* ]] || exec {kubectl} "$@"
while [ "$1" != -- ]; do [ ! -f "{work}/pods/${{1#pod/}}.sh" ] || pod=${{1#pod/}}; shift; done
exec sh "{work}/pods/${{pod:?no such pod}}.sh" "${{@:2}}"
"""


def start(line: str) -> Process:
    return Process(line.split(), Path(line.split()[0] + ".log"), os.environ)


def write_script(path: str, text: str) -> None:
    Path(path).write_text(text)
    Path(path).chmod(0o755)


def start_control_plane() -> None:
    shell(f"""mkdir bin pods volumes; echo 127.0.0.1 localhost >hosts; mount --bind hosts /etc/hosts; mount -t tmpfs none /run
        ip link set lo up; ip link add pods up address 02:00:00:00:00:01 type bridge; ip addr add {HOST}/16 dev pods
        ip route add local 10.97.0.0/24 dev lo; echo 1 >/proc/sys/net/ipv4/ip_forward
        openssl ecparam -name prime256v1 -genkey -noout -out accounts.key; echo {TOKEN},admin,admin,system:masters >tokens""")
    config = {
        "current-context": "sandbox",
        "clusters": [{"name": "sandbox", "cluster": {"server": f"https://{HOST}:6443", "certificate-authority": "certificates/apiserver.crt"}}],
        "users": [{"name": "admin", "user": {"token": TOKEN}}],
        "contexts": [{"name": "sandbox", "context": {"cluster": "sandbox", "user": "admin", "namespace": "default"}}],
    }
    Path("kubeconfig").write_text(json.dumps(config))
    start("etcd --data-dir /run/etcd")
    server = start(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {HOST} --cert-dir certificates --token-auth-file tokens
        --service-cluster-ip-range 10.97.0.0/24 --service-account-issuer https://kubernetes.default.svc --service-account-key-file accounts.key
        --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP --authorization-mode RBAC""")
    certificate, probe = Path("certificates/apiserver.crt"), ["kubectl", "get", "--raw", "/readyz"]
    server.ready_when(lambda: certificate.exists() and subprocess.run(probe, capture_output=True, check=False).returncode == 0, interval=2)
    start("""kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0
        --controllers statefulset,job,garbagecollector,pvc-protection,serviceaccount,disruption""")
    api, metadata = Api(), {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    api("/apis/storage.k8s.io/v1/storageclasses", "POST", {"metadata": metadata, "provisioner": "sandbox", "allowVolumeExpansion": True})
    api("/api/v1/namespaces/default", "PATCH", {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})


def main() -> None:
    if os.getpid() != 1:
        os.environ["SANDBOX_PID"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.argv])
    work, binary, released = map(os.path.abspath, sys.argv[1:4])
    outside, pid = Path.cwd(), os.environ["SANDBOX_PID"]
    Path(work).mkdir()
    os.chdir(work)
    env = {"KUBECONFIG": f"{work}/kubeconfig", "KUBECACHEDIR": f"{work}/cache", "PATH": f"{work}/bin:{os.environ['PATH']}"}
    env |= {"NO_PROXY": "*", "no_proxy": "*", "AWS_EC2_METADATA_DISABLED": "true"}
    os.environ.update(env)
    start_control_plane()
    write_script("bin/kubectl", KUBECTL.format(kubectl=shutil.which("kubectl"), work=work))
    Kubelet(binary, released).start()
    enter = f'nsenter --target {pid} --net --mount --pid=/proc/{pid}/ns/pid_for_children env -C "$PWD"'
    write_script("enter", f'#!/bin/sh\nexec {enter} {shlex.join(map("=".join, env.items()))} "$@"\n')
    sys.exit(subprocess.run(sys.argv[4:], cwd=outside, check=False).returncode)


if __name__ == "__main__":
    main()
