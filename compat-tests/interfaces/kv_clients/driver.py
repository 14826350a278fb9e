"""Makes one call with the Python client for each JSON line of its input, so that one set of tests covers both clients."""

import json
import signal
import sys
import time
from collections.abc import Iterator
from typing import Any

from minikv_client import Client, Error, Item, Lock


def describe(item: Item | None) -> object:
    return item and [item.key, item.value.hex(), item.revision]


class Session:
    kv: Client
    lock: Lock | None
    stream: Iterator[object]

    def run(self, call: str, key: str = "", value: str = "", **options: Any) -> object:
        match call:
            case "connect":
                self.kv = Client(*options.pop("endpoints"), **options)
            case "get":
                return describe(self.kv.get(key))
            case "get_many":
                return [*map(describe, self.kv.get_many(*options["keys"]).values())]
            case "range":
                return [*map(describe, self.kv.range(key))]
            case "put":
                return self.kv.put(key, bytes.fromhex(value), **options)
            case "delete":
                self.kv.delete(key, **options)
            case "renew":
                self.kv.renew(key, **options)
            case "append":
                return describe(self.kv.update(key, lambda old: (old or b"") + bytes.fromhex(value)))
            case "transact":
                return self.kv.transact(put={key: bytes.fromhex(value) for key, value in options.pop("put", {}).items()}, **options)
            case "watch":
                self.stream = ([event.type, event.key, event.value and event.value.hex() or "", event.token] for event in self.kv.watch(key, **options))
            case "view":
                self.stream = ({key: item.value.hex() for key, item in items.items()} for items in self.kv.view(key))
            case "next":
                return next(self.stream)
            case "lock" | "try_lock":
                self.lock = (self.kv.lock if call == "lock" else self.kv.try_lock)(key, **options)
                return self.lock and self.lock.token
            case "held":
                return self.lock and self.lock.held
            case "release" if self.lock:
                self.lock.release()
            case _:
                raise NotImplementedError(call)
        return None


def skip_an_hour(*_: object) -> None:
    """What a suspended machine sees when it resumes: only the wall clock has advanced."""
    earlier = time.time
    time.time = lambda: earlier() + 3600


signal.signal(signal.SIGUSR2, skip_an_hour)
session = Session()
for line in sys.stdin:
    try:
        reply = {"result": session.run(**json.loads(line))}
    except Error as error:
        reply = {"error": [type(error).__name__, error.code, str(error)]}
    except ValueError as error:
        reply = {"error": ["InvalidArgument", "", str(error)]}
    print(json.dumps(reply), flush=True)
