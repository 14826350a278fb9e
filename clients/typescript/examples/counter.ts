// counter.ts [ENDPOINT...]: numbers its input lines. Several copies never repeat or skip a number.
import { createInterface } from "node:readline";
import { Client } from "minikv-client";

const kv = new Client(process.argv.slice(2));
for await (const line of createInterface({ input: process.stdin })) {
  const number = await kv.update("kv/counter", (old) => String(Number(old ?? 0) + 1));
  console.log(String(number.value), line);
}
