"""Checks rendered resources: each against its schema, the server's settings as TOML, and what the schemas cannot express."""

import base64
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

# Defined by the Prometheus operator and cert-manager, not by Kubernetes.
WITHOUT_SCHEMA = {"Certificate", "ServiceMonitor"}
ALERTS = Path(__file__).resolve().parents[3] / "docker/observability/alerts.yml"
YEAR_SECONDS = 365 * 86400


def check_schema(resource: Resource) -> None:
    if resource["kind"] not in WITHOUT_SCHEMA:
        kubernetes_validate.validate(resource, "1.35", strict=True)
    assert "stringData" not in resource, "an upgrade cannot remove an entry of stringData"
    for name, encoded in resource.get("data", {}).items():
        text = base64.b64decode(encoded).decode()
        if name.endswith(".toml"):
            tomllib.loads(text)
        if name.endswith(".json"):
            json.loads(text)


def check_labels(part: object) -> None:
    """The schemas allow any string as a label's value."""
    if isinstance(part, dict):
        for name, value in (part.get("labels", {}) | part.get("matchLabels", {})).items():
            is_valid = isinstance(value, str) and re.fullmatch(r"([A-Za-z0-9]([\w.-]{0,61}[A-Za-z0-9])?)?", value)
            assert is_valid, f"Kubernetes rejects the label {name}: {value!r}"
        part = list(part.values())
    if isinstance(part, list):
        for inner in part:
            check_labels(inner)


def check_name(resource: Resource) -> None:
    name, limit = resource["metadata"]["name"], 52 if resource["kind"] in ("CronJob", "StatefulSet") else 63
    assert len(name) <= limit and re.fullmatch(r"[a-z]([a-z0-9-]*[a-z0-9])?", name), f"invalid name of a {resource['kind']}: {name}"


def container(resources: list[Resource]) -> Resource:
    (nodes,) = (resource for resource in resources if resource["kind"] == "StatefulSet")
    found: Resource = nodes["spec"]["template"]["spec"]["containers"][0]
    return found


def startup_probe_outlasts_any_recovery(_: Resource, resources: list[Resource]) -> None:
    if container(resources)["name"] == "follow":
        return
    probe = container(resources)["startupProbe"]
    seconds = probe["periodSeconds"] * probe["failureThreshold"]
    assert seconds > YEAR_SECONDS, f"the startup probe kills a node after {seconds} s of recovery"


def every_drive_has_a_volume(nodes: Resource, resources: list[Resource]) -> None:
    listed = {one["name"]: one.get("value") for one in container(resources)["env"]}.get("MINIKV_DRIVES")
    claims = [claim["metadata"]["name"] for claim in nodes["spec"]["volumeClaimTemplates"][1:]]
    mounts = {mount["name"]: mount["mountPath"] for mount in container(resources)["volumeMounts"]}
    assert listed == (f"/data{{1...{len(claims)}}}" if claims else None), f"the drives {listed} do not match the volumes {claims}"
    assert [mounts[claim] for claim in claims] == [f"/data{number + 1}" for number in range(len(claims))], f"a drive is not mounted: {mounts}"


def custom_values_add_to_the_defaults(nodes: Resource, resources: list[Resource]) -> None:
    labels, pod = nodes["spec"]["template"]["metadata"]["labels"], nodes["spec"]["template"]["spec"]
    if "priorityClassName" not in pod:
        return
    selector, server = nodes["spec"]["selector"], container(resources)
    assert (selector["matchLabels"] | {"tier": "data", "team": "storage"}).items() <= labels.items(), labels
    assert set(pod["affinity"]) == {"nodeAffinity", "podAntiAffinity"}
    assert pod["topologySpreadConstraints"][0]["labelSelector"] == selector
    assert [pod["securityContext"].get(key) for key in ("runAsUser", "fsGroup", "runAsNonRoot")] == [None, 0, True]
    assert server["securityContext"]["readOnlyRootFilesystem"] is False
    assert [one.get("value") for one in server["env"] if one["name"] == "MINIKV_ZONE"] == ["east"]
    assert len(server["envFrom"]) == 2 and server["volumeMounts"][-1]["name"] == pod["volumes"][-1]["name"] == "scratch"


