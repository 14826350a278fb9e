// Public access: what the page says before and after saving, and what an anonymous client can then do.

import assert from "node:assert/strict";
import { api, finish, server } from "./harness/browser.js";
import { button, checkScreen, eventually, fill, page, press, region, sees, submit, test, visit } from "./harness/user.js";

const { s3, content } = api;
const ARN = "arn:aws:s3:::shared";
const allow = (Action, path, more) => ({ Effect: "Allow", Principal: { AWS: ["*"] }, Action, Resource: [ARN + path], ...more });
const anonymous = (...paths) => Promise.all(paths.map(async (path) => (await fetch(`${server.ready.s3}/shared${path}`)).status));
const selected = (name) => page.getByRole("radio", { name, checked: true, disabled: false }).waitFor();
const choose = (name) => page.getByRole("radio", { name }).check();
const shows = (name, grants) => eventually(async () => assert.deepEqual(await region(name).getByRole("listitem").allTextContents(), grants));
await s3("PUT", "shared", undefined, { "x-amz-object-ownership": "ObjectWriter" });
for (const key of ["pub/a", "secret", "*/a"]) await s3("PUT", `shared/${key}`, key);

async function openPolicy(Statement) {
  await s3("PUT", "shared?policy", JSON.stringify({ Version: "2012-10-17", Statement }));
  await visit("buckets/shared/?show=settings&tab=permissions");
}

async function save() {
  await press("Save");
  await button("Save").waitFor({ state: "detached" });
}

await test("a policy from mc anonymous is recognized, and a prefix limits its downloads and listings", async () => {
  await openPolicy([allow(["s3:GetBucketLocation", "s3:ListBucket"], ""), allow(["s3:GetObject"], "/*")]);
  await selected("Allow anyone");
  await fill({ "Limit to prefix": "pub/" }, page);
  const limited = ['Download objects that match "pub/*" (statement 1)', "List objects, subject to conditions or exceptions (statement 2)"];
  await shows("After saving", limited);
  await shows("Public access", ["Download any object (statement 2)", "List objects (statement 1)"]);
  await checkScreen("access-preview");
  await save();
  await shows("Public access", limited);
  assert.deepEqual(await anonymous("/pub/a", "?prefix=pub/", "/secret", ""), [200, 200, 403, 403]);
});

await test("other public policies are shown as custom, and a choice replaces them", async () => {
  for (const statements of [
    allow("s3:*", "/*", { Sid: "ReadByEverybody" }),
    allow(undefined, "/*", { NotAction: "s3:PutObject" }),
    allow("s3:GetObject", "", { Resource: undefined, NotResource: `${ARN}/other/*` }),
    allow("s3:GetObject", "/*", { Condition: { Bool: { "aws:SecureTransport": "false" } } }),
    [allow("s3:GetObject", "/pub/*"), allow("s3:GetObject", "*")],
  ]) {
    await openPolicy(statements);
    await selected("Custom");
    await choose("Allow anyone");
    await fill({ "Limit to prefix": "*/" }, page);
    await save();
    assert.deepEqual(await anonymous("/*/a", "/pub/a", "/secret"), [200, 403, 403], JSON.stringify(statements));
  }
});

await test("None keeps denies, and grants to named users and networks", async () => {
  const ann = "arn:aws:iam::000000000002:user/ann";
  const kept = [allow("s3:DeleteObject", "/*", { Effect: "Deny" }), allow("s3:GetObject", "/*", { Condition: { IpAddress: { "aws:SourceIp": "10.1.0.0/16" } } })];
  const grantTo = (...AWS) => allow("s3:GetObject", "/*", { Principal: { AWS } });
  await openPolicy([...kept, grantTo("*", ann)]);
  await choose("None");
  await sees("The bucket will not be public.");
  await save();
  assert.deepEqual(JSON.parse(await content("shared?policy")).Statement, [...kept, grantTo(ann)]);
  assert.deepEqual(await anonymous("/secret"), [403]);
});

await test("access through an ACL is shown before saving, and the public access block ends it", async () => {
  await s3("PUT", "shared?acl", undefined, { "x-amz-acl": "public-read" });
  await openPolicy(allow("s3:GetObject", "/*"));
  await choose("None");
  await shows("After saving", ["List objects (bucket ACL)"]);
  await save();
  assert.deepEqual(await anonymous("", "/secret"), [200, 403]);
  await press("Edit public access block");
  await submit("Save", { "Ignore existing": true, Restrict: true });
  await sees("This bucket is not public");
  assert.deepEqual(await anonymous(""), [403]);
  await choose("Allow anyone");
  await sees("the public access block overrides it", region("After saving"));
});

await finish();
