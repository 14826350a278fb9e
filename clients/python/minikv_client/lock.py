"""A lock: a key with a TTL, which a background thread renews.

Always true:
* the local deadline counts from before a request was sent, so it passes before the key can expire;
* a renewal has no idempotency key, because the server would repeat its result without extending the TTL;
* once `held` has been false, it stays false, even if a late renewal succeeds.
"""

import threading
from contextlib import suppress
from typing import Self

from .transport import ConditionFailed, Deadline, Error, Transport, Unavailable

USABLE_SHARE = 0.9  # of the TTL, because the server's clock may run faster than ours
MAX_TTL = 86_400  # a longer one follows the server's wall clock, which can jump ahead


class Lock:
    """From `Client.lock`. The end of a `with` block releases it."""

    def __init__(self, transport: Transport, key: str, path: str, token: str, ttl: float, deadline: Deadline) -> None:
        self.token = token  # the fencing token: that of a later holder compares greater
        self.fence = {key: token}  # the condition that the lock is still ours, for `transact`
        self._transport, self._path, self._deadline = transport, path, deadline
        self._condition, self._lost = {"If-Match": f'"{token}"'}, threading.Event()
        threading.Thread(target=self._keep_alive, args=[ttl], daemon=True).start()

    @property
    def held(self) -> bool:
        if not self._deadline.remaining():
            self._lost.set()
        return not self._lost.is_set()

    def _keep_alive(self, ttl: float) -> None:
        while not self._lost.wait(self._deadline.remaining() - ttl * 0.7) and self.held:
            deadline = Deadline(ttl * USABLE_SHARE)
            try:
                self._transport.request("PATCH", f"{self._path}?ttl={round(ttl * 1000)}ms", b"", self._condition, once=ttl / 5)
                self._deadline = deadline
            except Unavailable:
                continue
            except Error:
                self._lost.set()

    def release(self) -> None:
        self._lost.set()
        with suppress(ConditionFailed, Unavailable):  # the key is already gone, or expires by itself
            self._transport.request("DELETE", self._path, b"", self._condition)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()
