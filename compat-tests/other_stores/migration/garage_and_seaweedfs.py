"""Imports from and replicates to a real Garage and SeaweedFS, and imports from a store that decompresses gzip.

  garage_and_seaweedfs.py BINARY [TEST...]

Requires boto3. The tests of a store are skipped unless `garage` or `weed` is in PATH.
"""

import gzip
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cached_property
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import boto3  # type: ignore[import-untyped]
from botocore.config import Config  # type: ignore[import-untyped]
from botocore.exceptions import BotoCoreError, ClientError  # type: ignore[import-untyped]

from harness import Process, Server, free_port, until

HOST, MIB = "127.0.0.1", 1 << 20
# In the only format that Garage accepts.
USER, SECRET = "GK" + "12" * 12, "34" * 32


class Skipped(Exception):
    pass


class Store:
    def __init__(self, address: str, region: str = "us-east-1") -> None:
        self.address, self.url = address, f"http://{address}"
        config = Config(retries={"total_max_attempts": 1}, request_checksum_calculation="when_required", proxies={}, read_timeout=120)
        self.s3 = boto3.client("s3", region, endpoint_url=self.url, aws_access_key_id=USER, aws_secret_access_key=SECRET, config=config)
        self.s3.meta.events.register("before-sign.s3", lambda request, **_: request.headers.__delitem__("Expect"))

    def is_ready(self) -> bool:
        try:
            return bool(self.s3.list_buckets())
        except (BotoCoreError, ClientError):
            return False

    def enable_versioning(self, bucket: str) -> None:
        self.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    def fill(self, bucket: str, keys: Iterable[str]) -> None:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda key: self.s3.put_object(Bucket=bucket, Key=key), keys))

    def upload(self, bucket: str, key: str, parts: list[bytes], algorithm: str = "CRC32", **options: str) -> None:
        upload, name = {"Bucket": bucket, "Key": key}, f"Checksum{algorithm}"
        upload["UploadId"] = self.s3.create_multipart_upload(ChecksumAlgorithm=algorithm, **upload, **options)["UploadId"]
        sent = [self.s3.upload_part(PartNumber=number, Body=part, ChecksumAlgorithm=algorithm, **upload) for number, part in enumerate(parts, 1)]
        listed = [{"PartNumber": number} | {field: part[field] for field in ("ETag", name) if field in part} for number, part in enumerate(sent, 1)]
        self.s3.complete_multipart_upload(MultipartUpload={"Parts": listed}, **upload)

    def listed(self, bucket: str, field: str = "Versions", prefix: str = "") -> list[Any]:
        pages = self.s3.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix=prefix)
        return [line for page in pages for line in page.get(field, [])]

    def read(self, bucket: str, key: str, **options: str) -> bytes:
        return bytes(self.s3.get_object(Bucket=bucket, Key=key, **options)["Body"].read())

    def history(self, bucket: str, key: str) -> list[bytes]:
        return [self.read(bucket, key, VersionId=line["VersionId"]) for line in self.listed(bucket, prefix=key) if line["Key"] == key]


