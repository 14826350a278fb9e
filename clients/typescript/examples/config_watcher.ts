// config_watcher.ts [ENDPOINT...]: prints the settings in kv/config/ whenever they change, and never half of a transaction.
import { Client } from "minikv-client";

const kv = new Client(process.argv.slice(2));
for await (const items of kv.view("kv/config/")) {
  const settings = items.values().map(({ key, value }) => [key.slice("kv/config/".length), String(value)]);
  console.log(JSON.stringify(Object.fromEntries(settings)));
}