def services_do_not_select_the_check(job: Resource, resources: list[Resource]) -> None:
    labels = job["spec"]["template"]["metadata"]["labels"].items()
    assert not any(one["spec"]["selector"].items() <= labels for one in resources if one["kind"] == "Service")


def no_sidecar_keeps_the_job_running(job: Resource, _: list[Resource]) -> None:
    pod = job["spec"].get("jobTemplate", job)["spec"]["template"]["metadata"]
    assert pod["labels"].get("sidecar.istio.io/inject") == "false", f"Istio would add a sidecar to the {job['kind']}"
    assert pod["annotations"]["linkerd.io/inject"] == "disabled"


def nodes_use_the_certificate(certificate: Resource, resources: list[Resource]) -> None:
    (nodes,) = (resource for resource in resources if resource["kind"] == "StatefulSet")
    assert {"name": "tls", "secret": {"secretName": certificate["spec"]["secretName"]}} in nodes["spec"]["template"]["spec"]["volumes"]
    assert container(resources)["readinessProbe"]["httpGet"]["scheme"] == "HTTPS"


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


def backup_is_private_and_is_no_node(job: Resource, resources: list[Resource]) -> None:
    pod = job["spec"]["jobTemplate"]["spec"]["template"]
    has_tls = container(resources)["readinessProbe"]["httpGet"]["scheme"] == "HTTPS"
    address = "https://store-minikv.objects.svc" if has_tls else "http://127.0.0.1"
    assert f"--http-endpoint={address}:9001" in pod["spec"]["containers"][0]["args"], "the server would reject the backup"
    assert ("initContainers" in pod["spec"]) == pod["spec"]["automountServiceAccountToken"] != has_tls, "exactly a job without TLS needs a tunnel"
    has_password = any(volume["name"] == "password" for volume in pod["spec"]["volumes"])
    assert ("--password-file=/password/password" in pod["spec"]["containers"][0]["args"]) == has_password, "the password is unused or not mounted"
    for service in (one for one in resources if one["kind"] == "Service"):
        assert not service["spec"]["selector"].items() <= pod["metadata"]["labels"].items(), "a service selects the backup's pod"


def standby_serves_only_after_its_promotion(nodes: Resource, resources: list[Resource]) -> None:
    pod = nodes["spec"]["template"]["spec"]
    if all(volume["name"] != "primary-ca" for volume in pod["volumes"]):
        return
    if container(resources)["args"] == ["server"]:
        assert pod["initContainers"][0]["args"][:3] == ["restore", "--promote", "--yes"]
    else:
        assert not {"ports", "livenessProbe"} & container(resources).keys(), "a follower listens on no port"
        assert not {"CronJob", "ServiceMonitor"} & {one["kind"] for one in resources}


CHECKS: dict[str, list[Callable[[Resource, list[Resource]], None]]] = {
    "StatefulSet": [startup_probe_outlasts_any_recovery, every_drive_has_a_volume, custom_values_add_to_the_defaults, standby_serves_only_after_its_promotion],
    "Job": [services_do_not_select_the_check, no_sidecar_keeps_the_job_running],
    "Certificate": [nodes_use_the_certificate],
    "ServiceMonitor": [job_label_matches_the_alerts],
    "CronJob": [backup_is_private_and_is_no_node, no_sidecar_keeps_the_job_running],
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
            check_labels(resource)
            check_name(resource)
            for check in CHECKS.get(resource["kind"], []):
                check(resource, resources)
    if unchecked:
        sys.exit(f"no rendered chart has: {', '.join(sorted(unchecked))}")


main()
