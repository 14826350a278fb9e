#!/usr/bin/env python3
"""migration.py BIN [CHECKER]: every released store, backup and standby migrates with BIN, and then passes the checks of check_store.py.

Each store is killed after its migration. CHECKER then opens it: BIN by default, or release 0.6 to test a rollback.
"""
from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import check_store
from check_store import Store, fetch, wait_for

HERE, BINARY, CHECKER = Path(__file__).resolve().parent, os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[-1])
VERSION = 19


class MigratedStore(Store):
    def __enter__(self) -> Store:
        self.binary = BINARY
        super().__enter__()
        try:
            wait_for("the migration", self.has_migrated)
        finally:
            super().__exit__()
        self.binary = CHECKER
        wait_for("the ports are free", lambda: all(fetch(f"{url}/livez")[0] == 0 for url in self.urls()))
        super().__enter__()
        try:
            wait_for("the stored version", self.has_migrated)
        except TimeoutError:
            super().__exit__()
            raise
        return self

    def urls(self) -> list[str]:
        return [f"http://127.0.0.1:{self.port + 10 * node + 1}" for node in range(self.nodes)]

    def has_migrated(self) -> bool:
        status = self.cli("status", "--json", check=False)
        return bool(status) and json.loads(status)["cluster_version"]["current"] == VERSION


def first_release_migrates() -> None:
    with tempfile.TemporaryDirectory() as home:
        subprocess.run(["tar", "--zstd", "-xf", HERE / "data-2fc261c.tar.zst", "-C", home], check=True)
        data = Path(home, "data")
        before = (data / "identity").read_bytes()
        subprocess.run([BINARY, "export", "plain/size/", f"{home}/exported", "--stopped", "--data-dir", data], check=True, stdout=subprocess.DEVNULL)
        assert (data / "identity").read_bytes() == before, "reading a stopped node migrated it"
        with MigratedStore(BINARY, str(data), home) as store:
            keys = check_store.ACCESS, check_store.SECRET
            subprocess.run([sys.executable, HERE / "check_data.py", store.s3_url, *keys, HERE / "data-2fc261c.json"], check=True)


if __name__ == "__main__":
    first_release_migrates()
    check_store.Store = MigratedStore
    for archive in sorted(HERE.glob("store-*.tar.zst")):
        check_store.main(CHECKER, archive)
