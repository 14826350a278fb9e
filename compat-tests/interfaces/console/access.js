// Administering access: the access check, permissions, keys, the audit search, and the advice in errors.

import assert from "node:assert/strict";
import { address, api, finish, root, server, signIn } from "./harness/browser.js";
import { listening } from "./harness/server.js";
import { button, checkScreen, dialog, eventually, fill, page, press, sees, submit, test, visit } from "./harness/user.js";

const { admin, s3 } = api;
const READ = { Version: "2012-10-17", Statement: [{ Effect: "Allow", Action: "s3:GetObject", Resource: "arn:aws:s3:::elsewhere/*" }] };
const row = (name) => page.getByRole("row", { name: new RegExp(`^${name} `) });
const cells = async (name) => (await row(name).locator("td").allInnerTexts()).join("|");
const answers = (name, pattern) => eventually(async () => assert.match(await cells(name), pattern), 10_000);
const stored = async (kind, name) => (await admin("GET", `/admin/v1/${kind}`))[kind].find((one) => one.name === name);
const topDialog = dialog.last();

async function createUser(name, tenant, ...policies) {
  await admin("POST", "/admin/v1/users", { name, tenant, policies });
  return admin("POST", "/admin/v1/access-keys", { user: name, tenant });
}

async function become(key) {
  await page.context().clearCookies();
  await page.goto("about:blank");
  await signIn(page, key);
}

async function check(action, resource) {
  await page.getByLabel("Action").selectOption({ label: action });
  await page.getByPlaceholder("bucket/object").fill(resource);
  await press("Check");
}

await admin("POST", "/admin/v1/tenants", { name: "acme", own_names: true });
for (const bucket of ["reports", "acme:reports"]) await s3("PUT", bucket);
for (const key of ["a.txt", "b.txt"]) await s3("PUT", `reports/${key}`, "x");
await s3("DELETE", "reports/a.txt");
const ann = await createUser("ann", "default");
const boss = await createUser("boss", "acme", "tenant-admin");
const zoe = await createUser("zoe", "acme", "readwrite");
await createUser("chief", "acme", "admin");

await test("the access check explains a denied listing, and the fix that it suggests works", async () => {
  await visit("policies?show=who");
  await check("list", "reports/2026/");
  await answers("ann", /Denied.*No policy allows it/);
  await checkScreen("access-check");
  server.cli(...(await row("ann").locator("code").innerText()).split(" ").slice(1));
  await check("list", "reports");
  await answers("ann", /Denied.*minikv policy allow --user ann s3:ListBucket reports$/s);
  await check("list", "reports/2026/");
  await answers("ann", /Allowed/);
});

await test("checking again gives the current answer", async () => {
  await visit("policies?show=who&resource=reports/b.txt");
  await answers("ann", /Denied/);
  await admin("PUT", "/admin/v1/buckets/reports/access?user=ann&level=read-only");
  await press("Check");
  await answers("ann", /Allowed/);
});

await test("root sees each user's tenant, and answers about one bucket although two have its name", async () => {
  await visit("policies?show=who&resource=reports/b.txt");
  await answers("zoe", /^acme\|Denied/);
  await check("read", "acme:reports/b.txt");
  await answers("zoe", /^acme\|Allowed/);
  await answers("ann", /^default\|Denied/);
  await check("read", "missing/b.txt");
  await sees('There is no bucket "missing"');
});

await test("a policy that was deleted meanwhile leaves nothing attached", async () => {
  await admin("POST", "/admin/v1/groups", { name: "staff" });
  for (const [kind, name] of [["user", "ann"], ["group", "staff"]]) {
    for (const policy of ["first", "second"]) await admin("PUT", `/admin/v1/policies/${policy}`, READ);
    const { policies } = await stored(`${kind}s`, name);
    await visit(`${kind}s?${kind}=${name}&tenant=default`);
    await press("Edit permissions");
    await fill({ first: true, second: true });
    await admin("DELETE", "/admin/v1/policies/second");
    await press("Save");
    await sees(/there is no policy second/i, dialog);
    assert.deepEqual((await stored(`${kind}s`, name)).policies, policies);
    await submit("Save", { first: false });
    assert.deepEqual((await stored(`${kind}s`, name)).policies, policies);
  }
});

