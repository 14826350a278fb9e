// Which buckets a user sees, granting and revoking them, and when the user's key was last used.

import assert from "node:assert/strict";
import { api, finish, open, picture, server, signIn } from "./harness/browser.js";
import { button, checkScreen, dialog, eventually, fill, page, press, region, sees, submit, test, visit } from "./harness/user.js";

const { admin, s3 } = api;
const allow = (Action, paths, more) => ({ Effect: "Allow", Action, Resource: paths.map((path) => `arn:aws:s3:::${path}`), ...more });
const policy = (...Statement) => ({ Version: "2012-10-17", Statement });
const guest = await open();
const offers = (...names) => eventually(async () => assert.deepEqual(await guest.locator("main .name").allTextContents(), names));
for (const bucket of ["family", "private", "team-a", "team-b"]) await s3("PUT", bucket);
await s3("PUT", "family/home/ben/a.txt", "a");

async function signInAs(user, tenant = "default") {
  await guest.context().clearCookies();
  await guest.goto("about:blank");
  await signIn(guest, await admin("POST", "/admin/v1/access-keys", { user, tenant }));
}

async function signInWith(name, statements, tenant = "default") {
  await admin("PUT", `/admin/v1/policies/${name}?tenant=${tenant}`, policy(...statements));
  await admin("POST", "/admin/v1/users", { name, tenant, policies: [name] });
  await signInAs(name, tenant);
}

await test("a user sees the buckets that its policies allow, and no others", async () => {
  for (const [name, statements, buckets] of [
    ["full", [allow("s3:*", ["family", "family/*"])], ["family"]],
    ["reader", [allow(["s3:ListBucket", "s3:GetObject"], ["family", "family/*"]), allow(["s3:ListAllMyBuckets", "s3:GetBucketLocation"], ["*"])], ["family"]],
    ["jpegs", [allow("s3:GetObject", ["fam*/*.jpg"])], ["family"]],
    ["except", [allow("s3:*", ["family"]), allow("s3:ListBucket", ["family"], { Effect: "Deny", Condition: { StringNotLike: { "s3:prefix": "home/*" } } })], ["family"]],
    ["uploader", [allow("s3:PutObject", ["*"]), allow("s3:ListBucket", ["fam*"])], ["family"]],
    ["blind", [allow("s3:*", ["*", "family"]), allow("s3:ListAllMyBuckets", ["*"], { Effect: "Deny" })], ["family"]],
    ["teams", [allow("s3:*", ["team-*"])], ["team-a", "team-b"]],
    ["denied", [allow("s3:*", ["team-*"]), allow("s3:*", ["team-b"], { Effect: "Deny" })], ["team-a"]],
  ]) {
    await signInWith(name, statements);
    await offers(...buckets);
  }
});

await test("a user with one folder is led to it", async () => {
  await signInWith("ben", [allow("s3:ListBucket", ["family"], { Condition: { StringLike: { "s3:prefix": "home/${aws:username}/*" } } })]);
  for (const name of ["family", "home/ben/"]) {
    await offers(name);
    await picture(guest, "usable-folders");
    await guest.getByRole("link", { name }).click();
  }
  await offers("a.txt");
});

await test("a bucket policy shows the bucket to its users, also in another tenant", async () => {
  await admin("POST", "/admin/v1/tenants", { name: "acme" });
  await admin("POST", "/admin/v1/users", { name: "cleo" });
  const AWS = (await admin("GET", "/admin/v1/tenants")).tenants.map(({ account }) => `arn:aws:iam::${account}:user/cleo`);
  await s3("PUT", "team-b?policy", JSON.stringify(policy(allow("s3:ListBucket", ["team-b"], { Principal: { AWS } }))));
  await signInAs("cleo");
  await offers("team-b");
  await signInWith("cleo", [allow("s3:ListBucket", ["team-b", "private"])], "acme");
  await offers("team-b");
  await button("Open by name", guest).click();
  await guest.getByLabel("Bucket name").fill("team-b");
  await button("Open", guest).click();
  await sees("No objects yet", guest);
});

await test("a bucket is granted to a new user, made writable and revoked", async () => {
  await visit("users");
  await press("Create user");
  await fill({ "User name": "anna", Tenant: ["default"], Bucket: "family", "Also create": false });
  await dialog.locator("option[value=family]").waitFor({ state: "attached" });
  await checkScreen("create-user");
  await submit("Create");
  await signInAs("anna");
  await offers("family");
  await guest.getByRole("link", { name: "family" }).click();
  await offers("home/");
  assert.equal(await button("Upload", guest).count(), 0);

  await visit("users?user=anna&tenant=default");
  await press("Grant a bucket");
  await fill({ Bucket: "missing" });
  await press("Grant");
  await dialog.getByRole("alert").waitFor();
  await submit("Grant", { Bucket: "family", "Access level": ["read-write"] });
  await press("Edit permissions");
  await submit("Save");
  assert.deepEqual(await region("Bucket access").locator("small").allTextContents(), ["Read and write"]);
  await checkScreen("grants");
  await guest.reload();
  await guest.locator("input[type=file]").first().setInputFiles({ name: "new.txt", mimeType: "text/plain", buffer: Buffer.from("new") });
  await sees("1 file uploaded", guest);

  await press("Revoke family");
  await page.locator("section:focus").waitFor();
  await guest.getByRole("link", { name: "Buckets" }).first().click();
  await sees("Ask your administrator for access", guest);
});

await test("a group's bucket reaches its members, and revoking names the access that remains", async () => {
  server.cli("group", "create", "staff");
  server.cli("group", "add", "staff", "anna");
  await visit("groups?group=staff&tenant=default");
  await press("Grant a bucket");
  await submit("Grant", { Bucket: "team-a" });
  await guest.reload();
  await offers("team-a");
  await admin("PUT", "/admin/v1/buckets/team-a/access?user=anna&level=read-write");
  await visit("users?user=anna&tenant=default");
  await press("Revoke team-a");
  await sees("Other policies may still allow access");
});

await test("the last use of a key is the same day in every time zone", async () => {
  const [{ last_used }] = (await admin("GET", "/admin/v1/access-keys?user=ben")).access_keys;
  const day = new Date(last_used).toLocaleDateString("en", { dateStyle: "medium", timeZone: "UTC" });
  for (const timezoneId of ["UTC", "America/Los_Angeles", "Pacific/Kiritimati"]) {
    const other = await open({ timezoneId, storageState: await page.context().storageState() });
    await other.goto(`${server.address}/#/users?user=ben&tenant=default`);
    assert.equal(await other.getByText("Last used").innerText(), `Last used ${day} (UTC)`);
    await other.context().close();
  }
});

await test("a list of several pages is complete, and its tokens name no hidden bucket", async () => {
  const names = Array.from({ length: 1002 }, (_, index) => `many-${1000 + index}`);
  for (let at = 0; at < names.length; at += 20) await Promise.all(names.slice(at, at + 20).map((name) => s3("PUT", name)));
  const response = guest.waitForResponse("**/console/v1/buckets");
  await signInWith("many", [allow("s3:ListBucket", ["many-1*", "many-2001"])]);
  await offers(...names.filter((name) => name !== "many-2000"));
  assert.equal(Buffer.from((await response).headers()["x-minikv-next-page"].slice(1), "base64url").toString(), "many-1999\0");
});

await finish();