class Lab:
    """Starts each store when a test first needs it."""

    def __init__(self, binary: str, home: Path, cleanup: ExitStack) -> None:
        self.binary, self.home, self.cleanup = binary, home, cleanup
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home), "MINIKV_OUTBOUND_ATTEMPTS": "3"}
        self.environment |= {f"MINIKV_{side}_{name}_KEY": value for side in ("ROOT", "FROM") for name, value in (("ACCESS", USER), ("SECRET", SECRET))}
        self.server = self.start_minikv("new")
        self.new = Store(self.server.s3)
        (home / "secret").write_text(SECRET)

    def start_minikv(self, name: str) -> Server:
        server = Server(self.binary, self.home, name, self.environment | {"MINIKV_DATA_DIR": str(self.home / name)})
        self.cleanup.callback(server.kill)
        server.start()
        return server

    def spawn(self, line: str) -> Process:
        program = line.split()[0]
        if not shutil.which(program):
            raise Skipped(f"{program} is not installed")
        return self.cleanup.enter_context(Process(line.split(), self.home / f"{program}.log", self.environment, self.home))

    @cached_property
    def garage(self) -> Store:
        store, rpc = Store(f"{HOST}:{free_port()}", "garage"), f"{HOST}:{free_port()}"
        (self.home / "garage.toml").write_text(
            f'metadata_dir = "garage/meta"\ndata_dir = "garage/data"\nreplication_factor = 1\nrpc_bind_addr = "{rpc}"\nrpc_public_addr = "{rpc}"\n'
            f'rpc_secret = "{"56" * 32}"\n[s3_api]\ns3_region = "garage"\napi_bind_addr = "{store.address}"\n'
        )

        def run(line: str, check: bool = True) -> subprocess.CompletedProcess[str]:
            return subprocess.run(f"garage -c garage.toml {line}".split(), cwd=self.home, env=self.environment, capture_output=True, text=True, check=check)

        self.spawn("garage -c garage.toml server").ready_when(lambda: run("status", check=False).returncode == 0)
        run(f"layout assign -z one -c 1G {run('node id -q').stdout.split('@')[0]}")
        for line in ("layout apply --version 1", f"key import --yes {USER} {SECRET}", f"key allow --create-bucket {USER}"):
            run(line)
        return store

    @cached_property
    def seaweedfs(self) -> Store:
        identity = {"name": "root", "credentials": [{"accessKey": USER, "secretKey": SECRET}], "actions": ["Admin", "Read", "List", "Tagging", "Write"]}
        (self.home / "weed.json").write_text(json.dumps({"identities": [identity]}))
        (self.home / "weed").mkdir(exist_ok=True)
        port = free_port()
        ports = " ".join(f"-{part}.port={free_port()} -{part}.port.grpc={free_port()}" for part in ("master", "volume", "filer"))
        process = self.spawn(
            f"weed -logtostderr server -dir=weed -ip={HOST} -ip.bind={HOST} {ports} -master.telemetry=false -master.volumeSizeLimitMB=128 -volume.max=100 "
            f"-s3 -s3.port={port} -s3.port.grpc={free_port()} -s3.port.iceberg=0 -s3.config=weed.json -filer.localSocket=filer.sock -s3.localSocket=s3.sock"
        )
        store = Store(f"{HOST}:{port}")
        process.ready_when(store.is_ready)
        return store

    def import_from(self, url: str, bucket: str, *flags: str) -> Any:
        return self.server.command("import", "--from", url, "--bucket", bucket, *flags)

    def add_site(self, name: str, site: Store, *flags: str) -> None:
        self.server.command("site", "add", name, "--endpoint", site.url, "--access-key", USER, "--secret-key-file", "secret", *flags)


def garage_uploads_are_imported_with_any_checksum(lab: Lab) -> None:
    old = lab.garage
    old.s3.create_bucket(Bucket="uploads")
    uploads = {(algorithm, count): [bytes(5 * MIB), b"rest"][-count:] for algorithm in ("SHA256", "SHA1", "CRC32") for count in (1, 2)}
    for (algorithm, count), parts in uploads.items():
        old.upload("uploads", f"{algorithm}-{count}", parts, algorithm)
    assert lab.import_from(old.url, "uploads", "--preserve")["warnings"] == []
    for (algorithm, count), parts in uploads.items():
        key, name = f"{algorithm}-{count}", f"Checksum{algorithm}"
        theirs, ours = (store.s3.head_object(Bucket="uploads", Key=key, ChecksumMode="ENABLED") for store in (old, lab.new))
        assert lab.new.read("uploads", key) == b"".join(parts) and ours["ETag"] == theirs["ETag"], key
        assert algorithm == "CRC32" or ours[name] == f"{theirs[name]}-{count}", key
    assert lab.import_from(old.url, "uploads", "--preserve")["present"] == len(uploads)


def replication_to_garage_is_rejected_for_lack_of_versioning(lab: Lab) -> None:
    for store in (lab.garage, lab.new):
        store.s3.create_bucket(Bucket="unversioned")
    lab.add_site("garage", lab.garage, "--region", "garage")
    done = lab.server.run("replication", "add", "unversioned", "--to", "garage")
    assert done.returncode != 0 and "versioning" in done.stderr, done.stderr


