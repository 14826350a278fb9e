// What the console says while its server, a node or a replication site is down, and afterwards.

import assert from "node:assert/strict";
import { address, api, finish, root, server, signIn } from "./harness/browser.js";
import { whileDown } from "./harness/restart.js";
import { rootClient, startServer } from "./harness/server.js";
import { button, checkScreen, dialog, fill, page, press, region, sees, submit, test, visit } from "./harness/user.js";

const { admin, s3 } = api;
const main = page.getByRole("main");
const open = (route) => page.goto(`${address}/#/${route}`);
const failure = main.getByRole("alert").first();

await test("a page that failed to load does not break the others, and loads on a retry", async () => {
  await page.route("**/console/lib/permissions.js", (route) => route.abort());
  await open("users");
  await failure.waitFor();
  await page.unrouteAll();
  await open("buckets");
  await sees("demo", main);
  // It needs the module that failed.
  await open("groups");
  await sees("No groups yet");
  await page.route("**/console/pages/connect.js", (route) => route.abort());
  await open("connect");
  await failure.waitFor();
  await page.unrouteAll();
  await press("Retry");
  await sees("aws configure set");
});

await admin("POST", "/admin/v1/tenants", { name: "acme", own_names: true });
await admin("POST", "/admin/v1/users", { name: "boss", tenant: "acme", policies: ["tenant-admin"] });
await s3("PUT", "acme:reports");
await s3("PUT", "acme:reports/a.txt", "a");
await page.context().clearCookies();
await page.goto("about:blank");
await signIn(page, await admin("POST", "/admin/v1/access-keys", { user: "boss", tenant: "acme" }));
await page.evaluate(() => (globalThis.isSameDocument = true));

/** A route, a text on it, and a form: the button that opens it, its fields, its button, and a text that shows its success. */
const TOUR = [
  ["users", "tenant-admin", ["Create user", { "User name": "ann", "Also create": false }, "Create", "ann"]],
  ["buckets", "reports", ["Create bucket", { "Bucket name": "second" }, "Create", "No objects yet"]],
  ["users?user=ann&tenant=acme", "Access keys", ["Grant a bucket", { Bucket: "reports" }, "Grant", "Read-only"]],
  ["buckets/reports/", "a.txt"],
  ["groups", "No groups yet", ["Create group", { "Group name": "staff" }, "Create", "Members"]],
  ["buckets/reports/?show=settings", "Versioning"],
  ["policies", "readonly", ["Create policy", { "Policy name": "ours" }, "Create", "Custom policy for tenant acme"]],
  ["policies?show=who&resource=reports/a.txt", "Allowed"],
  ["usage", "Usage history"],
  ["usage?show=month", /No usage in this month|GB-months/],
  ["audit?action=CreateBucket", "second"],
  ["keys", "current session"],
  ["connect", "aws configure set"],
];

for (const [route, text, form] of TOUR) {
  await test(`a tenant's administrator continues on ${route} after the server has stopped`, async () => {
    await whileDown(server, "data", async () => {
      await open(route);
      await sees("Cannot connect", failure);
      assert.doesNotMatch(await main.innerText(), /No \w+ yet|No audit records|No usage/);
      assert.equal(await main.getByRole("button", { name: /^Create (user|group|policy)/, disabled: false }).count(), 0);
    });
    // Pages that poll recover by themselves.
    await button("Retry").evaluateAll((all) => all.forEach((one) => one.click()));
    await sees(text, main);
    await failure.waitFor({ state: "detached" });
    if (!form) return;
    const [opener, fields, action, done] = form;
    await press(opener);
    await fill(fields);
    await whileDown(server, "data", async () => {
      await press(action, dialog);
      await sees("Cannot connect", dialog.getByRole("alert"));
    });
    await submit(action);
    await sees(done, main);
  });
}

await test("the tour needed neither a reload nor another sign-in", async () => assert(await page.evaluate(() => globalThis.isSameDocument)));

await test("a site that hangs is reported after its first timeout, and no longer when it responds", async () => {
  // The retries take seven times as long as the timeout.
  const [source, site] = [await startServer("source", [], { MINIKV_OUTBOUND_TIMEOUT_SECONDS: "6" }), await startServer("site")];
  const [here, there] = [await rootClient(source), await rootClient(site)];
  for (const store of [here, there]) await store.createVersionedBucket("photos");
  await here.admin("PUT", "/admin/v1/sites/backup", { endpoint: site.ready.s3, access_key: there.root.access_key, secret_key: there.root.secret_key });
  await here.s3("PUT", "photos?replication", "<ReplicationConfiguration><Role></Role><Rule><Status>Enabled</Status><Priority>1</Priority><Filter></Filter><DeleteMarkerReplication><Status>Disabled</Status></DeleteMarkerReplication><Destination><Bucket>arn:minikv:replication::backup:photos</Bucket></Destination></Rule></ReplicationConfiguration>");
  await signIn(page, here.root, source.address);
  await page.goto(`${source.address}/#/replication`);
  await sees("Up to date");
  site.child.kill("SIGSTOP");
  await here.s3("PUT", "photos/a", "a");
  await sees("Failing");
  await sees("timed out after");
  await page.goto(`${source.address}/#/overview`);
  await sees('Replication to "backup" is failing', region("Needs attention"));
  site.child.kill("SIGCONT");
  await page.goto(`${source.address}/#/replication`);
  await sees("Up to date");
  assert.doesNotMatch(JSON.stringify((await here.admin("GET", "/admin/v1/summary")).health), /is failing/);
});

await test("the Cluster page lists the problems that it counts", async () => {
  const problems = ["cluster", "drives"].map((topic) => ({ topic, severity: "warning", what: `a problem of the ${topic}`, fix: "run `minikv repair`" }));
  await page.route("**/admin/v1/summary*", async (route) => route.fulfill({ json: { ...(await admin("GET", "/admin/v1/summary")), health: { state: "warning", text: "2 problems need attention.", problems } } }));
  await page.context().clearCookies();
  await page.goto("about:blank");
  await signIn(page, root);
  await visit("cluster");
  await sees("2 problems need attention");
  await sees("A problem of the cluster", region("Needs attention"));
  assert.deepEqual(await region("Needs attention").getByRole("link").allInnerTexts(), ["Open Drives"]);
  await checkScreen("cluster-problems");
});

await finish();
