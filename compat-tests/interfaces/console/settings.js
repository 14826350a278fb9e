// The forms of a bucket's settings. Notifications and replication are in `administration`.

import assert from "node:assert/strict";
import { api, finish, server, signIn } from "./harness/browser.js";
import { button, checkScreen, dialog, fill, lists, openTab, page, press, region, sees, submit, test, visit } from "./harness/user.js";

const { s3, content, admin } = api;
const edit = (card) => press("Edit", region(card));
const openSettings = (tab) => visit(`buckets/site/?show=settings&tab=${tab}`);
await api.createVersionedBucket("site");

await test("default encryption is set, rejects an unknown key, and keeps the block of SSE-C", async () => {
  const encryption = async () => (await s3("PUT", "site/a", "a")).headers.get("x-amz-server-side-encryption");
  await openSettings("general");
  await edit("Default encryption");
  await fill({ "Encryption type": ["aws:kms"], "Key name": "missing" });
  await press("Save");
  await sees(/key/i, dialog.getByRole("alert"));
  await submit("Save", { "Encryption type": ["AES256"], Block: true });
  assert.equal(await encryption(), "AES256");
  assert.equal(await region("Default encryption").locator("button:focus").count(), 1, "the focus returns to the button");
  await edit("Default encryption");
  await submit("Save", { "Encryption type": ["Disabled"] });
  assert.equal(await encryption(), null);
  assert.match(await content("site?encryption"), /SSE-C/);
});

await test("editing a lifecycle rule changes only the edited fields", async () => {
  const Tag = { Key: "a", Value: "b" };
  const Rules = [
    { ID: "tag", Status: "Disabled", Filter: { Tag }, Expiration: { Date: "2099-01-01T00:00:00.000Z" } },
    { ID: "and", Status: "Enabled", Filter: { And: { Prefix: "two\nlines", ObjectSizeLessThan: 9, Tags: [Tag] } }, NoncurrentVersionExpiration: { NoncurrentDays: 5, NewerNoncurrentVersions: 3 } },
    { ID: "markers", Status: "Enabled", Filter: { Prefix: "old/" }, Expiration: { ExpiredObjectDeleteMarker: true } },
  ];
  const stored = async () => JSON.parse(await page.getByLabel("Lifecycle configuration").inputValue()).Rules;
  await openSettings("lifecycle");
  await fill({ "Lifecycle configuration": JSON.stringify({ Rules }) }, page);
  await press("Save");
  await press("Edit rule 1");
  const expected = await stored();
  await sees('also requires tag "a" = "b"', dialog);
  await checkScreen("lifecycle-rule");
  await submit("Save", { Prefix: "logs/" });
  expected[0].Filter = { And: { Prefix: "logs/", Tags: [Tag] } };
  await press("Edit rule 2");
  await submit("Save", { "Delete noncurrent": "7" });
  expected[1].NoncurrentVersionExpiration.NoncurrentDays = 7;
  await press("Edit rule 3");
  await fill({ Prefix: "" });
  await press("Save", dialog);
  await sees("Apply to the whole bucket?");
  await press("Cancel", page.getByRole("dialog", { name: "Apply to the whole bucket?" }));
  await submit("Cancel");
  assert.deepEqual(await stored(), expected);
  await press("Edit rule 1");
  await submit("Save", { Prefix: "" });
  await sees('With tag "a" = "b": objects are deleted starting on 2099-01-01.');
  await checkScreen("lifecycle");
  await s3("DELETE", "site?lifecycle");
  await openSettings("general");
});

await test("compression, quota and tags are set", async () => {
  await edit("Compression");
  await submit("Save", { Algorithm: ["zstd"] });
  assert.equal((await admin("GET", "/admin/v1/buckets/site/compression")).compression, "zstd");
  await edit("Quota");
  await submit("Save", { "Maximum size": "2 GiB" });
  assert.equal((await admin("GET", "/admin/v1/quotas/buckets/site")).limit_bytes, 2 ** 31);
  await edit("Tags");
  await press("Add tag");
  await press("Add tag");
  await submit("Save", { "Key 1": "cost", "Key 2": "team", "Value 2": "Zoë" });
  await edit("Tags");
  await press("Remove row 1");
  await submit("Save");
  assert.match(await content("site?tagging"), /<TagSet><Tag><Key>team<\/Key><Value>Zoë<\/Value><\/Tag><\/TagSet>/);
});