await test("a policy is detached although the response to attaching it was lost", async () => {
  await visit("users?user=ann&tenant=default");
  await press("Edit permissions");
  await page.route("**/admin/v1/users", (route) => route.abort());
  await page.route("**/attach?*", async (route) => {
    await admin("POST", "/admin/v1/policies/first/attach?user=ann");
    await route.abort();
  });
  await fill({ first: true });
  await press("Save");
  await sees("Cannot connect", dialog);
  await page.unrouteAll();
  await submit("Save", { first: false });
  assert(!(await stored("users", "ann")).policies.includes("first"));
});

await test("an expired key is not shown as enabled", async () => {
  const { access_key } = await admin("POST", "/admin/v1/access-keys", { user: "ann", expires_seconds: 1 });
  const key = page.getByRole("listitem").filter({ hasText: access_key });
  await eventually(async () => {
    await visit("users?user=ann&tenant=default");
    assert.match(await key.innerText(), /Expired/);
  }, 10_000);
  assert.equal(await key.getByRole("switch").count(), 0);
  await checkScreen("expired-key");
});

await test("revoking names the group and the bucket's policy that still allow access", async () => {
  const [{ account }] = (await admin("GET", "/admin/v1/tenants")).tenants;
  await s3("PUT", "reports?policy", JSON.stringify({ Statement: { Effect: "Allow", Action: "s3:GetObject", Resource: "arn:aws:s3:::reports/b*", Principal: { AWS: `arn:aws:iam::${account}:user/ann` } } }));
  await admin("PUT", "/admin/v1/groups/staff/members/ann");
  await admin("PUT", "/admin/v1/buckets/reports/access?group=staff&level=read-only");
  await admin("PUT", "/admin/v1/buckets/reports/access?user=ann&level=read-only");
  await visit("users?user=ann&tenant=default");
  await press("Revoke reports");
  await sees("(group staff) and the bucket's policy");
});

await test("a click outside a dialog or an Escape keeps a draft, a secret and a running rename", async () => {
  const slip = () => page.mouse.click(2, 2).then(() => page.keyboard.press("Escape"));
  await visit("policies");
  await press("first");
  await fill({ "Policy document": "draft" });
  await slip();
  await press("Delete", dialog);
  await press("Cancel", topDialog);
  assert.equal(await dialog.getByLabel("Policy document").inputValue(), "draft");
  await submit("Cancel");

  await visit("users?user=ann&tenant=default");
  await press("Create access key");
  await press("Create", dialog);
  await sees("only time the secret key is shown");
  await slip();
  await submit("Done");

  for (const key of ["a", "b"]) await s3("PUT", `reports/old/${key}`, "x");
  const { promise: clicked, resolve } = Promise.withResolvers();
  await visit("buckets/reports/");
  await press(page.getByLabel("Select old/", { exact: true }));
  await press("Rename");
  await fill({ "New name": "new" });
  await page.route("**/reports/new/a?*", (route) => clicked.then(() => route.continue()));
  await press("Rename", dialog);
  await sees("Keep this dialog open");
  await slip();
  resolve();
  await sees("Renamed 2 objects");
  await page.unrouteAll();
});

