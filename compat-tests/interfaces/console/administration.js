// Tenants, webhooks with their rules, replication to a second server, and the audit trail.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { json } from "node:stream/consumers";
import { api, finish } from "./harness/browser.js";
import { listening, rootClient, startServer } from "./harness/server.js";
import { button, checkScreen, dialog, downloaded, eventually, fill, localTime, page, press, sees, submit, test, visit } from "./harness/user.js";

const { s3, content, admin } = api;
const FORMULAS = ['=SUM(1,"2")', "+1", "-1", "@A1", "a;=1+1", "a,=1+1", "\t=1"];
await api.createVersionedBucket("photos");
await s3("PUT", "audited");
for (const key of [...FORMULAS, "long".repeat(60)]) await s3("PUT", `audited/${key}`, "x");

await test("a tenant is created, gets a quota and a user, and is deleted only when it is empty", async () => {
  await visit("tenants");
  await press("Create tenant");
  await submit("Create", { "Tenant name": "zeta", Separate: true });
  await press("Edit quota for zeta");
  await submit("Save", { "Maximum size": "1 TB" });
  assert.equal((await admin("GET", "/admin/v1/quotas/tenants/zeta")).limit_bytes, 1e12);
  await press("Edit rate limits for zeta");
  await submit("Save", { "Requests per second": "500", "Bandwidth per second": "100 MB" });
  assert.deepEqual((await admin("GET", "/admin/v1/rate-limits")).tenants, [{ tenant: "zeta", requests_per_second: 500, bytes_per_second: 1e8 }]);
  await checkScreen("tenants");
  await visit("users");
  await press("Create user");
  await fill({ "User name": "zoe", Tenant: ["zeta"] });
  await press("Create", dialog);
  await submit("Done");
  await visit("tenants");
  await press("Delete zeta");
  await press("Delete");
  await sees(/user/, dialog.getByRole("alert"));
  await admin("DELETE", "/admin/v1/users/zoe?tenant=zeta");
  await submit("Delete");
  assert.deepEqual((await admin("GET", "/admin/v1/tenants")).tenants.map(({ name }) => name), ["default"]);
});

const events = [];
let webhookStatus = 200;
const receiver = await listening(async (request, response) => {
  events.push({ ...(await json(request)), authorization: request.headers.authorization });
  response.writeHead(webhookStatus).end();
});

await test("a webhook is added and tested, and neither it nor its token is replaced by accident", async () => {
  const fields = { Name: "hooks", URL: `http://127.0.0.1:${receiver.address().port}/events` };
  await visit("webhooks");
  await press("Add target");
  await submit("Save", { ...fields, "Auth token": "first" });
  await press("Add target");
  await fill(fields);
  await press("Save");
  await sees("already exists");
  await submit("Cancel");
  await press("Edit");
  await press("Save");
  await sees("Enter the token again");
  await submit("Save", { "Auth token": "second" });
  await press("Test");
  await sees("accepted the test event");
  assert.equal(events.at(-1).authorization, "Bearer second");
  assert.deepEqual((await admin("GET", "/admin/v1/targets")).targets[0].tenants, ["default"]);
  await checkScreen("webhooks");
});

await test("a notification rule delivers events, and editing keeps event types that the form does not offer", async () => {
  const rule = "<Id>mine</Id><Queue>arn:minikv:sqs::hooks:webhook</Queue><Event>s3:ObjectRemoved:Delete</Event>";
  await s3("PUT", "photos?notification", `<NotificationConfiguration><QueueConfiguration>${rule}</QueueConfiguration></NotificationConfiguration>`);
  await visit("buckets/photos/?show=settings&tab=events");
  await press("Edit rule 1");
  await submit("Save", { Prefix: "tmp/" });
  await press("Create rule");
  await submit("Save", { Target: ["hooks"], Suffix: ".jpg" });
  assert((await content("photos?notification")).includes(`${rule}<Filter>`));
  await checkScreen("events");
  await s3("PUT", "photos/a.jpg", "picture");
  await eventually(() => assert(events.some(({ Key }) => Key === "photos/a.jpg")));
});

await test("a broker is added beside a webhook of the same name, keeps its options when edited, and gets a rule", async () => {
  await visit("webhooks");
  await press("Add target");
  await fill({ Name: "hooks", Type: ["amqp"], URL: `amqps://127.0.0.1:${receiver.address().port}`, Exchange: "<b>uploads", "User name": "app", Password: "first" });
  await fill({ "Persistent messages": false, "Accept any certificate": true });
  await checkScreen("broker-form");
  await submit("Save");
  await sees("<b>uploads");
  await press("Edit", page.getByRole("region", { name: "hooks:amqp" }));
  await submit("Save", { Password: "second" });
  const { options, secrets, arn } = (await admin("GET", "/admin/v1/targets")).targets[1];
  assert.deepEqual([options, secrets], [{ exchange: "<b>uploads", persistent: "false", "tls-skip-verify": "true", username: "app" }, ["password"]]);
  await visit("buckets/photos/?show=settings&tab=events");
  await press("Create rule");
  await submit("Save", { Target: ["hooks:amqp"] });
  assert((await content("photos?notification")).includes(arn));
  await press("Delete rule 3");
  await submit("Delete");
  await visit("webhooks");
  await press("Delete hooks:amqp");
  await submit("Delete");
});

