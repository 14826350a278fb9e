// Makes one call with the TypeScript client for each JSON line of its input, so that one set of tests covers both clients.
import { createInterface } from "node:readline";
import { Client, type Condition, type Item, KvError, type Lock, type Options, type Transaction } from "minikv-client";

// Each call has only the fields that it needs.
interface Call extends Options {
  call: string;
  key: string;
  value: string;
  endpoints: string[];
  keys: string[];
  after: string;
  ttl: number;
  expect: Condition;
  retry_for: number;
  secret_key: string;
}

let kv: Client, lock: Lock | undefined, next: () => Promise<unknown>;

const bytes = (hex: string) => Buffer.from(hex, "hex");
const describe = (item: Item | undefined) => item && [item.key, item.value.toString("hex"), item.revision];

async function run({ call, key, value, ...options }: Call): Promise<unknown> {
  switch (call) {
    case "connect":
      kv = new Client(options.endpoints, { ...options, retryFor: options.retry_for, secretKey: options.secret_key });
      return;
    case "get":
      return describe(await kv.get(key));
    case "get_many":
      return [...(await kv.getMany(...options.keys)).values()].map(describe);
    case "range":
      return Array.fromAsync(kv.range(key), describe);
    case "put":
      return kv.put(key, bytes(value), options);
    case "delete":
      return kv.delete(key, options);
    case "renew":
      return kv.renew(key, options.ttl, options);
    case "append":
      return describe(await kv.update(key, (old) => Buffer.concat([old ?? bytes(""), bytes(value)])));
    case "transact": {
      const { put = {}, ...rest } = options as unknown as Transaction;
      return kv.transact({ ...rest, put: Object.fromEntries(Object.entries(put).map(([name, hex]) => [name, bytes(hex as string)])) });
    }
    case "watch": {
      const events = await kv.watch(key, options.after);
      next = () => events.next().then(({ value: event }) => event && [event.type, event.key, event.value?.toString("hex") ?? "", event.token]);
      return;
    }
    case "view": {
      const views = kv.view(key);
      next = () => views.next().then(({ value: items }) => items && Object.fromEntries(items.values().map((item) => [item.key, item.value.toString("hex")])));
      return;
    }
    case "next":
      return next();
    case "lock":
    case "try_lock":
      lock = await (call === "lock" ? kv.lock(key, options) : kv.tryLock(key, options));
      return lock?.token;
    case "held":
      return lock?.held;
    case "release":
      return lock!.release();
    default:
      throw new Error(`unknown call ${call}`);
  }
}

function describeError(error: unknown): string[] {
  if (error instanceof KvError) return [error.constructor.name.replace("Kv", ""), error.code, error.message];
  if (error instanceof TypeError || error instanceof RangeError) return ["InvalidArgument", "", error.message];
  throw error;
}

// What a suspended machine sees when it resumes: only the wall clock has advanced.
process.on("SIGUSR2", () => {
  const earlier = Date.now;
  Date.now = () => earlier() + 3_600_000;
});

for await (const line of createInterface({ input: process.stdin })) {
  const reply = await run(JSON.parse(line) as Call).then((result) => ({ result }), (error: unknown) => ({ error: describeError(error) }));
  console.log(JSON.stringify(reply));
}