def seaweedfs_is_imported_without_errors_about_settings(lab: Lab) -> None:
    old = lab.seaweedfs
    old.s3.create_bucket(Bucket="plain")
    old.s3.put_object(Bucket="plain", Key="a b+c", Body=b"text", Metadata={"color": "red"}, Tagging="k=v")
    old.upload("plain", "parts", [bytes(5 * MIB), b"rest"])
    result = lab.import_from(old.url, "plain")
    assert result["copied"] == 2 and result["warnings"] == [], result
    assert lab.new.read("plain", "parts") == bytes(5 * MIB) + b"rest"
    assert lab.new.s3.head_object(Bucket="plain", Key="a b+c")["Metadata"]["color"] == "red"
    assert lab.new.s3.get_object_tagging(Bucket="plain", Key="a b+c")["TagSet"] == [{"Key": "k", "Value": "v"}]
    assert lab.import_from(old.url, "plain")["present"] == 2


def keys_that_seaweedfs_skips_are_imported_with_their_history(lab: Lab) -> None:
    old, skipped = lab.seaweedfs, ["photos-old/a", "photos.txt", "photos"]
    old.s3.create_bucket(Bucket="skipped")
    old.enable_versioning("skipped")
    old.fill("skipped", [f"photos/{number:04}" for number in range(1005)])
    for body in (b"one", b"two"):
        for key in skipped:
            old.s3.put_object(Bucket="skipped", Key=key, Body=body)
    assert not {line["Key"] for line in old.listed("skipped")} & set(skipped), "SeaweedFS no longer skips these keys"
    for flags, field in [(["--dry-run"], "copied"), ([], "copied"), (["--prefix", "photos"], "present")]:
        done = lab.server.run("import", "--json", "--from", old.url, "--bucket", "skipped", "--no-settings", *flags)
        result = json.loads(done.stdout)
        assert result["listed"] == result[field] == 1005 + 2 * len(skipped), result
        assert done.returncode == 1 and "out of order" in done.stderr, done
    for key in skipped:
        assert lab.new.history("skipped", key) == [b"two", b"one"], key


def prefix_that_names_a_seaweedfs_folder_includes_its_neighbors(lab: Lab) -> None:
    old, wanted = lab.seaweedfs, ["a/photos-old/a", *(f"a/photos/{number:04}" for number in range(1005)), "a/photos2"]
    old.s3.create_bucket(Bucket="prefixed")
    old.fill("prefixed", ["a/photo", *wanted, "a/photoz", "b"])
    lab.import_from(old.url, "prefixed", "--no-settings", "--prefix", "a/photos")
    missing_or_extra = {line["Key"] for line in lab.new.listed("prefixed")} ^ set(wanted)
    assert not missing_or_extra, missing_or_extra


def resync_to_seaweedfs_repeats_nothing(lab: Lab) -> None:
    site, new, deleted = lab.seaweedfs, lab.new, ["gone", "a+b 100%25", "crowded"]
    new.s3.create_bucket(Bucket="replicated")
    lab.add_site("seaweedfs", site)
    lab.server.command("replication", "add", "replicated", "--to", "seaweedfs")
    for key in ["kept", *deleted]:
        for body in (b"one", b"two"):
            new.s3.put_object(Bucket="replicated", Key=key, Body=body)
    for key in deleted:
        new.s3.delete_object(Bucket="replicated", Key=key)
    new.upload("replicated", "parts", [bytes(5 * MIB), b"rest"])

    def status() -> Any:
        return lab.server.command("replication", "status")

    until("everything is replicated", lambda: len(site.listed("replicated", "DeleteMarkers")) == len(deleted) and len(site.listed("replicated")) == 9, 60)
    assert site.history("replicated", "kept") == site.history("replicated", "gone") == [b"two", b"one"]
    assert site.read("replicated", "parts") == bytes(5 * MIB) + b"rest"
    # These fill the first page of the listing for the prefix `crowded`.
    site.fill("replicated", [f"crowded/{number:04}" for number in range(1005)])
    before = (status().get("resync") or {}).get("begun_ms", 0)
    lab.server.command("replication", "resync", "replicated")
    until("the resync has ended", lambda: (resync := status().get("resync")) and resync["begun_ms"] > before and resync["ended_ms"], 60)
    assert status()["resync"]["sent"] == 0, status()


