"""The calls of the key-value API. Keys and prefixes start with `BUCKET/`, and durations are seconds.

Elsewhere: failover and retries (`transport`), renewing a lock (`lock`).
"""

import base64
import json
import os
import socket
from collections.abc import Callable, Generator, Mapping
from contextlib import suppress
from itertools import count
from types import EllipsisType
from typing import Any, Literal, NamedTuple
from urllib.parse import quote, urlencode

from .lock import MAX_TTL, USABLE_SHARE, Lock
from .transport import ConditionFailed, Deadline, Error, Transport, Unavailable, pause

type Value = bytes | str
type Condition = str | bool  # the revision that a key must have, or whether it must exist


class Item(NamedTuple):
    key: str
    value: bytes
    revision: str


class Event(NamedTuple):
    type: Literal["put", "delete", "expire"]
    key: str
    revision: str
    value: bytes | None  # also None if the server has omitted it
    token: str  # resumes a watch after this event


def to_bytes(value: Value) -> bytes:
    return value.encode() if isinstance(value, str) else value


def value_in(fields: Any) -> bytes | None:
    return base64.b64decode(fields["value64"]) if "value64" in fields else fields["value"].encode() if "value" in fields else None


def duration(seconds: float | None) -> str:
    return "never" if seconds is None else f"{round(seconds * 1000)}ms"


def key_path(key: str) -> str:
    bucket, _, name = key.partition("/")
    if not bucket or not name:
        raise ValueError(f"invalid key {key!r}: expected BUCKET/KEY")
    return f"{quote(bucket)}/{quote(name, safe='').replace('.', '%2E')}"


def range_path(prefix: str, **parameters: object) -> str:
    bucket, _, name = prefix.partition("/")
    if not bucket:
        raise ValueError(f"invalid prefix {prefix!r}: expected BUCKET/PREFIX")
    return f"{quote(bucket)}?{urlencode({'prefix': name, **parameters}, quote_via=quote)}"


def condition(expect: Condition | EllipsisType) -> dict[str, str]:
    return {} if expect is ... else {"If-None-Match": "*"} if expect is False else {"If-Match": "*" if expect is True else f'"{expect}"'}