await test('"Configure a client" fills in the new secret, which is gone after leaving the page', async () => {
  await visit("users?user=ann&tenant=default");
  await press("Create access key");
  await press("Create", dialog);
  const [, key, secret] = /KEY_ID=(\S+)\n.*KEY=(\S+)/.exec(await dialog.locator("pre").innerText());
  await press(page.getByRole("link", { name: "Configure a client" }));
  await press(page.getByRole("link", { name: "rclone" }));
  await sees(`access_key_id = ${key}\nsecret_access_key = ${secret}`);
  await sees("no_check_bucket = true");
  await checkScreen("connect-new-key");
  assert(!(await page.evaluate(() => JSON.stringify([location.href, history.state, localStorage, sessionStorage]))).includes(secret));
  await page.goto(`${address}/#/users`);
  await button("Create user").waitFor();
  await page.goBack();
  await sees("secret_access_key = SECRET-KEY");
});

async function shows(pattern) {
  const text = await topDialog.getByRole("alert").innerText();
  assert.match(text, pattern);
  assert.doesNotMatch(text, /--\w|minikv \w|mc event/);
}

await test("errors name the console's controls, and no commands", async () => {
  await visit("tenants");
  await press("Delete acme");
  await press("Delete");
  await shows(/^Tenant acme still has .* choose More, then Suspend/);
  await visit("users");
  await press("Create user");
  await fill({ "User name": "ann" });
  await press("Create", dialog);
  await shows(/already exists.* Choose another name/);
  await admin("POST", "/admin/v1/policies/first/attach?user=ann");
  await visit("policies");
  await press("first");
  await press("Delete", dialog);
  await press("Delete", topDialog);
  await shows(/^User ann .* Edit permissions/);
  const receiver = await listening((_, response) => response.end());
  await admin("PUT", "/admin/v1/targets/hooks", { url: `http://127.0.0.1:${receiver.address().port}/` });
  await s3("PUT", "reports?notification", "<NotificationConfiguration><QueueConfiguration><Queue>arn:minikv:sqs::hooks:webhook</Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>");
  await visit("webhooks");
  await press("Delete hooks");
  await press("Delete");
  await shows(/: reports\. .* Events tab/);
});

const records = () => page.locator(".audit tbody tr").evaluateAll((rows) => rows.map((one) => [...one.children].slice(1).map((cell) => cell.textContent.trim()).join("|")));
async function finds(fields, ...wanted) {
  await visit("audit");
  await fill(fields, page);
  await press("Search");
  await eventually(async () => assert.deepEqual(await records(), wanted), 15_000);
}

await test("the audit trail is searched by object", async () => {
  await finds({ Object: "a.txt" }, "root|DeleteObject|reports/a.txt", "root|PutObject|reports/a.txt");
  await checkScreen("audit-object");
  await finds({ Object: "reports/a.txt" });
  await press(page.getByRole("link", { name: "Search for a.txt in the bucket reports" }));
  await sees("DeleteObject");
});

await test("the audit trail is searched by what its table shows", async () => {
  await fetch(`${server.ready.s3}/reports/a.txt`);
  await visit("audit?key=a.txt&user=root&action=delete*");
  await eventually(async () => assert.deepEqual(await records(), ["root|DeleteObject|reports/a.txt"]), 15_000);
  await finds({ User: "root", Action: "Sign in" }, "root|Sign in|", "root|Sign in|");
  await finds({ User: "Anonymous", Bucket: "reports" }, "Anonymous|GetObject AccessDenied|reports/a.txt");
  await finds({ Affected: "group=staff", Action: "post /admin/v1/groups" }, "root|POST /admin/v1/groups|group=staff tenant=default");
});

await test("an address with an invalid filter shows the trail", async () => {
  await visit("audit?since=yesterday&utm_source=chat&key=b.txt");
  await eventually(async () => assert.deepEqual(await records(), ["root|PutObject|reports/b.txt"]), 15_000);
});

await test("a tenant's administrator sees the sign-ins of her users, and no others", async () => {
  for (const key of [ann, zoe, boss]) await become(key);
  await finds({ Action: "Sign in" }, "boss|Sign in|", "zoe|Sign in|");
});

await test("a user who outranks the administrator does not break the access check", async () => {
  await become(boss);
  await visit("policies?show=who&resource=reports/b.txt");
  await answers("zoe", /^Allowed/);
  await answers("chief", /^Unknown/);
});

