"""Fills the bucket `bench` through `_batch` with the keys that growth.sh reads. Prints a result line like s3load's.

  bench/shared/fill.py HOST:PORT FIRST END FOLDERS

The root credentials come from MINIKV_ROOT_ACCESS_KEY and MINIKV_ROOT_SECRET_KEY.
"""

import base64
import http.client
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

BATCH = 1000
VALUE = base64.b64encode(os.urandom(768)).decode()


def main() -> None:
    address, (first, end, folders) = sys.argv[1], map(int, sys.argv[2:])
    credentials = f"{os.environ['MINIKV_ROOT_ACCESS_KEY']}:{os.environ['MINIKV_ROOT_SECRET_KEY']}"
    headers = {"Authorization": f"Basic {base64.b64encode(credentials.encode()).decode()}"}

    def write(start: int) -> float:
        indexes = range(start, min(start + BATCH, end))
        puts = (f'{{"put":"bench/growth/f{index % folders:03}/{index:010}","value":"{VALUE}"}}' for index in indexes)
        body = f'{{"do":[{",".join(puts)}]}}'
        connection, began = http.client.HTTPConnection(address), time.monotonic()
        connection.request("POST", "/kv/v1/_batch", body, headers)
        response = connection.getresponse().read()
        connection.close()
        if response.count(b'"revision"') != len(indexes):
            raise SystemExit(f"a batch failed: {response[:300]!r}")
        return time.monotonic() - began

    began = time.monotonic()
    with ThreadPoolExecutor(4) as pool:
        seconds = sorted(pool.map(write, range(first, end, BATCH)))
    rate = (end - first) / (time.monotonic() - began)
    print(json.dumps({"ops_per_s": rate, "p99_ms": 1000 * seconds[len(seconds) * 99 // 100], "errors": 0}))


if __name__ == "__main__":
    main()
