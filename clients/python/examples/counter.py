"""counter.py [ENDPOINT...]: numbers its input lines. Several copies never repeat or skip a number."""

import sys

from minikv_client import Client

kv = Client(*sys.argv[1:])
for line in sys.stdin:
    number = kv.update("kv/counter", lambda old: str(int(old or 0) + 1))
    print(int(number.value), line.strip(), flush=True)