class Client:
    """Thread-safe. A call tries the next endpoint after `timeout` of silence, and gives up after `retry_for`. Defaults come from `minikv env`."""

    def __init__(self, *endpoints: str, access_key: str = "", secret_key: str = "", ca: str = "", timeout: float = 5, retry_for: float = 60) -> None:
        credentials = f"{access_key or os.environ['AWS_ACCESS_KEY_ID']}:{secret_key or os.environ['AWS_SECRET_ACCESS_KEY']}"
        self._transport = Transport(endpoints or [os.environ["MINIKV_HTTP_ENDPOINT"]], credentials, ca or os.getenv("AWS_CA_BUNDLE") or None, timeout, retry_for)

    def close(self) -> None:
        self._transport.close()

    def get(self, key: str) -> Item | None:
        try:
            return Item(key, *self._transport.request("GET", key_path(key)))
        except Error as error:
            if error.code != "NoSuchKey":
                raise
            return None

    def put(self, key: str, value: Value, *, ttl: float | None = None, expect: Condition | EllipsisType = ...) -> str:
        """Returns the new revision."""
        return self._transport.write("PUT", f"{key_path(key)}?ttl={duration(ttl)}", to_bytes(value), condition(expect))[1]

    def delete(self, key: str, *, expect: Condition | EllipsisType = ...) -> None:
        self._transport.write("DELETE", key_path(key), b"", condition(expect))

    def renew(self, key: str, ttl: float | None, *, expect: Condition | EllipsisType = ...) -> None:
        """The key then lives for at least `ttl` from the start of this call."""
        self._transport.write("PATCH", f"{key_path(key)}?ttl={duration(ttl)}", b"", condition(expect))

    def update(self, key: str, change: Callable[[bytes | None], Value], *, ttl: float | None = None) -> Item:
        """Replaces the value atomically. Calls `change` again if another client writes first."""
        conflicts = count()
        while True:
            value = to_bytes(change(old.value if (old := self.get(key)) else None))
            with suppress(ConditionFailed):
                return Item(key, value, self.put(key, value, ttl=ttl, expect=old.revision if old else False))
            pause(next(conflicts))

    def transact(
        self, *, expect: Mapping[str, Condition] = {}, put: Mapping[str, Value] = {}, delete: list[str] | None = None, ttl: Mapping[str, float] = {}
    ) -> dict[str, str]:
        """Applies all writes or none, and returns the revisions of the puts. A key that is only in `ttl` is renewed."""
        checks = [{"key": key, "present" if isinstance(state, bool) else "revision": state} for key, state in expect.items()]
        writes = [{"put": key, "value64": base64.b64encode(to_bytes(value)).decode(), "ttl": duration(ttl.get(key))} for key, value in put.items()]
        writes += [{"delete": key} for key in delete or []] + [{"renew": key, "ttl": duration(ttl[key])} for key in ttl if key not in put]
        body, _ = self._transport.write("POST", "_txn", json.dumps({"if": checks, "do": writes}).encode())
        return {key: result["revision"] for key, result in zip(put, json.loads(body)["results"], strict=False)}

    def _item(self, fields: Any) -> Item | None:
        """Fetches a value that the server has omitted. Returns None if it has been replaced."""
        item = self.get(fields["key"]) if (value := value_in(fields)) is None else Item(fields["key"], value, fields["revision"])
        return item if item and item.revision == fields["revision"] else None

    def _page(self, method: str, path: str, body: bytes = b"") -> tuple[dict[str, Item], Any]:
        def read(_: int) -> tuple[dict[str, Item], Any]:
            page = json.loads(self._transport.request(method, path, body)[0])
            if not all(items := [self._item(fields) for fields in page["items"] if "revision" in fields]):
                raise Unavailable("NotDone", "large values change faster than they can be read together")
            return {item.key: item for item in items if item}, page

        return self._transport.retry(read)

    def get_many(self, *keys: str) -> dict[str, Item]:
        """Those of up to 1,000 keys that exist. Never shows part of a transaction."""
        return self._page("POST", "_get", json.dumps({"keys": keys}).encode())[0]

    def range(self, prefix: str) -> Generator[Item]:
        """The keys in order. A transaction can fall between two pages; `view` prevents that."""
        position: dict[str, str] | None = {}
        while position is not None:
            items, page = self._page("GET", range_path(prefix, values=1, limit=1000, **position))
            yield from items.values()
            position = {"next": page["next"]} if "next" in page else None

    def _lines(self, prefix: str, after: str = "") -> Generator[Any]:
        """Takes its position at once, but connects only when the first line is read."""

        def position(_: int) -> str:
            if "watch" not in (page := json.loads(self._transport.request("GET", range_path(prefix, limit=1))[0])):
                raise Unavailable("NotDone", "the server cannot start a watch (fix: check minikv status)")
            return str(page["watch"])

        def resume(token: str) -> Generator[Any]:
            while True:
                for line in self._transport.stream(range_path(prefix, watch=token, values=1)):
                    token = line["token"]
                    yield line

        return resume(after or self._transport.retry(position))

    def watch(self, prefix: str, after: str = "") -> Generator[Event]:
        """Every change after this call, or after an event's token, at least once and in order per key."""
        return (Event(line["type"], line["key"], line["revision"], value_in(line), line["token"]) for line in self._lines(prefix, after) if "key" in line)

    def view(self, prefix: str) -> Generator[dict[str, Item]]:
        """All keys with the prefix, now and after changes. Never shows part of a transaction."""
        while True:
            lines, items, pending, is_new = self._lines(prefix), {item.key: item for item in self.range(prefix)}, dict[str, Any](), True
            first_mark: Deadline | None = Deadline(self._transport.retry_for)
            try:
                for line in lines:
                    if (first_mark := None if line.get("whole") else first_mark) and not first_mark.remaining():
                        raise Unavailable("NotDone", "the server does not mark whole transactions (fix: check minikv status)")
                    if "key" in line:
                        pending[line["key"]], is_new = line, True
                    if line.get("whole") and is_new:
                        for key, event in [*pending.items()]:
                            if event["type"] != "put":
                                items.pop(key, None)
                            elif item := self._item(event):
                                items[key] = item
                            else:
                                continue  # the event that replaces it will follow
                            del pending[key]
                        is_new = False
                        if not pending:
                            yield dict(items)
            except Error as error:
                if error.code != "TokenTooOld":
                    raise

    def try_lock(self, key: str, *, ttl: float = 10, value: Value = "") -> Lock | None:
        """Returns None if another client holds the lock. `value` identifies the holder; the default is HOST:PID."""
        if not 1 <= ttl <= MAX_TTL:
            raise ValueError("the TTL of a lock must be between 1 second and 1 day")

        def confirm(_: int) -> Deadline:  # a late response may repeat an old result, so only a prompt renewal shows that the key is ours
            deadline = Deadline(ttl * USABLE_SHARE)
            self.renew(key, ttl, expect=token)
            if deadline.remaining() < ttl / 2:
                raise Unavailable("NotDone", "the server responds too slowly for this lock (fix: use a longer TTL)")
            return deadline

        with suppress(ConditionFailed):
            deadline = Deadline(ttl * USABLE_SHARE)
            token = self.put(key, value or f"{socket.gethostname()}:{os.getpid()}", ttl=ttl, expect=False)
            return Lock(self._transport, key, key_path(key), token, ttl, self._transport.retry(confirm) if deadline.remaining() < ttl / 2 else deadline)
        return None

    def lock(self, key: str, *, ttl: float = 10, value: Value = "") -> Lock:
        """Waits for the lock. Waiters are not served in order."""
        waits = count()
        while not (lock := self.try_lock(key, ttl=ttl, value=value)):
            while self.get(key):
                pause(next(waits))
        return lock
