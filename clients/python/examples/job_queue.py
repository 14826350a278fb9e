"""job_queue.py [ENDPOINT...]: runs the jobs in kv/jobs/. If a worker fails, another takes over. Each job gets exactly one result."""

import sys
import time
from contextlib import suppress

from minikv_client import Client, ConditionFailed

kv = Client(*sys.argv[1:])
while True:
    for job in kv.range("kv/jobs/"):
        name = job.key.removeprefix("kv/jobs/")
        if claim := kv.try_lock(f"kv/claims/{name}", ttl=5):
            with claim, suppress(ConditionFailed):
                if kv.get(job.key) == job:  # not done since the listing
                    result = job.value.upper()
                    kv.transact(expect={job.key: job.revision, **claim.fence}, put={f"kv/results/{name}": result}, delete=[job.key])
                    print("finished", name, flush=True)
    time.sleep(0.5)
