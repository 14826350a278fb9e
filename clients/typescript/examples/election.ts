// election.ts [ENDPOINT...]: of several copies, only the leader counts the rounds.
import { setTimeout as sleep } from "node:timers/promises";
import { Client, ConditionFailed } from "minikv-client";

const kv = new Client(process.argv.slice(2));
for (;;) {
  await using lock = await kv.lock("kv/leader", { ttl: 5 });
  try {
    let rounds = Number((await kv.get("kv/rounds"))?.value ?? 0);
    while (lock.held) {
      rounds += 1;
      await kv.transact({ expect: lock.fence, put: { "kv/rounds": String(rounds) } }); // fails if we were paused and replaced
      console.log(`round ${rounds} in term ${lock.token}`);
      await sleep(200);
    }
  } catch (error) {
    if (!(error instanceof ConditionFailed)) throw error;
  }
}
