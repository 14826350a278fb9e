// Measures 300 small uploads against mc, and a folder of a million objects. run.sh does not run it.
//
//   MINIKV=target/release/minikv node compat-tests/interfaces/console/measure.js [uploads] [listing]
//
// MC overrides the path of mc, and OBJECTS the size of the folder.

import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, writeFileSync } from "node:fs";
import { homedir, loadavg } from "node:os";
import { openTab } from "./harness/devtools.js";
import { rootClient, scratch, startServer } from "./harness/server.js";

const FILES = 300;
const ROUNDS = 5;

const server = await startServer("data");
const { root, fill } = await rootClient(server);
const tab = await openTab(`${server.address}/#/buckets`);
await tab.waitForText("Secret key");
await tab.run(async (key) => (await import("/console/lib/api.js")).signIn(key.access_key, key.secret_key), root);
await tab.waitForText("Create bucket");

const openFolder = (name) => tab.run((name) => (location.hash = `#/buckets/demo/${name}/`), name);
const median = (values) => values.toSorted((one, other) => one - other)[values.length >> 1];

/** The milliseconds from the start of `work` until the page shows `text`. */
async function timed(work, text) {
  const start = performance.now();
  await work();
  if (text) await tab.waitForText(text);
  return Math.round(performance.now() - start);
}

async function uploads() {
  mkdirSync(`${scratch}/files`);
  const paths = Array.from({ length: FILES }, (_, index) => `${scratch}/files/${index}.bin`);
  for (const path of paths) writeFileSync(path, randomBytes(4096));
  const mc = process.env.MC ?? `${homedir()}/.cache/minikv-compat/bin/mc`;
  const env = { HOME: scratch, PATH: process.env.PATH, MC_HOST_store: server.ready.s3.replace("//", `//${root.access_key}:${root.secret_key}@`) };
  const [ofMc, ofConsole] = [[], []];
  for (let round = 0; round < ROUNDS; round += 1) {
    await openFolder(`console-${round}`);
    await tab.waitForText("No objects yet");
    ofMc.push(await timed(() => execFileSync(mc, ["cp", "--quiet", "--recursive", `${scratch}/files/`, `store/demo/mc-${round}`], { env })));
    await tab.run(async () => {
      while (document.querySelector(".uploads")) await new Promise(requestAnimationFrame);
    });
    ofConsole.push(await timed(() => tab.chooseFiles(paths), `${FILES} files uploaded`));
    await tab.waitForText("items and more");
    await tab.run(() => document.querySelector(".uploads header .quiet").click());
  }
  console.log(`${FILES} files of 4 KiB: console ${ofConsole.join(" ")} ms, mc ${ofMc.join(" ")} ms, ratio of medians ${(median(ofConsole) / median(ofMc)).toFixed(1)}`);
}

async function listing() {
  const count = Number(process.env.OBJECTS ?? 1_000_000);
  const name = (index) => `object-${String(index).padStart(7, "0")}`;
  await fill(count, (index) => [`demo/large/${name(index)}`, "x".repeat(index % 97)]);
  const report = async (label, work, text) => console.log(`${label}: ${await timed(work, text)} ms`);
  const search = (text) => tab.run((value) => Object.assign(document.querySelector("input[type=search]"), { value }).dispatchEvent(new Event("input")), text);
  await tab.run(() => {
    globalThis.longestTask = 0;
    new PerformanceObserver((tasks) => (globalThis.longestTask = Math.max(globalThis.longestTask, ...tasks.getEntries().map(({ duration }) => duration)))).observe({ type: "longtask" });
  });
  await report(`open a folder of ${count} objects`, () => openFolder("large"), name(0));
  await report("scroll to the next 1,000", () => tab.run(() => scrollTo(0, document.body.scrollHeight)), "1,200 items");
  await report("find the last name by prefix", () => search(name(count - 1)), name(count - 1));
  await timed(() => search(""), name(0));
  await report("sort all by size", () => tab.run(() => document.querySelector(".titles .number button").click()), "Sorted all");
  console.log(await tab.run(() => `longest pause of the page: ${globalThis.longestTask} ms, JavaScript heap: ${performance.memory.usedJSHeapSize >> 20} MiB`));
}

for (const measurement of [uploads, listing]) if (process.argv.length === 2 || process.argv.includes(measurement.name)) await measurement();
console.log(`load average: ${loadavg()[0].toFixed(1)}`);
await tab.close();
process.exit();