@contextmanager
def transcoding(store: Store) -> Iterator[str]:
    """A relay that decompresses like Google Cloud Storage, and compresses other objects like a proxy. Yields its URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            accepts_gzip = "gzip" in self.headers.get("accept-encoding", "")
            upstream = http.client.HTTPConnection(store.address, timeout=120)
            # Google's front end changes this header before the signature is checked.
            upstream.request(self.command, self.path, headers={name.lower(): value for name, value in self.headers.items()} | {"accept-encoding": "br"})
            response = upstream.getresponse()
            headers, body = {name.lower(): value for name, value in response.getheaders()}, response.read()
            upstream.close()
            is_gzip = headers.get("content-encoding") == "gzip"
            if is_gzip and not accepts_gzip:
                headers = {name: value for name, value in headers.items() if not name.startswith(("content-encoding", "content-length", "x-amz-checksum"))}
                body = gzip.decompress(body) if response.status == 200 else b""
            elif not is_gzip and (accepts_gzip or "/streamed" in self.path):
                headers.pop("content-length", None)
                if accepts_gzip:
                    headers["content-encoding"], body = "gzip", gzip.compress(body)
            self.send_response_only(response.status)
            for name, value in headers.items():
                if name != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(body)

        do_HEAD = do_GET

    class Relay(ThreadingHTTPServer):
        request_queue_size = 128

    with Relay((HOST, 0), Handler) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            yield f"http://{HOST}:{relay.server_port}"
        finally:
            relay.shutdown()


def objects_of_a_transcoding_store_are_imported_as_stored(lab: Lab) -> None:
    old = Store(lab.start_minikv("old").s3)
    old.s3.create_bucket(Bucket="packed")
    packed = {"page": gzip.compress(b"<p>hello</p>" * 2000), "empty": gzip.compress(b""), "parts": gzip.compress(bytes(6 * MIB), 0)}
    for key in ("page", "empty"):
        old.s3.put_object(Bucket="packed", Key=key, Body=packed[key], ContentEncoding="gzip")
    old.upload("packed", "parts", [packed["parts"][: 5 * MIB], packed["parts"][5 * MIB :]], ContentEncoding="gzip")
    for key in ("plain", "streamed"):
        old.s3.put_object(Bucket="packed", Key=key, Body=b"text")
    with transcoding(old) as url:
        for into, flags in [("packed", []), ("preserved", ["--preserve"])]:
            for field in ("copied", "present"):
                assert lab.import_from(url, "packed", "--into", into, *flags)[field] == 5
            for key in [*packed, "plain", "streamed"]:
                assert lab.new.read(into, key) == packed.get(key, b"text"), key
                assert lab.new.s3.head_object(Bucket=into, Key=key).get("ContentEncoding") == ("gzip" if key in packed else None), key


TESTS: list[Callable[[Lab], None]] = [
    garage_uploads_are_imported_with_any_checksum,
    replication_to_garage_is_rejected_for_lack_of_versioning,
    seaweedfs_is_imported_without_errors_about_settings,
    keys_that_seaweedfs_skips_are_imported_with_their_history,
    prefix_that_names_a_seaweedfs_folder_includes_its_neighbors,
    resync_to_seaweedfs_repeats_nothing,
    objects_of_a_transcoding_store_are_imported_as_stored,
]


def main() -> None:
    counts = {"passed": 0, "failed": 0}
    with tempfile.TemporaryDirectory() as home, ExitStack() as cleanup:
        lab = Lab(os.path.abspath(sys.argv[1]), Path(home), cleanup)
        for test in [{test.__name__: test for test in TESTS}[name] for name in sys.argv[2:]] or TESTS:
            try:
                test(lab)
                result = "passed"
            except Skipped as why:
                print(f"skipped: {test.__name__}: {why}")
                continue
            except (AssertionError, BotoCoreError, ClientError):
                traceback.print_exc()
                result = "failed"
            counts[result] += 1
            print(result, test.__name__, flush=True)
    print(", ".join(f"{count} {result}" for result, count in counts.items()))
    sys.exit(counts["failed"] > 0)


if __name__ == "__main__":
    main()
