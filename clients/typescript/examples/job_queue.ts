// job_queue.ts [ENDPOINT...]: runs the jobs in kv/jobs/. If a worker fails, another takes over. Each job gets exactly one result.
import { setTimeout as sleep } from "node:timers/promises";
import { Client, ConditionFailed } from "minikv-client";

const kv = new Client(process.argv.slice(2));
for (;;) {
  for await (const job of kv.range("kv/jobs/")) {
    const name = job.key.slice("kv/jobs/".length);
    await using claim = await kv.tryLock(`kv/claims/${name}`, { ttl: 5 });
    if (!claim || (await kv.get(job.key))?.revision !== job.revision) continue; // taken, or done since the listing
    const result = String(job.value).toUpperCase();
    try {
      await kv.transact({ expect: { [job.key]: job.revision, ...claim.fence }, put: { [`kv/results/${name}`]: result }, delete: [job.key] });
      console.log("finished", name);
    } catch (error) {
      if (!(error instanceof ConditionFailed)) throw error;
    }
  }
  await sleep(500);
}
