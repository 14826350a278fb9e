"""Measures signed uploads, TLS and CopyObject on six drives under the scheme 4+2, and MinIO with the same drives and parity.

  bench/run.sh transfers [--minio BINARY] [--minikv BINARY] [--gib N] [ROW...]

Run `cargo build --release -p minikv -p s3load` first. Needs `openssl`, and six times N GiB in MINIKV_BENCH_DIR or a temporary
directory. Each cell has its own server, and includes background work. The servers of a row work at the same time, because the speed
of a virtual machine changes from minute to minute. The AWS CLI signs its payloads over HTTP, but not over TLS.
"""

import argparse
import http.client
import os
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from drives import BINARY, BUCKET, DRIVES, Server
from harness import free_port, responds
from shared import launcher
from shared.launcher import BenchError, cpu_seconds, scratch
from shared.signing import signed
from shared.soak_load import MIB

OBJECT_MIB = 128
OBJECTS = f"--size {OBJECT_MIB}MiB --prefix large/ --timeout 600"
# The names that MinIO expects.
CERTIFICATE, KEY = "public.crt", "private.key"


@dataclass
class Target:
    server: Server
    # None without TLS.
    certificate: Path | None
    objects: int

    def load(self, arguments: str) -> None:
        tls = f"--endpoint https://127.0.0.1:{self.server.port} --ca {self.certificate}" if self.certificate else ""
        self.server.load(f"{OBJECTS} --count {self.objects} {arguments} {tls}")


def upload_parts(target: Target, payload: str = "unsigned") -> None:
    target.load(f"--op multipart --concurrency 4 --payload {payload}")


def put(target: Target) -> None:
    target.load("--op put --concurrency 4")


def get(target: Target) -> None:
    target.load(f"--op get --concurrency 4 --objects {target.objects} --no-preload")


def copy(target: Target) -> None:
    """One copy at a time. In minikv, one in 256 is in its source's shard, and moves no data."""
    port = target.server.port
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=600)) as link:
        for index in range(target.objects):
            path, source = f"/{BUCKET}/copy/{index}", {"x-amz-copy-source": f"/{BUCKET}/large/{index:010}"}
            link.request("PUT", path, b"", signed("s3", port, "PUT", path, extra=source))
            if b"<CopyObjectResult" not in (result := link.getresponse().read()):
                raise BenchError(f"cannot copy to {path}: {result[:300]!r}")


@dataclass
class Row:
    title: str
    work: Callable[[Target], None]
    has_tls: bool = False
    needs_objects: bool = False


ROWS = {
    "unsigned": Row("Parts of 8 MiB, unsigned", upload_parts),
    "signed": Row("Parts of 8 MiB, signed", partial(upload_parts, payload="signed")),
    "tls": Row("Parts of 8 MiB, TLS", upload_parts, has_tls=True),
    "tls-get": Row(f"GET {OBJECT_MIB} MiB, TLS", get, has_tls=True, needs_objects=True),
    "copy": Row(f"CopyObject {OBJECT_MIB} MiB", copy, needs_objects=True),
}


def create_certificate(directory: Path) -> Path:
    line = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=bench"]
    line += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
    subprocess.run([*line, "-keyout", str(directory / KEY), "-out", str(directory / CERTIFICATE)], capture_output=True, check=True)
    return directory / CERTIFICATE


@contextmanager
def running(name: str, binary: str, has_tls: bool, objects: int) -> Iterator[Target]:
    with scratch() as home:
        certificate, drives = create_certificate(home) if has_tls else None, f"{home}/d{{1...{DRIVES}}}"
        if name == "minikv":
            tls = [f"--tls-cert={certificate}", f"--tls-key={home / KEY}"] if has_tls else []
            with launcher.minikv(binary, home, drives, *tls) as server:
                yield Target(Server(**vars(server)), certificate, objects)
        else:
            port = free_port()
            line = [binary, "server", "--quiet", f"--address=127.0.0.1:{port}", f"--certs-dir={home}", drives]
            is_ready = partial(responds, f"{'https' if has_tls else 'http'}://127.0.0.1:{port}/minio/health/cluster")
            settings = {"MINIO_BROWSER": "off", "MINIO_STORAGE_CLASS_STANDARD": "EC:2", "HOME": str(home)}
            with launcher.process(line, home / "log", is_ready, settings) as pid:
                yield Target(Server(pid, port, port), certificate, objects)


def prepare(row: Row, target: Target) -> None:
    if row.needs_objects:
        put(target)
    os.sync()
    target.server.wait_until_idle()


def measure(row: Row, target: Target) -> str:
    before = cpu_seconds(target.server.pid)
    row.work(target)
    target.server.wait_until_idle()
    return f"{(cpu_seconds(target.server.pid) - before) / (target.objects * OBJECT_MIB * MIB / 1e9):.2f}"


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh transfers", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"{', '.join(ROWS)} (default: all)")
    parser.add_argument("--minikv", default=BINARY, metavar="BINARY")
    parser.add_argument("--minio", metavar="BINARY", help="MinIO's server, to compare with")
    parser.add_argument("--gib", type=int, default=2, metavar="N", help="data per measurement (default: 2)")
    args = parser.parse_args()
    if unknown := [name for name in args.rows if name not in ROWS]:
        parser.error(f"unknown row {unknown[0]}")
    binaries = {"minikv": args.minikv} | ({"MinIO": args.minio} if args.minio else {})
    has_sha = not {"sha_ni", "sha2"}.isdisjoint(Path("/proc/cpuinfo").read_text().split())
    print(f"The CPU has {'' if has_sha else 'no '}SHA extensions.\n")
    print(f"| CPU-s/GB | {' | '.join(binaries)} |\n{'|---' * (len(binaries) + 1)}|")
    for row in (ROWS[name] for name in args.rows or ROWS):
        with ExitStack() as stack, ThreadPoolExecutor() as threads:
            objects = args.gib * 1024 // OBJECT_MIB
            targets = [stack.enter_context(running(name, binary, row.has_tls, objects)) for name, binary in binaries.items()]
            list(threads.map(partial(prepare, row), targets))
            cells = list(threads.map(partial(measure, row), targets))
        print(f"| {row.title} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