await test("an administrator is asked before she reduces her own access", async () => {
  const cancel = async () => {
    await sees("Change your own access?");
    await press("Cancel", topDialog);
  };
  await admin("PUT", "/admin/v1/policies/mine?tenant=acme", READ);
  await admin("POST", "/admin/v1/groups", { name: "leads", tenant: "acme", policies: ["mine"] });
  await admin("PUT", "/admin/v1/groups/leads/members/boss?tenant=acme");
  await admin("PUT", "/admin/v1/buckets/reports/access?group=leads&tenant=acme&level=read-only");
  await become(boss);
  await visit("users?user=boss&tenant=acme");
  const enabled = page.getByRole("switch", { name: "Allow sign-in" });
  await press(enabled);
  await sees("Change your own access?");
  await checkScreen("own-access");
  await cancel();
  await eventually(async () => assert(await enabled.isChecked()));

  await visit("groups?group=leads&tenant=acme");
  for (const control of [page.getByRole("switch"), button("Remove boss"), button("Revoke reports")]) {
    await press(control);
    await cancel();
  }
  await visit("policies");
  await press("mine");
  await press("Save");
  await cancel();
  await submit("Cancel");

  await visit("users?user=boss&tenant=acme");
  await press("Edit permissions");
  await fill({ "tenant-admin": false, readonly: true });
  await press("Save");
  await cancel();
  const { enabled: isEnabled, policies, groups } = await stored("users", "boss");
  assert.deepEqual([isEnabled, policies, groups, (await stored("groups", "leads")).enabled], [true, ["tenant-admin"], ["leads"], true]);
  await press("Save");
  await press("Change my permissions");
  await page.getByRole("heading", { name: "Buckets", level: 1 }).waitFor();
  assert.deepEqual((await stored("users", "boss")).policies, ["readonly"]);
});

await test("changing another user needs no confirmation", async () => {
  await become(root);
  await visit("users?user=boss&tenant=acme");
  await press(page.getByRole("switch", { name: "Allow sign-in" }));
  await eventually(async () => assert(!(await stored("users", "boss")).enabled));
});

await test("errors about snapshots, targets and sites name controls too", async () => {
  await become(await createUser("lead", "acme", "tenant-admin"));
  await admin("PUT", "/admin/v1/sites/away", { endpoint: "http://127.0.0.1:1", access_key: "unused", secret_key: "unused-secret" });
  await visit("buckets");
  await press("Create bucket");
  await submit("Create", { "Bucket name": "advice" });
  await visit("buckets/advice/?show=settings&tab=snapshots");
  await press("Enable versioning");
  await press("Create snapshot");
  await submit("Create", { Name: "gone" });
  await visit("buckets/advice/?show=settings");
  await press(page.getByRole("switch", { name: "Enable versioning" }));
  await sees("Versioning cannot be suspended, because the bucket has snapshot gone. First remove the snapshots");
  await visit("buckets/advice/?show=settings&tab=snapshots");
  await press("Delete gone");
  await admin("DELETE", "/admin/v1/buckets/acme:advice/snapshots/gone");
  await press("Delete", dialog);
  await shows(/no snapshot "gone"\. It may have been deleted/);
  for (const [tab, fields, pattern] of [
    ["events", { Target: "typo" }, /no target typo\. .* Event targets page/],
    ["events", { Target: "hooks" }, /restricted to other tenants\. .* Event targets page/],
    ["replication", { Site: "typo", "Destination bucket": "copy" }, /no site typo\. .* Replication page/],
    ["replication", { Site: "away", "Destination bucket": "copy" }, /restricted to other tenants\. .* Replication page/],
  ]) {
    await visit("buckets");
    await visit(`buckets/advice/?show=settings&tab=${tab}`);
    await press("Create rule");
    await fill(fields);
    await press("Save");
    await shows(pattern);
  }
});

await finish();
