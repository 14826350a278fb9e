// Stops a server, and starts one on the same data directory.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { children, scratch } from "./server.js";

/** @returns the process, and the addresses that it reports */
export async function launch(binary, name, { s3 = "127.0.0.1:0", http = s3, env = {} } = {}) {
  const child = spawn(binary, ["server", "--json", "--data-dir", `${scratch}/${name}`, "--s3-addr", s3, "--http-addr", http], { stdio: ["ignore", "pipe", "ignore"], env });
  children.push(child);
  const { value: line } = await createInterface(child.stdout)[Symbol.asyncIterator]().next();
  return { child, ready: JSON.parse(line) };
}

export async function stop({ child }, signal = "SIGKILL") {
  child.kill(signal);
  await once(child, "exit");
}

/** Runs `work` while the server in the directory `name` is down, and then starts it on the same ports. */
export async function whileDown(server, name, work) {
  await stop(server);
  await work();
  const [s3, http] = [server.ready.s3, server.ready.http].map((url) => new URL(url).host);
  const env = process.env.CONSOLE_DIR ? { MINIKV_CONSOLE_URL: server.address } : {};
  server.child = (await launch(process.env.MINIKV, name, { s3, http, env })).child;
}
