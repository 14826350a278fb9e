"""Stands in for the scheduler, the kubelet, the volume provisioner, DNS and kube-proxy.

Each pod has a machine and a network namespace of its own, and runs its first container in a root directory that holds its volumes.
A volume is a directory that lasts as long as its claim. Only readiness probes run, and an update of a Secret needs a new pod.
A pod is down while it has the annotation `stopped`. A pod with the kubectl image runs this machine's kubectl, as its service account.
"""

import base64
import contextlib
import http.client
import http.server
import json
import re
import shlex
import shutil
import ssl
import subprocess
import threading
import time
import traceback
from pathlib import Path
from typing import Any

Resource = dict[str, Any]
HOST, TOKEN, USER = "10.98.0.1", "sandbox", 65532
NAMESPACE = "/api/v1/namespaces/default"
RESTART_SECONDS = 10
# As the kubelet's probes do.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


class Api:
    def __init__(self) -> None:
        self.connection = http.client.HTTPSConnection(HOST, 6443, context=UNVERIFIED, timeout=60)
        self.used = time.monotonic()

    def __call__(self, path: str, method: str = "GET", body: Resource | None = None) -> Resource:
        """Returns nothing if the resource is missing, or was changed by someone else."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        # The server closes idle connections.
        if time.monotonic() - self.used > 10:
            self.connection.close()
        self.used = time.monotonic()
        try:
            headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
            self.connection.request(method, path if path[0] == "/" else f"{NAMESPACE}/{path}", json.dumps(body) if body else None, headers)
            response = self.connection.getresponse()
            found: Resource = json.load(response)
        except OSError:
            self.connection.close()
            raise
        if response.status >= 300 and response.status not in (404, 409):
            raise OSError(found)
        return found if response.status < 300 else {}


class Pod(threading.Thread):
    def __init__(self, pod: Resource, number: int, binary: str, claims: dict[str, str]) -> None:
        super().__init__(name=pod["metadata"]["name"], daemon=True)
        self.api, self.binary, self.claims = Api(), binary, claims
        self.metadata, self.spec, self.container = pod["metadata"], pod["spec"], pod["spec"]["containers"][0]
        self.link, self.address, self.root = f"pod{number}", f"10.98.{number // 250 + 1}.{number % 250 + 1}", Path(f"pods/{number}").absolute()
        self.deleted, self.is_ready, self.restarts = threading.Event(), False, 0
        self.is_stopped = False

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.api(f"secrets/{name}").get("data", {}).items()}

    def environment(self) -> dict[str, str]:
        env = {"PATH": "/usr/sbin:/usr/bin", "STATE_DIRECTORY": "/data"}
        for variable in self.container.get("env", []):
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                part, field = source["fieldRef"]["fieldPath"].split(".")
                env[variable["name"]] = getattr(self, part)[field]
            elif "secretKeyRef" not in source:
                env[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: env[found[1]], variable.get("value", ""))
            elif value := self.secret(source["secretKeyRef"]["name"]).get(source["secretKeyRef"]["key"]):
                env[variable["name"]] = value
        return env

    def prepare(self) -> list[str]:
        """Writes the script that runs a command in this pod."""
        shell(f"""ip netns add {self.link}; ip link add {self.link} up master pods type veth peer name eth0 netns {self.link}
            printf 'link set lo up\nlink set eth0 up\naddr add {self.address}/16 dev eth0\nroute add default via {HOST}\n' | ip -n {self.link} -b -
            mkdir -p {self.root}; cd {self.root}; mkdir -p usr/bin etc dev; touch usr/bin/minikv etc/hosts dev/null dev/random dev/urandom""")
        binds = {path: path for path in ("/lib", "/lib64", "/proc", "/dev/null", "/dev/random", "/dev/urandom", "/etc/hosts") if Path(path).exists()}
        binds["/usr/bin/minikv"] = self.binary
        volumes = {volume["name"]: volume for volume in self.spec.get("volumes", [])}
        for mount in self.container.get("volumeMounts", []):
            volume, path = volumes[mount["name"]], self.root / mount["mountPath"][1:]
            path.mkdir(parents=True)
            if "persistentVolumeClaim" in volume:
                binds[mount["mountPath"]] = self.claims[volume["persistentVolumeClaim"]["claimName"]]
            elif "secret" in volume:
                for key, value in self.secret(volume["secret"]["secretName"]).items():
                    (path / key).write_text(value)
        script = "".join(f"mount --mkdir --bind {shlex.quote(source)} {self.root}{target}; " for target, source in binds.items())
        command = ["env", "-i", *map("=".join, self.environment().items()), "nsenter", f"--net=/run/netns/{self.link}", "unshare", "--mount"]
        command += ["sh", "-ec", f'{script}exec chroot --userspec {USER}:{USER} {self.root} "$@"', "sh"]
        Path(f"pods/{self.name}.sh").write_text(f'exec {shlex.join(command)} "$@"\n')
        return command

    def report(self, is_ready: bool, state: Resource, phase: str = "Running") -> None:
        self.is_ready = is_ready
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        container = {"name": self.container["name"], "ready": is_ready, "restartCount": self.restarts, "state": state}
        conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]
        status = {"phase": phase, "podIP": self.address, "conditions": conditions, "containerStatuses": [container]}
        self.api(f"pods/{self.name}/status", "PATCH", {"status": status})

    def probe(self, get: Resource) -> bool:
        connection = http.client.HTTPConnection(self.address, 9001, timeout=5)
        if get["scheme"] == "HTTPS":
            connection = http.client.HTTPSConnection(self.address, 9001, timeout=5, context=UNVERIFIED)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", get["path"])
            return connection.getresponse().status == 200
        return False

    def run_container(self, command: list[str]) -> int:
        with (self.root / "log").open("a") as log:
            process = subprocess.Popen([*command, "minikv", *self.container["args"]], stdout=log, stderr=log, start_new_session=True)
        self.report(False, {"running": {}})
        probe, failures = self.container.get("readinessProbe"), 0
        while not self.deleted.wait(1) and process.poll() is None and not self.is_stopped:
            if probe:
                failures = 0 if self.probe(probe["httpGet"]) else failures + 1
                is_ready = failures < (probe["failureThreshold"] if self.is_ready else 1)
                if is_ready != self.is_ready:
                    self.report(is_ready, {"running": {}})
        self.is_ready = False
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(self.spec["terminationGracePeriodSeconds"])
        process.kill()
        return process.wait()

    def run_kubectl(self) -> int:
        token = self.api(f"serviceaccounts/{self.spec['serviceAccountName']}/token", "POST", {"spec": {}})["status"]["token"]
        self.report(False, {"running": {}})
        for container in [*self.spec.get("initContainers", []), self.container]:
            with (self.root / "log").open("a") as log:
                process = subprocess.Popen([*container["command"], "--token", token], stdout=log, stderr=log)
            while process.poll() is None and not self.deleted.wait(1):
                pass
            process.kill()
            if code := process.wait():
                return code
        return 0

    def run(self) -> None:
        command = self.prepare()
        while not self.deleted.is_set():
            code = self.run_kubectl() if "/kubectl:" in self.container["image"] else self.run_container(command)
            if self.spec["restartPolicy"] == "Never":
                self.report(False, {"terminated": {"exitCode": code}}, "Failed" if code else "Succeeded")
                self.deleted.wait()
            elif not self.deleted.is_set():
                self.report(False, {"waiting": {"reason": "CrashLoopBackOff"}})
                self.deleted.wait(RESTART_SECONDS if self.restarts else 0)
                while self.is_stopped and not self.deleted.wait(1):
                    pass
                self.restarts += 1
        shell(f"ip netns delete {self.link}")
        self.api(f"pods/{self.name}", "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}})


class Kubelet(threading.Thread):
    def __init__(self, binary: str, released: str) -> None:
        """The image tag `released` runs the second binary, and every other tag the first."""
        super().__init__(daemon=True)
        self.api, self.binary, self.released = Api(), binary, released
        self.pods: dict[str, Pod] = {}
        self.rules = ""

    def run(self) -> None:
        self.serve_logs()
        while True:
            try:
                self.reconcile()
            except OSError:
                traceback.print_exc()
            time.sleep(0.5)

    def provision(self) -> dict[str, str]:
        """Returns the directory of each usable claim."""
        usable, unclaimed = {}, set(Path("volumes").iterdir())
        for claim in self.api("persistentvolumeclaims")["items"]:
            name, size, path = claim["metadata"]["name"], claim["spec"]["resources"]["requests"], Path("volumes", claim["metadata"]["uid"])
            unclaimed.discard(path)
            if claim["status"].get("capacity") != size:
                path.mkdir(exist_ok=True)
                shutil.chown(path, USER, USER)
                self.api(f"persistentvolumeclaims/{name}/status", "PATCH", {"status": {"phase": "Bound", "capacity": size}})
            if "deletionTimestamp" not in claim["metadata"]:
                usable[name] = str(path.absolute())
        for path in unclaimed:
            shutil.rmtree(path)
        return usable

    def schedule(self, pod: Resource, claims: dict[str, str]) -> None:
        name, spec = pod["metadata"]["name"], pod["spec"]
        if any(one["persistentVolumeClaim"]["claimName"] not in claims for one in spec.get("volumes", []) if "persistentVolumeClaim" in one):
            return
        machine = spec["nodeName"] = "machine-" + name.rsplit("-", 1)[-1]
        self.api("/api/v1/nodes", "POST", {"metadata": {"name": machine}, "status": {"addresses": [{"type": "InternalIP", "address": HOST}]}})
        if self.api(f"pods/{name}/binding", "POST", {"metadata": {"name": name}, "target": {"name": machine}}):
            binary = self.released if spec["containers"][0]["image"].endswith(":released") else self.binary
            started = self.pods[pod["metadata"]["uid"]] = Pod(pod, len(self.pods), binary, claims)
            started.start()

    def reconcile(self) -> None:
        wanted = {pod["metadata"]["uid"]: pod for pod in self.api("pods")["items"] if "deletionTimestamp" not in pod["metadata"]}
        claims = self.provision()
        for uid in wanted.keys() - self.pods.keys():
            self.schedule(wanted[uid], claims)
        for uid in self.pods.keys() - wanted.keys():
            self.pods[uid].deleted.set()
        for uid in self.pods.keys() & wanted.keys():
            self.pods[uid].is_stopped = "stopped" in wanted[uid]["metadata"].get("annotations", {})
        services = [one for one in self.api("services")["items"] if one["spec"]["clusterIP"] != "None"]
        self.route(services)
        names = ["127.0.0.1 localhost", *(f"{one['spec']['clusterIP']} {one['metadata']['name']}.default.svc" for one in services)]
        names += [f"{pod.address} {pod.name}.{pod.spec.get('subdomain')}.default.svc" for pod in self.pods.values() if pod.is_alive()]
        # The file is mounted, so it cannot be replaced, and a reader must never find it empty.
        with Path("hosts").open("r+") as hosts:
            hosts.write("\n".join(names).ljust(4000, "\n"))

    def route(self, services: list[Resource]) -> None:
        """Sends each connection to a random ready pod, as kube-proxy does."""
        rules = "*nat\n-A POSTROUTING -m conntrack --ctstate DNAT -j MASQUERADE\n"
        for spec in (service["spec"] for service in services if "selector" in service["spec"]):
            ready = [pod for pod in self.pods.values() if pod.is_ready and spec["selector"].items() <= pod.metadata["labels"].items()]
            for index, pod in enumerate(ready):
                rule = f"-d {spec['clusterIP']} -m statistic --mode random --probability {1 / (len(ready) - index)} -j DNAT --to {pod.address}"
                rules += f"-A OUTPUT {rule}\n-A PREROUTING {rule}\n"
        if rules != self.rules:
            subprocess.run(["iptables-restore"], input=rules + "COMMIT\n", text=True, check=True)
            self.rules = rules

    def serve_logs(self) -> None:
        kubelet = self

        class Logs(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                pod = [pod for pod in list(kubelet.pods.values()) if pod.name == self.path.split("/")[3]][-1]
                self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + (pod.root / "log").read_bytes())

        logs, tls = http.server.ThreadingHTTPServer((HOST, 10250), Logs), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("certificates/apiserver.crt", "certificates/apiserver.key")
        logs.socket = tls.wrap_socket(logs.socket, server_side=True)
        threading.Thread(target=logs.serve_forever, daemon=True).start()
