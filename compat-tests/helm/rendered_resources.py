"""Checks rendered resources: each against its schema, the server's settings as TOML, and what the schemas cannot express."""

import json
import re
import sys
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import kubernetes_validate  # type: ignore[import-untyped]
import yaml

Resource = dict[str, Any]

# Defined by the Prometheus operator, not by Kubernetes.
WITHOUT_SCHEMA = {"ServiceMonitor"}
ALERTS = Path(__file__).resolve().parents[2] / "docker/observability/alerts.yml"
YEAR_SECONDS = 365 * 86400


def check_schema(resource: Resource) -> None:
    if resource["kind"] not in WITHOUT_SCHEMA:
        kubernetes_validate.validate(resource, "1.35", strict=True)
    for name, text in resource.get("stringData", {}).items():
        if name.endswith(".toml"):
            tomllib.loads(text)
        if name.endswith(".json"):
            json.loads(text)


def container(resources: list[Resource]) -> Resource:
    (nodes,) = (resource for resource in resources if resource["kind"] == "StatefulSet")
    found: Resource = nodes["spec"]["template"]["spec"]["containers"][0]
    return found


def startup_probe_outlasts_any_recovery(_: Resource, resources: list[Resource]) -> None:
    probe = container(resources)["startupProbe"]
    seconds = probe["periodSeconds"] * probe["failureThreshold"]
    assert seconds > YEAR_SECONDS, f"the startup probe kills a node after {seconds} s of recovery"


def every_drive_has_a_volume(nodes: Resource, resources: list[Resource]) -> None:
    listed = {one["name"]: one.get("value") for one in container(resources)["env"]}.get("MINIKV_DRIVES")
    claims = [claim["metadata"]["name"] for claim in nodes["spec"]["volumeClaimTemplates"][1:]]
    mounts = {mount["name"]: mount["mountPath"] for mount in container(resources)["volumeMounts"]}
    assert listed == (f"/data{{1...{len(claims)}}}" if claims else None), f"the drives {listed} do not match the volumes {claims}"
    assert [mounts[claim] for claim in claims] == [f"/data{number + 1}" for number in range(len(claims))], f"a drive is not mounted: {mounts}"


def job_label_matches_the_alerts(monitor: Resource, resources: list[Resource]) -> None:
    selector = monitor["spec"]["selector"]["matchLabels"].items()
    (service,) = (one["metadata"] for one in resources if one["kind"] == "Service" and selector <= one["metadata"]["labels"].items())
    # The operator takes the value of the service's label that jobLabel names, or else the name of the service.
    job = service["labels"].get(monitor["spec"].get("jobLabel"), service["name"])
    selected = set(re.findall(r'job="([^"]*)"', ALERTS.read_text()))
    assert selected == {job}, f"the alerts select job {selected}, but the chart gives {job}"


def ingress_passes_large_uploads(ingress: Resource, resources: list[Resource]) -> None:
    annotations = ingress["metadata"].get("annotations", {})
    for name in ("nginx.ingress.kubernetes.io/proxy-body-size", "nginx.org/client-max-body-size"):
        assert annotations.get(name) == "0", f"the ingress limits request bodies: {name} is not 0"
    scheme = container(resources)["readinessProbe"]["httpGet"]["scheme"]
    assert annotations.get("nginx.ingress.kubernetes.io/backend-protocol", "HTTP") == scheme, f"the ingress does not use {scheme} to reach the nodes"


CHECKS: dict[str, list[Callable[[Resource, list[Resource]], None]]] = {
    "StatefulSet": [startup_probe_outlasts_any_recovery, every_drive_has_a_volume],
    "ServiceMonitor": [job_label_matches_the_alerts],
    "Ingress": [ingress_passes_large_uploads],
}


def main() -> None:
    unchecked = set(CHECKS)
    for path in map(Path, sys.argv[1:]):
        resources = [resource for resource in yaml.safe_load_all(path.read_text()) if resource is not None]
        kinds = {resource["kind"] for resource in resources}
        if "StatefulSet" not in kinds:
            sys.exit(f"{path.name}: no StatefulSet")
        unchecked -= kinds
        for resource in resources:
            check_schema(resource)
            for check in CHECKS.get(resource["kind"], []):
                check(resource, resources)
    if unchecked:
        sys.exit(f"no rendered chart has: {', '.join(sorted(unchecked))}")


main()
