// Creating a bucket together with its versioning, quota or Object Lock.

import assert from "node:assert/strict";
import { api, finish } from "./harness/browser.js";
import { checkScreen, dialog, fill, press, sees, submit, test, visit } from "./harness/user.js";

const { admin, s3, content } = api;
await s3("PUT", "family");

await test("a bucket is created with versioning and a quota, and an existing one is left alone", async () => {
  await visit("buckets");
  await press("Create bucket");
  for (const [name, Quota, error] of [["work", "much", "Invalid size"], ["family", "1 GiB", "already exists"]]) {
    await fill({ "Bucket name": name, Versioning: true, Quota });
    await press("Create");
    await sees(error, dialog);
  }
  await submit("Create", { "Bucket name": "work" });
  assert.doesNotMatch(await content("family?versioning"), /Enabled/);
  assert.match(await content("work?versioning"), /Enabled/);
  assert.equal((await admin("GET", "/admin/v1/quotas/buckets/work")).limit_bytes, 2 ** 30);
});

await test("a bucket is created with Object Lock, and a rejected retention can be corrected", async () => {
  await visit("buckets");
  await press("Create bucket");
  await fill({ "Bucket name": "vault", "Object Lock": true, "Default retention": ["GOVERNANCE"], "Retention period": "99999999" });
  await checkScreen("create-bucket");
  await press("Create");
  await sees("could not set its default retention");
  await submit("Save", { "Retention period": "30" });
  assert.match(await content("vault?object-lock"), /<Days>30</);
});

await finish();
