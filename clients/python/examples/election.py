"""election.py [ENDPOINT...]: of several copies, only the leader counts the rounds."""

import sys
import time
from contextlib import suppress

from minikv_client import Client, ConditionFailed

kv = Client(*sys.argv[1:])
while True:
    with kv.lock("kv/leader", ttl=5) as lock, suppress(ConditionFailed):
        rounds = int(last.value) if (last := kv.get("kv/rounds")) else 0
        while lock.held:
            rounds += 1
            kv.transact(expect=lock.fence, put={"kv/rounds": str(rounds)})  # fails if we were paused and replaced
            print("round", rounds, "in term", lock.token, flush=True)
            time.sleep(0.2)
