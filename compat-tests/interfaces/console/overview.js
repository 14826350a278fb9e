// The overview, the usage charts, and a real cluster with an offline node.

import assert from "node:assert/strict";
import { api, finish, signIn } from "./harness/browser.js";
import { freePort, rootClient, scratch, startServer } from "./harness/server.js";
import { checkScreen, eventually, fill, page, press, region, sees, test, visit } from "./harness/user.js";

const { s3, admin } = api;
const figure = (title) => page.getByRole("figure").filter({ hasText: title });
for (let count = 0; count < 3; count += 1) await s3("GET", "demo/missing");
await s3("PUT", "small");
await s3("PUT", "small/a", "x".repeat(950));

// The disk of the machine that runs the test may be nearly full.
const freeGiB = 60;
await page.route("**/admin/v1/status", async (route) => {
  await route.fulfill({ json: { ...(await admin("GET", "/admin/v1/status")), disk: { capacity_bytes: 100 * 2 ** 30, free_bytes: freeGiB * 2 ** 30 } } });
});

let health = { state: "healthy", text: "The server is online and healthy.", problems: [] };
await page.route("**/admin/v1/summary*", async (route) => {
  const summary = await admin("GET", "/admin/v1/summary");
  await route.fulfill({ json: { ...summary, health, space: { ...summary.space, free_bytes: freeGiB * 2 ** 30 } } });
});

await test('"24 hours" spans 24 hours on a new server', async () => {
  await visit("usage");
  await figure("Size").waitFor();
  const [first, second] = (await figure("Size").locator(".times small").allTextContents()).map((label) => parseInt(label));
  assert.equal((second - first + 24) % 24, 8);
  await checkScreen("usage");
});

await test("the overview is the start page, and shows health, disk usage, requests, latency and errors", async () => {
  await visit("");
  await sees("The server is online and healthy.");
  for (const text of [/usable; .* used by 1 object$/, "Nothing (one copy of the data)", "None recorded"]) await sees(text, region("Summary"));
  await sees("40.0 GiB of 100 GiB used");
  await sees("A trend needs one day");
  await sees(/^3 total$/, figure("Errors per second"));
  await sees(/^5 total$/, figure("Requests per second"));
  await sees(/latest p99 [\d.]+ m?s/, figure("Latency"));
  await checkScreen("overview");
  const start = () => figure("Latency").locator(".times small").first().textContent();
  const before = await start();
  await fill({ "Time range": ["1 hour"] }, page);
  assert.notEqual(await start(), before);
});

await test("the capacity trend says how long the free space lasts", async () => {
  await page.route("**/v1/usage/history", (route) => route.fulfill({ json: { points: [{ at: Math.floor(Date.now() / 1000) - 5 * 86400, bytes: 0 }] } }));
  await page.route("**/v1/usage", (route) => route.fulfill({ json: { tenants: [{ name: "default", bytes: 10 * 2 ** 30, objects: 1, buckets: [] }] } }));
  await visit("overview");
  await sees("Growing by 2.0 GiB per day. At this rate, free space lasts about 30 days.");
  await page.unroute("**/v1/usage");
});

await test("a nearly full quota and disk, and a report that fails, need attention", async () => {
  health = { state: "warning", text: "1 problem needs attention.", problems: [{ topic: "space", severity: "warning", what: "the disk is 95% full", fix: null }] };
  await admin("PUT", "/admin/v1/quotas/buckets/small?bytes=1000");
  await page.route("**/v1/replication", (route) => route.abort());
  await visit("overview");
  for (const text of ["1 problem needs attention", 'Bucket "small" has used 95%', "Fix: Raise the quota", "is 95% full", "replication report could not be loaded"]) await sees(text);
  await checkScreen("attention");
  await press(page.getByRole("link", { name: "Open Usage" }));
  await sees("Usage history");
  await page.unrouteAll({ behavior: "wait" });
});

await test("the Cluster page does not call six drives one copy", async () => {
  const server = await startServer("six-drives", ["--drives", `${scratch}/six-{1...6}`]);
  await signIn(page, (await rootClient(server)).root, server.address);
  await page.goto(`${server.address}/#/cluster`);
  await sees("erasure coding 4+2");
  assert.doesNotMatch(await page.locator("main").innerText(), /one copy of the data/);
});

await test("an offline node is reported once with its fix, and its replicas are not shown as healthy", async () => {
  const peerFlags = (port) => ["--advertise-addr", `127.0.0.1:${port}`, "--rpc-addr", `127.0.0.1:${port}`, "--drives", `${scratch}/drive-${port}`];
  const first = await startServer("node-1", peerFlags(await freePort()));
  const cluster = await rootClient(first);
  const [, join] = /--join (\S+)/.exec(first.cli("cluster", "token"));
  await startServer("node-2", [...peerFlags(await freePort()), "--join", join]);
  const third = await startServer("node-3", [...peerFlags(await freePort()), "--join", join]);
  const groups = await eventually(async () => {
    const { groups } = await cluster.admin("GET", "/admin/v1/cluster");
    assert(groups.every(({ settled, placed }) => settled && placed.length === 3));
    return groups.length;
  });
  await cluster.s3("PUT", "packed");
  await cluster.s3("PUT", "packed/large", Buffer.alloc(5 << 20));
  first.cli("drive", "flush");
  await signIn(page, cluster.root, first.address);
  await page.goto(`${first.address}/#/overview`);
  await sees("All 3 nodes are online");
  assert.equal(await page.getByRole("meter", { name: "Disk usage: Node" }).count(), 3);
  third.child.kill("SIGKILL");
  await sees("1 of 3 nodes is offline, but the cluster is still available.");
  await sees("--replace 3");
  const findings = region("Needs attention").getByRole("listitem");
  await sees(/Node 3 .* is offline; .*(5\.0 MiB of objects are degraded|figures are incomplete)/, findings);
  assert.equal(await findings.filter({ hasText: /node 3.* (offline|responding)|degraded|new packs|incomplete/i }).count(), 1);
  await checkScreen("outage");
  await press(page.getByRole("link", { name: "Open Cluster" }).first());
  await eventually(async () => assert.deepEqual(await page.locator(".grid td:last-child").allTextContents(), Array(groups).fill("Offline")));
  const color = (cell) => page.locator(`.grid td:${cell} i`).first().evaluate((mark) => getComputedStyle(mark).borderColor);
  assert.notEqual(await color("last-child"), await color("first-of-type"));
  await checkScreen("cluster");
});

await finish();
