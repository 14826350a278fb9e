"""Scales and upgrades the chart with the manual's commands. Run it in sandbox.py: scaling.py RELEASED_CHART [TEST...]"""

import base64
import contextlib
import json
import random
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3  # type: ignore[import-untyped]

ROOT = Path(__file__).resolve().parents[3]
CHART = "packaging/helm/minikv"
UPGRADE = f"helm upgrade store {CHART} --reuse-values"
MINIKV = "kubectl exec store-minikv-0 -- minikv"
STARTED = time.monotonic()


def run(script: str, fails: bool = False) -> str:
    done = subprocess.run(["bash", "-ec", script], cwd=ROOT, capture_output=True, text=True, timeout=1200, check=False)
    assert (done.returncode != 0) == fails, f"{script}\nexited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr if fails else done.stdout


def follow(words: str) -> None:
    (block,) = (block for block in re.findall(r"```sh\n(.*?)```", (ROOT / "docs/operations/kubernetes.md").read_text(), re.DOTALL) if words in block)
    run(block)


def say(what: str) -> None:
    print(f"{time.monotonic() - STARTED:4.0f} s  {what}", flush=True)


def wait(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 600
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(3)
    say(what)


def members() -> dict[str, int]:
    nodes = json.loads(run(f"{MINIKV} cluster status --json"))["nodes"]
    return {node["address"].split(".")[0]: node["id"] for node in nodes if node["state"] != "gone"}


def settle(count: int) -> None:
    run("kubectl rollout status statefulset/store-minikv --timeout 10m")
    wait(f"{count} nodes are up", lambda: f"{count} of {count} nodes up" in (text := run(f"{MINIKV} cluster status")) and "moving" not in text)


def pods(field: str) -> list[str]:
    return run(f"kubectl get pods -l app.kubernetes.io/name=minikv -o 'jsonpath={{.items[*].{field}}}'").split()


def secret(name: str) -> dict[str, str]:
    data = json.loads(run(f"kubectl get secret {name} --ignore-not-found -o jsonpath={{.data}}") or "{}")
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


@contextlib.contextmanager
def client() -> Iterator[Any]:
    """Has boto3's default of five attempts."""
    keys, tls = secret("store-minikv-root"), secret("store-minikv-tls")
    with tempfile.NamedTemporaryFile() as ca:
        Path(ca.name).write_text(tls.get("ca.crt", ""))
        session = boto3.Session(keys["access-key"], keys["secret-key"], region_name="us-east-1")
        yield session.client("s3", endpoint_url=f"{'https' if tls else 'http'}://store-minikv.default.svc:9000", verify=ca.name)


def body(number: int) -> bytes:
    return random.Random(number).randbytes(1_200_000 if number % 50 == 0 else 90_000 if number % 10 == 0 else 500)


def put(s3: Any, number: int) -> None:
    s3.put_object(Bucket="photos", Key=str(number), Body=body(number))


def verify(s3: Any, number: int) -> None:
    assert s3.get_object(Bucket="photos", Key=str(number))["Body"].read() == body(number), f"object {number} differs"


@contextlib.contextmanager
def load() -> Iterator[None]:
    stop = threading.Event()

    def work() -> int:
        count = 0
        try:
            while not stop.wait(0.2):
                put(s3, count)
                count += 1
                verify(s3, random.randrange(count))
        finally:
            say(f"the load ended after {2 * count} requests")
        return count

    with client() as s3, ThreadPoolExecutor() as pool:
        written = pool.submit(work)
        try:
            yield
        finally:
            stop.set()
        for number in range(written.result()):
            verify(s3, number)


def check_without_lookup(replicas: int, values: str, result: str) -> str:
    """Runs the hook as Argo CD does, and returns its log."""
    job = run(f"helm template store {CHART} --set replicas={replicas},{values} -s templates/scale-down.yaml | kubectl apply -o name -f -").strip()
    return run(f"kubectl wait {job} --for condition={result} --timeout 3m; kubectl logs {job}; kubectl delete {job}")


def scale_down_is_refused(values: str) -> str:
    """Returns the commands that the refusal gives."""
    assert "cannot shrink" in run(f"{UPGRADE} --set replicas=1", fails=True)
    assert "cluster drain store-minikv-3" in check_without_lookup(3, values, "Failed")
    assert "cannot shrink" in run("helm rollback store 1", fails=True)
    run("kubectl delete secret -l owner=helm,name=store,status=pending-rollback")
    refusal = run(f"{UPGRADE} --set replicas=3", fails=True)
    assert run("kubectl get statefulset store-minikv -o jsonpath={.spec.replicas}") == "5"
    say("scaling down is refused")
    return "\n".join(re.findall(r"(?m)^ +kubectl .*", refusal))


def removed_pods_stay_out() -> None:
    run("kubectl delete pod store-minikv-4")
    for pod in ("store-minikv-3", "store-minikv-4"):
        run(f"kubectl wait pod/{pod} --for create; kubectl wait pod/{pod} --for jsonpath={{.status.containerStatuses[0].state.waiting}} --timeout 3m")
        log = run(f"kubectl logs {pod}")
        assert "lower `replicas`" in log and "cluster recover" not in log, log
    assert len(members()) == 3
    say("removed pods stay out, whether restarted or recreated")


def scales_both_ways(values: str = "drives.count=0") -> None:
    has_drives = "drives.count=0" not in values
    run(f"helm install store {CHART} --set 'replicas=1,buckets={{photos,assets:download}},{values}'")
    settle(1)
    with load():
        follow("replicas=5")
        settle(5)
        follow("delete pvc")
        wait("pod 1 has replaced its node", lambda: members().get("store-minikv-1") == 6)
        settle(5)
        commands = scale_down_is_refused(values)
        if has_drives:
            run(f"{MINIKV} drive flush")
            follow("replicas=3")
        else:
            run(commands)
            removed_pods_stay_out()
            run(f"{UPGRADE} --set replicas=3")
        settle(3)
        follow("replicas=5")
        settle(5)
        assert members()["store-minikv-4"] > 6
        drives = json.loads(run(f"{MINIKV} drive ls --json"))["drives"]
        assert [drive["state"] for drive in drives] == ["online"] * 10 * has_drives, drives


def scales_with_drives_and_tls() -> None:
    scales_both_ways("drives.count=2,tls.auto=true")


def install_released(values: str) -> None:
    run(f"helm install store {sys.argv[1]} --set 'image.tag=released,buckets={{photos}},{values}' --wait")


def released_pod_grows_in_one_upgrade() -> None:
    install_released("replicas=1,drives.count=2")
    with client() as s3:
        put(s3, 0)
        run(f"{UPGRADE} --set image.tag=new,replicas=3")
        settle(3)
        verify(s3, 0)


def growing_release_upgrades_without_lookup() -> None:
    assert "not checked" in check_without_lookup(3, "image.tag=new", "Complete")
    run("kubectl create secret generic store-minikv-root --from-literal access-key=admin --from-literal secret-key=a-secret-of-this-test")
    values = "rootCredentials.existingSecret=store-minikv-root"
    install_released(f"replicas=1,{values}")
    with client() as s3:
        put(s3, 0)
        run(f"helm upgrade store {sys.argv[1]} --reuse-values --set replicas=3; kubectl wait pod/store-minikv-2 --for create")
        run(f"helm template store {CHART} --set {values} | kubectl apply -f -")
        settle(3)
        verify(s3, 0)


def install_released_cluster() -> None:
    install_released('replicas=3,state.users[0].name=app,config=region = "us-east-1",users[0].accessKey=ALICESKEY,users[0].secretKey=a-long-secret')
    wait("the data has three replicas", lambda: json.loads(run(f"{MINIKV} cluster status --json"))["copies"] == 3)
    settle(3)


def released_cluster_upgrades_and_its_volumes_grow() -> None:
    install_released_cluster()
    with load():
        run(f"{UPGRADE} --set image.tag=new")
        settle(3)
        before = pods("metadata.uid")
        follow("--cascade=orphan")
        settle(3)
        assert pods("metadata.uid") == before, "the pods were restarted"


def stop_pod(ordinal: int) -> None:
    run(f"kubectl annotate pod store-minikv-{ordinal} stopped=true; kubectl wait pod/store-minikv-{ordinal} --for condition=Ready=false --timeout 2m")


def upgrade_waits(tag: str) -> None:
    before = pods("metadata.uid")
    notes = run(f"{UPGRADE} --set image.tag={tag}")
    observed = "kubectl get statefulset store-minikv -o jsonpath='{.metadata.generation} {.status.observedGeneration}'"
    wait("the controller has seen the upgrade", lambda: len(set(run(observed).split())) == 1)
    assert not pods("metadata.deletionTimestamp") and pods("metadata.uid") == before, "the upgrade stopped a second pod"
    assert "PAUSED" in notes, notes
    wait("the job runs", lambda: "Running" in run("kubectl get pods -l app.kubernetes.io/name=minikv-resume"))
    assert pods("metadata.uid") == before, "the job did not wait"


def rolls_out(tag: str) -> None:
    wait(f"all pods have the tag {tag}", lambda: pods("spec.containers[0].image") == [f"minikv:{tag}"] * 3)
    settle(3)


def released_cluster_upgrades_with_a_pod_down() -> None:
    install_released_cluster()
    with load():
        stop_pod(0)
        for change in ("state.users[0].name=other", "config="):
            assert "cannot change" in run(f"{UPGRADE} --set '{change}'", fails=True)
        upgrade_waits("new")
        run("kubectl annotate pod store-minikv-0 stopped-")
        rolls_out("new")
        # This pod recovers only if it is replaced.
        stop_pod(0)
        upgrade_waits("newer")
        follow("OnDelete")
        rolls_out("newer")
        # The last pod is replaced first, so an upgrade can repair it.
        stop_pod(2)
        assert "PAUSED" not in run(f"{UPGRADE} --set image.tag=newest")
        rolls_out("newest")
    run("kubectl delete pods -l app.kubernetes.io/name=minikv")
    rolls_out("newest")


def rollback_stops_no_second_pod() -> None:
    run(f"helm install store {CHART} --set image.tag=old --wait")
    settle(3)
    run(f"{UPGRADE} --set image.tag=new")
    rolls_out("new")
    stop_pod(1)
    before = pods("metadata.uid")
    assert "would also stop store-minikv-2" in check_without_lookup(5, "image.tag=new", "Failed")
    run("helm rollback store 1", fails=True)
    assert pods("metadata.uid") == before
    run("kubectl delete secret -l owner=helm,name=store,status=pending-rollback")
    run("kubectl annotate pod store-minikv-1 stopped-; kubectl wait pod/store-minikv-1 --for condition=Ready --timeout 5m")
    stop_pod(2)
    run("helm rollback store 1")
    rolls_out("old")


def upgrade_removes_what_was_unset() -> None:
    values = "kms.serviceAccount=vault,state.users[0].name=app"
    run("kubectl create serviceaccount vault")
    install_released(f"replicas=1,{values}")
    # What the released chart has set, and then what this one has.
    for _ in range(2):
        assert "app" in secret("store-minikv-config")["state.json"]
        run(f"helm upgrade store {CHART} --set replicas=1")
        assert not secret("store-minikv-config").get("state.json")
        wait("the pod has the default account", lambda: pods("spec.serviceAccountName") == ["default"])
        run(f"helm upgrade store {CHART} --set 'replicas=1,{values}' --wait")
    run("kubectl delete serviceaccount vault")


def release_name_may_begin_with_a_digit() -> None:
    run(f"helm install 3d-models {CHART} --set replicas=1 --wait; helm upgrade 3d-models {CHART} --reuse-values --wait")
    run("kubectl exec minikv-3d-models-0 -- minikv ls")


TESTS: list[Callable[[], None]] = [
    scales_both_ways,
    scales_with_drives_and_tls,
    released_pod_grows_in_one_upgrade,
    growing_release_upgrades_without_lookup,
    released_cluster_upgrades_and_its_volumes_grow,
    released_cluster_upgrades_with_a_pod_down,
    rollback_stops_no_second_pod,
    upgrade_removes_what_was_unset,
    release_name_may_begin_with_a_digit,
]

if __name__ == "__main__":
    assert run("kubectl config current-context").strip() == "sandbox", "run this in sandbox.py, because it deletes all volumes"
    selected = [test for test in TESTS if test.__name__ in sys.argv[2:] or not sys.argv[2:]]
    for test in selected:
        test()
        run("helm uninstall $(helm list -q); kubectl delete jobs,pods,pvc,secrets --all")
        say(f"ok: {test.__name__}")
    print(f"{len(selected)} passed, 0 failed")