await test("Object Lock and compliance mode are enabled only after they are acknowledged", async () => {
  await edit("Object Lock");
  await fill({ "Default retention": ["COMPLIANCE"], "Retention period": "2", Unit: ["Years"] });
  assert.equal(await dialog.locator("input:invalid").count(), 2);
  await checkScreen("object-lock");
  await submit("Save", { "I understand": true, "Enable Object Lock": true });
  await sees("Compliance, 2 years");
  assert.match(await content("site?object-lock"), /<Years>2</);
  await checkScreen("settings");
});

await test("an error does not follow the user to another page", async () => {
  await fill({ "Enable versioning": false }, page);
  await page.locator(".notice.bad").waitFor();
  await press(page.getByRole("link", { name: "Objects" }));
  await lists("a");
  assert.equal(await page.locator(".notice.bad").count(), 0);
});

await test("the bucket icon is an even-sided box, unlike the delete icon's tapered bin", async () => {
  await visit("buckets");
  const corners = (path) => [[3.5, 13.5], [16.5, 13.5]].map(([x, y]) => path.isPointInFill(new DOMPoint(x, y)));
  assert.deepEqual(await page.getByRole("link", { name: "site" }).locator("path").evaluate(corners), [true, true]);
  await checkScreen("buckets");
});

await test("a CORS rule is created, saved again without loss, and deleted", async () => {
  const preflight = () => fetch(`${server.ready.s3}/site/a`, { method: "OPTIONS", headers: { origin: "https://b.example", "access-control-request-method": "PUT" } });
  await openSettings("general");
  await openTab("Permissions");
  await press("Create rule");
  await checkScreen("cors-form");
  await submit("Save", { "Allowed origins": "https://a.example\nhttps://b.example", PUT: true, "Allowed headers": "*", Exposed: "ETag", "Max age": "0", "Rule name": "<app>" });
  assert.equal((await preflight()).headers.get("access-control-max-age"), "0");
  const stored = await content("site?cors");
  await press("Edit rule 1");
  await submit("Save");
  assert.equal(await content("site?cors"), stored);
  await checkScreen("cors");
  await press("Delete rule 1");
  await submit("Delete");
  assert.equal((await preflight()).status, 403);
});

await test("a form overwrites neither another user's change nor an element that it does not know", async () => {
  await press("Create rule");
  await s3("PUT", "site?cors", "<CORSConfiguration><CORSRule><AllowedOrigin>https://other.example</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>");
  await fill({ "Allowed origins": "*" });
  await press("Save");
  await sees("has changed since you opened the page");
  assert.match(await content("site?cors"), /other\.example/);
  await page.route(/[?&]cors/, (route) => route.fulfill({ body: "<CORSConfiguration><Future/></CORSConfiguration>" }));
  await openSettings("permissions");
  await sees("does not support <Future>");
  assert.equal(await button("Create rule").count(), 0);
  await page.unrouteAll();
});