const remote = await startServer("remote");
const remoteApi = await rootClient(remote);

await test("a site is added, and a rule replicates to it", async () => {
  await remoteApi.createVersionedBucket("photos");
  await visit("replication");
  await press("Add site");
  await checkScreen("site-form");
  await submit("Save", { Name: "backup", Endpoint: remote.ready.s3, "Access key": remoteApi.root.access_key, "Secret key": remoteApi.root.secret_key });
  await press("Test");
  await sees("accepted the access key");
  await visit("buckets/photos/?show=settings&tab=replication");
  await press("Create rule");
  await press("Add tag");
  await checkScreen("replication-form");
  await submit("Save", { Site: ["backup"], Prefix: "a", "Key 1": "keep", "Value 1": "yes", "Replicate delete": false });
  await sees("Prefix a, Tag keep=yes");
  await press("Edit rule 1");
  await press("Remove row 1");
  await submit("Save", { "Replicate delete": true });
  await sees(/^Prefix a$/);
  await press("Resync photos");
  await submit("Resync");
  await eventually(async () => assert.equal(await remoteApi.content("photos/a.jpg"), "picture"));
  await sees("Up to date");
});

await test("an offline site shows its lag, and the overview reports it and a failing webhook", async () => {
  remote.child.kill("SIGKILL");
  webhookStatus = 500;
  await s3("PUT", "photos/another.jpg", "picture");
  await sees(/\d+ s, 1 change pending/);
  await checkScreen("replication");
  await visit("overview");
  await sees('Target "hooks" is failing');
  await sees('Replication of "photos" to backup/photos is failing');
});

await test("the overview shows a standby that lags", async () => {
  await admin("POST", "/admin/v1/standbys", { id: "1", name: "west", counter: 0, advance: false, copy_age_ms: 7_200_000, missing_items: 0 });
  await visit("tenants");
  await visit("overview");
  await sees(/^west is 2h behind$/);
  await sees("Standby west is 2h behind.");
  await admin("DELETE", "/admin/v1/standbys/west");
});

await test("a site and a webhook are deleted after their rules", async () => {
  await visit("replication");
  await press("Delete backup");
  await press("Delete");
  await sees("photos", dialog.getByRole("alert"));
  for (const tab of ["replication", "events", "events"]) {
    await visit(`buckets/photos/?show=settings&tab=${tab}`);
    await press("Delete rule 1");
    await submit("Delete");
  }
  for (const [route, name] of [["replication", "backup"], ["webhooks", "hooks"]]) {
    await visit(route);
    await press(`Delete ${name}`);
    await submit("Delete");
    await sees(/^No \w+ yet$/);
  }
});

await test("the audit trail is searched by date range, and long names fit the screen", async () => {
  const hours = (count) => localTime(Date.now() + count * 3600_000).slice(0, 16);
  await visit("audit?bucket=audited&action=PutObject");
  for (const [from, to, text] of [[-2, -1, "No records match"], [-1, 1, "longlong"], [1, 2, "No records match"], [1, -1, "is after its end"], [-1, 0, "longlong"]]) {
    await fill({ From: hours(from), To: hours(to) }, page);
    await press("Search");
    await sees(text);
  }
  await checkScreen("audit");
  await press(button("PutObject").first());
  await checkScreen("audit-record");
});

async function exported(format) {
  await press("Export");
  return readFileSync(await downloaded(() => submit("Export", { Format: [format] })), "utf8");
}

await test("exports contain the matching records, and no cell can become a formula", async () => {
  const [csv, text] = [await exported("csv"), await exported("json")];
  assert.deepEqual(JSON.parse(text).map(({ requestParameters }) => requestParameters.key), [...FORMULAS, "long".repeat(60)]);
  assert.equal(csv.trimEnd().split("\r\n").length, 1 + FORMULAS.length + 1);
  assert(csv.includes(`,"'=SUM(1,""2"")",`));
  for (const file of [csv, text]) assert.deepEqual(file.split(/[,;\t\n]/).filter((cell) => /^["\s]*[=+\-@]/.test(cell)), []);
});

await test("an export follows the pages of a long trail", async () => {
  const pages = { null: { records: [{ eventName: "First" }], next: "a" }, a: { records: [], next: "b" }, b: { records: [{ eventName: "Last" }] } };
  await page.route(/v1\/audit\?(?!.*last=)/, (route) => route.fulfill({ json: pages[new URL(route.request().url()).searchParams.get("after")] }));
  assert.deepEqual(JSON.parse(await exported("json")), [{ eventName: "First" }, { eventName: "Last" }]);
});

await finish();
