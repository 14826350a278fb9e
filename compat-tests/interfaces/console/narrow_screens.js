// Every page, and every dialog that its buttons open, with long names on the narrowest phone: it fits, and closing it keeps the focus.

import assert from "node:assert/strict";
import { address, api, finish, open, picture, root, server, signIn, step } from "./harness/browser.js";
import { scratch } from "./harness/server.js";

const { admin, s3 } = api;
const long = (start, length = 63) => start.padEnd(length, "m");
const [bucket, tenant, user, group, policy, folder, object, remote] = [long("bucket"), long("tenant"), long("user"), long("group"), long("policy"), long("folder", 200), long("object", 200), long("remote", 32)];
await api.createVersionedBucket(bucket);
for (const key of [object, `${object}2`]) await s3("PUT", `${bucket}/${folder}/${key}`, "x".repeat(500_000), { "x-amz-tagging": `${user}=${object}`, [`x-amz-meta-${user}`]: object });
await s3("DELETE", `${bucket}/${folder}/${object}2`);
await s3("PUT", `${bucket}?tagging`, `<Tagging><TagSet><Tag><Key>${user}</Key><Value>${object}</Value></Tag></TagSet></Tagging>`);
await s3("PUT", `${bucket}?lifecycle`, `<LifecycleConfiguration><Rule><ID>${object}</ID><Status>Enabled</Status><Filter><Prefix>${folder}</Prefix></Filter><Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>`);
const statement = { Effect: "Allow", Action: ["s3:GetObject", "s3:PutObject"], Resource: `arn:aws:s3:::${bucket}/${folder}/*` };
await s3("PUT", `${bucket}?policy`, JSON.stringify({ Statement: { ...statement, Principal: "*" } }));
await admin("PUT", `/admin/v1/policies/${policy}?tenant=*`, { Statement: statement });
await admin("POST", "/admin/v1/tenants", { name: tenant });
for (const holder of [`tenants/${tenant}`, `buckets/${bucket}`]) await admin("PUT", `/admin/v1/quotas/${holder}?bytes=999000000000`);
for (const one of ["default", tenant]) await admin("POST", "/admin/v1/users", { name: user, tenant: one, policies: [policy] });
await admin("POST", `/admin/v1/users/${user}/disable?tenant=${tenant}`);
await admin("POST", "/admin/v1/access-keys", { user, name: long("key"), description: object });
await admin("POST", "/admin/v1/groups", { name: group, policies: [policy] });
await admin("PUT", `/admin/v1/groups/${group}/members/${user}`);
await admin("PUT", `/admin/v1/buckets/${bucket}/access?user=${user}&level=read-write`);
await admin("PUT", `/admin/v1/targets/${remote}`, { url: `${server.ready.http}/${object}` });
await admin("PUT", `/admin/v1/sites/${remote}`, { endpoint: server.ready.s3, access_key: user, secret_key: user });
await admin("POST", `/admin/v1/drives?path=${scratch}/${long("drive")}`);

const page = await open({ viewport: { width: 320, height: 700 } });
await signIn(page, root);
const rendered = () => page.evaluate(() => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))));

async function fits(name) {
  await rendered();
  await page.waitForFunction(() => document.querySelector("main h1") && !document.querySelector(".loading"));
  await picture(page, `narrow-${name.replace(/m{3,}/g, "").replace(/\W+/g, "-")}`);
  const wide = await page.locator("html, dialog, .panel, .card").evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => `${one.localName} ${one.className}`));
  assert.deepEqual(wide, [], `${name} is too wide`);
}

const inFolder = `buckets/${bucket}/${folder}/`;
for (const route of [
  ...(await page.locator(".frame > nav li a").evaluateAll((all) => all.map(({ hash }) => hash.slice(2)))),
  `users?user=${user}&tenant=default`,
  `groups?group=${group}&tenant=default`,
  `policies?show=who&resource=${bucket}/${folder}/${object}`,
  `connect?key=${user}`,
  `usage?show=month&tenant=${tenant}`,
  ...["", `?object=${object}`, "?show=deleted", "?show=changes", `?show=rewind&at=${new Date().toISOString()}`].map((query) => inFolder + query),
  ...["general", "permissions", "lifecycle", "snapshots", "events", "replication", "website"].map((tab) => `buckets/${bucket}/?show=settings&tab=${tab}`),
]) {
  await step(page, `${route.replace(/m{3,}/g, "")} and its dialogs fit, and keep the focus`, async () => {
    await page.goto(`${address}/#/${route}`);
    if (route.endsWith("changes")) {
      await page.getByText("Live", { exact: true }).waitFor();
      await s3("PUT", `${bucket}/${folder}/${object}`, "x".repeat(500_000));
      await page.getByRole("table").waitFor();
    }
    await fits(route);
    const name = /^(Add|Create|Delete|Edit|Grant|Permanently|Rotate|Set|Share|policy)/;
    for (const opener of await page.locator("main, .panel").last().getByRole("button", { name, disabled: false }).elementHandles()) {
      if (!(await opener.isVisible())) continue;
      await opener.press("Enter");
      await fits(`${route} ${await opener.textContent()}`);
      if ((await page.getByRole("dialog").count()) === 0) continue;
      await page.keyboard.press("Escape");
      await page.waitForFunction((element) => document.activeElement === element && !document.querySelector("dialog"), opener);
    }
  });
}

await finish();