await test("a stale page does not bring back a deleted lifecycle rule or policy", async () => {
  const rule = "<Rule><ID>wrong</ID><Status>Enabled</Status><Filter><Prefix>x/</Prefix></Filter><Expiration><Days>1</Days></Expiration></Rule>";
  const Statement = { Sid: "wrong", Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::site/*" };
  for (const [tab, resource, body] of [
    ["lifecycle", "lifecycle", `<LifecycleConfiguration>${rule}</LifecycleConfiguration>`],
    ["permissions", "policy", JSON.stringify({ Version: "2012-10-17", Statement })],
  ]) {
    await s3("PUT", `site?${resource}`, body);
    await openSettings(tab);
    const editor = page.getByLabel("(JSON)");
    await editor.fill((await editor.inputValue()).replace("wrong", "renamed"));
    await s3("DELETE", `site?${resource}`);
    await press("Save");
    await sees("has changed since you opened the page");
    assert.equal(await content(`site?${resource}`), undefined);
  }
});

await test("access logging is changed without losing its key format, disabled and enabled", async () => {
  const format = "<TargetObjectKeyFormat><PartitionedPrefix><PartitionDateSource>EventTime</PartitionDateSource></PartitionedPrefix></TargetObjectKeyFormat>";
  await s3("PUT", "site?logging", `<BucketLoggingStatus><LoggingEnabled><TargetBucket>demo</TargetBucket><TargetPrefix>old/</TargetPrefix>${format}</LoggingEnabled></BucketLoggingStatus>`);
  const stored = await content("site?logging");
  await openSettings("events");
  await edit("access logging");
  await submit("Save", { "Destination prefix": "new/" });
  assert.equal(await content("site?logging"), stored.replace("old/", "new/"));
  await edit("access logging");
  await submit("Save", { Enable: false });
  assert.doesNotMatch(await content("site?logging"), /LoggingEnabled/);
  await edit("access logging");
  await submit("Save", { Enable: true, "Destination bucket": "demo" });
  await sees("demo/site/");
});

await test("a website is configured, and its redirection rules are dropped only with consent", async () => {
  await openSettings("website");
  await sees("This server does not serve websites");
  await edit("Static website");
  await submit("Save", { "Hosting type": ["site"] });
  await sees("The bucket is not public");
  await press("Create rule");
  await submit("Save", { "If key": "old/", "Redirect code": "302", "Remove the prefix": true });
  await edit("Static website");
  await submit("Save", { "Error document": "404.html" });
  for (const part of [/<Suffix>index.html</, /<Key>404.html</, /<KeyPrefixEquals>old\//, /<ReplaceKeyPrefixWith/, />302</]) assert.match(await content("site?website"), part);
  await checkScreen("website");
  await edit("Static website");
  await fill({ "Hosting type": ["redirect"], "Host name": "www.example.org", Protocol: ["https"] });
  assert.equal(await dialog.locator("input:invalid").count(), 1);
  await submit("Save", { "Delete 1 redirection rule": true });
  await sees("https://www.example.org");
  await edit("Static website");
  await submit("Save", { "Hosting type": ["Disabled"] });
  assert.equal(await content("site?website"), undefined);
});

async function signInAs(user, policy) {
  await admin("POST", "/admin/v1/users", { name: user, tenant: "acme", policies: [policy] });
  await page.goto("about:blank");
  await page.context().clearCookies();
  await signIn(page, await admin("POST", "/admin/v1/access-keys", { user, tenant: "acme" }));
}

await test("a tenant's administrator gets the settings of their own bucket, and a read-only user cannot edit them", async () => {
  await admin("POST", "/admin/v1/tenants", { name: "acme", own_names: true });
  await admin("PUT", "/admin/v1/targets/hooks", { url: server.ready.http, tenants: ["acme"] });
  await signInAs("alice", "tenant-admin");
  await press("Create bucket");
  await submit("Create", { "Bucket name": "site" });
  await openSettings("general");
  await sees("0 B, no limit", region("Quota"));
  assert.equal(await region("Compression").count(), 0);
  await openTab("Events");
  await press("Create rule");
  await submit("Save", { Target: "hooks" });
  await signInAs("bob", "readonly");
  await openSettings("events");
  await sees("hooks");
  await sees("Disabled", region("access logging"));
  assert.equal(await page.getByRole("tabpanel").getByRole("button").count(), 0);
});

await test("root opens a bucket in a tenant's own namespace, not the shared one with its name", async () => {
  await s3("PUT", "acme:site/theirs.txt", "of acme");
  await page.goto("about:blank");
  await page.context().clearCookies();
  await signIn(page, api.root);
  await press(page.getByRole("link", { name: "acme/site" }));
  await lists("theirs.txt");
  await press(page.getByRole("link", { name: "theirs.txt" }));
  await sees("of acme");
});

await finish();
