"""A container registry that stores its layers in minikv. Images are pushed and pulled the way `docker` does."""

import hashlib
import json
import os
import pathlib
import subprocess

import boto3
import requests

from clients import recording
from harness import Process, free_port, responds

BUCKET = os.environ["BUCKET"]
WORK = pathlib.Path(os.environ["WORK"])
LAYER = (pathlib.Path(os.environ["DATA"]) / "100MiB").read_bytes()[: 45 * 1024 * 1024]
MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"

address = f"127.0.0.1:{free_port()}"
images = f"http://{address}/v2/team/app"
config = WORK / "config.yml"
config.write_text(json.dumps({  # JSON is YAML
    "version": "0.1",
    "log": {"level": "error"},
    "storage": {
        "s3": {
            "region": "us-east-1", "regionendpoint": os.environ["ENDPOINT"], "bucket": BUCKET, "secure": os.environ["SCHEME"] == "https",
            "accesskey": os.environ["AWS_ACCESS_KEY_ID"], "secretkey": os.environ["AWS_SECRET_ACCESS_KEY"],
            "forcepathstyle": True,  # Otherwise, version 3 puts the bucket in front of an IP address too.
        },
        "delete": {"enabled": True},
        "redirect": {"disable": False},
    },
    "http": {"addr": address},
}), encoding="utf-8")


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def push(content: bytes, pieces: int = 1) -> dict:
    """Uploads a blob in chunks. Each chunk is a separate request, which the registry appends to the upload."""
    where = requests.post(f"{images}/blobs/uploads/", timeout=60).headers["Location"]
    size = -(-len(content) // pieces)
    for start in range(0, len(content), size):
        piece = content[start:start + size]
        headers = {"Content-Range": f"{start}-{start + len(piece) - 1}", "Content-Type": "application/octet-stream"}
        answer = requests.patch(where, piece, headers=headers, timeout=60)
        assert answer.status_code == 202, answer.text
        where = answer.headers["Location"]
    answer = requests.put(where, params={"digest": digest(content)}, timeout=60)
    assert answer.status_code == 201, answer.text
    return {"mediaType": "application/octet-stream", "size": len(content), "digest": digest(content)}


def an_image_is_pushed():
    manifest = json.dumps({"schemaVersion": 2, "mediaType": MANIFEST, "config": push(b"{}"), "layers": [push(LAYER, pieces=3)]}).encode()
    answer = requests.put(f"{images}/manifests/latest", manifest, headers={"Content-Type": MANIFEST}, timeout=60)
    assert answer.status_code == 201, answer.text


def it_is_pulled_by_links_into_the_bucket():
    manifest = requests.get(f"{images}/manifests/latest", headers={"Accept": MANIFEST}, timeout=60).json()
    answer = requests.get(f"{images}/blobs/{manifest['layers'][0]['digest']}", timeout=60)
    assert answer.history and answer.url.startswith(os.environ["ENDPOINT"]), "the registry served the layer instead of redirecting"
    assert answer.content == LAYER


def images_are_listed():
    assert requests.get(f"http://{address}/v2/_catalog", timeout=60).json() == {"repositories": ["team/app"]}
    assert requests.get(f"{images}/tags/list", timeout=60).json()["tags"] == ["latest"]


def a_removed_image_gives_its_room_back():
    head = requests.head(f"{images}/manifests/latest", headers={"Accept": MANIFEST}, timeout=60)
    assert requests.delete(f"{images}/manifests/{head.headers['Docker-Content-Digest']}", timeout=60).status_code == 202
    subprocess.run(["registry", "garbage-collect", config], check=True, capture_output=True, timeout=120)
    kept = s3.list_objects_v2(Bucket=BUCKET)["Contents"]
    assert sum(found["Size"] for found in kept) < 10_000, kept


s3 = boto3.client("s3", endpoint_url=os.environ["ENDPOINT"])
s3.create_bucket(Bucket=BUCKET)
version = subprocess.run(["registry", "--version"], check=True, capture_output=True, text=True).stdout.split()[-1]
with Process(["registry", "serve", str(config)], WORK / "registry.log", os.environ, grace=60) as registry:
    registry.ready_when(lambda: responds(f"http://{address}/v2/"))
    recording.run("docker-registry", version, [
        an_image_is_pushed, it_is_pulled_by_links_into_the_bucket, images_are_listed, a_removed_image_gives_its_room_back,
    ])
if registry.returncode not in (0, -15):
    print((WORK / "registry.log").read_text(encoding="utf-8")[-2000:])
