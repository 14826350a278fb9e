// A form changes only what the user edited, and reads sizes as the command line does.

import assert from "node:assert/strict";
import { api, finish, server } from "./harness/browser.js";
import { checkScreen, dialog, fill, page, press, sees, submit, test, visit } from "./harness/user.js";

const { admin, content, s3 } = api;
await admin("POST", "/admin/v1/tenants", { name: "acme" });
const QUOTA = "/admin/v1/quotas/tenants/acme";
const quota = () => admin("GET", QUOTA).then(({ limit_bytes, limit_objects }) => [limit_bytes, limit_objects]);
const rates = async () => (await admin("GET", "/admin/v1/rate-limits")).tenants[0];

async function edit(what) {
  await visit("tenants");
  await press(`Edit ${what} for acme`);
  await dialog.waitFor();
}

async function isRejected(action, message) {
  await press(action, dialog);
  await sees(message, dialog.getByRole("alert"));
}

await test("one limit of a quota is changed or removed, and the other keeps a value that was set meanwhile", async () => {
  for (const [meanwhile, fields, expected] of [
    ["bytes=7000&objects=5", { "Maximum objects": "9" }, [7000, 9]],
    ["bytes=5000&objects=7", { "Maximum size": "1kB" }, [1000, 7]],
    ["bytes=5000&objects=7", { "Maximum size": "" }, [undefined, 7]],
    ["bytes=7000&objects=5", { "Maximum objects": "" }, [7000, 1000]],
  ]) {
    await admin("PUT", `${QUOTA}?bytes=5000&objects=5`);
    await edit("quota");
    await admin("PUT", `${QUOTA}?${meanwhile}`);
    await submit("Save", fields);
    assert.deepEqual(await quota(), expected, JSON.stringify(fields));
  }
});

await test("the quota form shows the object limit that follows from the size", async () => {
  await edit("quota");
  await fill({ "Maximum size": "10G" });
  await dialog.getByPlaceholder("10,485,760, from the maximum size").waitFor();
  await submit("Save");
  assert.deepEqual(await quota(), [10 * 2 ** 30, 10_485_760]);
});

await test("one rate limit is changed or removed, and the other keeps a value that was set meanwhile", async () => {
  for (const [fields, expected] of [
    [{ "Requests per": "9" }, { requests_per_second: 9, bytes_per_second: 7e6 }],
    [{ "Requests per": "" }, { bytes_per_second: 7e6 }],
    [{ "Bandwidth per": "" }, { requests_per_second: 7 }],
  ]) {
    await admin("PUT", "/admin/v1/rate-limits/acme?requests_per_second=5&bytes_per_second=5000000");
    await edit("rate limits");
    await admin("PUT", "/admin/v1/rate-limits/acme?requests_per_second=7&bytes_per_second=7000000");
    await submit("Save", fields);
    assert.deepEqual(await rates(), { tenant: "acme", ...expected });
  }
});

await test("a bandwidth can be given in bits, and Mb/s is rejected as ambiguous", async () => {
  await edit("rate limits");
  await submit("Save", { "Bandwidth per": "100Mbit/s" });
  assert.equal((await rates()).bytes_per_second, 12_500_000);
  await edit("rate limits");
  await fill({ "Bandwidth per": "100Mb/s" });
  await isRejected("Save", "100 Mbit/s for bits");
  await checkScreen("rate-limits");
  assert.equal((await rates()).bytes_per_second, 12_500_000);
  await submit("Save", { "Bandwidth per": "100MB/s" });
  assert.equal((await rates()).bytes_per_second, 100_000_000);
});

await test("a prefix keeps its line break when another field is saved", async () => {
  const rule = "<Rule><ID>a</ID><Status>Enabled</Status><Filter><Prefix>a&#10;b</Prefix></Filter><Expiration><Days>9</Days></Expiration></Rule>";
  await s3("PUT", "files");
  await s3("PUT", "files?lifecycle", `<LifecycleConfiguration>${rule}</LifecycleConfiguration>`);
  await admin("PUT", "/admin/v1/targets/hook", { url: `${server.ready.http}/livez` });
  const filter = "<Filter><S3Key><FilterRule><Name>prefix</Name><Value>a&#10;b</Value></FilterRule></S3Key></Filter>";
  await s3("PUT", "files?notification", `<NotificationConfiguration><QueueConfiguration><Queue>arn:minikv:sqs::hook:webhook</Queue><Event>s3:ObjectCreated:*</Event>${filter}</QueueConfiguration></NotificationConfiguration>`, { "x-amz-skip-destination-validation": "true" });
  for (const [tab, resource, fields] of [["lifecycle", "lifecycle", { "Delete objects after": "5" }], ["events", "notification", { Suffix: ".jpg" }]]) {
    await visit(`buckets/files/?show=settings&tab=${tab}`);
    await press("Edit rule 1");
    await submit("Save", fields);
    assert.match(await content(`files?${resource}`), />a(\n|&#10;|&#xA;)b</);
  }
});

await test("a site loses neither its CA certificate nor a restriction that was set meanwhile", async () => {
  const site = { endpoint: server.ready.s3.replace("http:", "https:"), access_key: "key", secret_key: "secret" };
  await admin("PUT", "/admin/v1/sites/west", site);
  await visit("replication");
  await press("Edit");
  await fill({ "Secret key": "other" });
  await isRejected("Save", "Enter the CA certificate again");
  await admin("PUT", "/admin/v1/sites/west", { ...site, tenants: ["acme"] });
  await fill({ "Trust the system": true });
  await isRejected("Save", "has changed since you opened it");
  await submit("Cancel");
  assert.deepEqual((await admin("GET", "/admin/v1/sites")).sites[0].tenants, ["acme"]);
});

await test("a new policy belongs to one tenant, replaces no other, and is shared only after a warning", async () => {
  const warning = dialog.getByText("Every tenant's administrator can read");
  await visit("policies");
  await press("Create policy");
  await fill({ "Policy name": "private" });
  assert.equal(await warning.count(), 0);
  await submit("Create");
  await press("Create policy");
  await fill({ "Policy name": "private" });
  await isRejected("Create", "already exists");
  await fill({ "Policy name": "shared", Tenant: ["All tenants"] });
  await warning.waitFor();
  await checkScreen("shared-policy");
  await submit("Create");
  await press("shared");
  await warning.waitFor();
  const custom = (await admin("GET", "/admin/v1/policies")).policies.filter(({ built_in }) => !built_in);
  assert.deepEqual(Object.fromEntries(custom.map(({ name, tenant }) => [name, tenant])), { private: "default", shared: undefined });
  await page.keyboard.press("Escape");
});

await finish();
