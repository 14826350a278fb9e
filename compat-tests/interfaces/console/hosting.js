// A tenant from sign-up to removal, as root and as the tenant's administrator.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { address, api, finish, isAccessible, open, server, signIn } from "./harness/browser.js";
import { scratch } from "./harness/server.js";
import { button, checkScreen, dialog, downloaded, eventually, fill, page, press, region, sees, submit, test, visit } from "./harness/user.js";

const { admin, s3 } = api;
// A spreadsheet would run this name as a formula.
const TENANT = "+acme";
const month = new Date().toISOString().slice(0, 7);
const boss = await open();
const row = page.getByRole("row", { name: TENANT });
const tenantNames = async () => (await admin("GET", "/admin/v1/tenants")).tenants.map(({ name }) => name);
const upload = (name) => boss.locator("input[type=file]").first().setInputFiles([{ name, mimeType: "text/plain", buffer: Buffer.from("x".repeat(1000)) }]);
let key;

async function choose(action) {
  await visit("tenants");
  await press(`More for ${TENANT}`);
  await press(action);
}

async function reopen(route) {
  await boss.goto(`${address}/#/${route}`);
  await boss.reload();
}

await test("a tenant signs up, and its administrator stores a file", async () => {
  await admin("POST", "/admin/v1/tenants", { name: "other" });
  await visit("tenants");
  await press("Create tenant");
  await submit("Create", { "Tenant name": TENANT });
  await visit("users");
  await press("Create user");
  await fill({ "User name": "boss", Tenant: [TENANT], "tenant-admin": true });
  await press("Create", dialog);
  const [access_key, secret_key] = (await dialog.locator("pre").innerText()).split("\n").map((line) => line.slice(line.indexOf("=") + 1));
  key = { access_key, secret_key };
  await submit("Done");
  await signIn(boss, key);
  await button("Create bucket", boss).click();
  await boss.getByLabel("Bucket name").fill("files");
  await boss.getByLabel(/^Object Lock/).check();
  await button("Create", boss).click();
  await sees("No objects yet", boss);
  await upload("a.txt");
  await boss.getByRole("link", { name: "a.txt" }).waitFor();
});

await test("the month's usage is plotted and saved as CSV, and the tenant sees only its own", async () => {
  const report = async () => (await admin("GET", `/admin/v1/metering?month=${month}`)).tenants.find(({ tenant }) => tenant === TENANT);
  await eventually(async () => assert.equal((await report())?.bytes_in, 1000), 120_000);
  await choose("Usage by month");
  await sees("1000 B", region("Totals"));
  await page.getByRole("img", { name: "Transferred: maximum 1000 B" }).waitFor();
  await checkScreen("monthly-usage");
  const [header, line] = readFileSync(await downloaded(() => press("Download CSV")), "utf8").split("\r\n").map((text) => text.replaceAll('"', "").split(","));
  assert.deepEqual(header, ["tenant", "gb_months", "bytes_in", "bytes_out", "reads", "writes"]);
  assert.deepEqual([line[0], line[2]], [`'${TENANT}`, "1000"]);
  await reopen("usage?show=month");
  await sees("1000 B", boss.getByRole("region", { name: "Totals" }));
  assert.deepEqual((await boss.getByRole("rowheader").allInnerTexts()).map((name) => name.trim()), [TENANT]);
});

await test("a read-only suspension is shown in the lists, and its users are told so but can still read", async () => {
  await choose("Suspend");
  await checkScreen("suspend");
  await submit("Suspend", { "Read-only": true });
  await sees("Suspended, read-only", row);
  await checkScreen("suspended-tenant");
  await visit("users");
  await sees("Suspended, read-only", page.getByRole("row", { name: "boss" }));
  await reopen("buckets/files/?object=a.txt");
  await sees("xxxx", boss);
  await sees("Your account is suspended. You can read", boss);
  await isAccessible(boss, "read-only account");
});

await test("a suspended tenant's user is told so, and works again after it is resumed", async () => {
  await choose("Change suspension");
  await submit("Suspend", { "Read-only": false });
  await boss.getByRole("link", { name: "Buckets" }).first().click();
  await sees("account is suspended", boss.getByRole("alert"));
  const later = await open();
  await later.goto(address);
  await later.getByLabel("Access key").fill(key.access_key);
  await later.getByLabel("Secret key").fill(key.secret_key);
  await button("Sign in", later).click();
  await sees("account is suspended", later);
  await later.close();
  await choose("Resume");
  await sees("Resumed tenant");
  await reopen("buckets/files/");
  await upload("b.txt");
  await boss.getByRole("link", { name: "b.txt" }).waitFor();
});

await test("the export command that the console shows works", async () => {
  await choose("Export");
  const [, ...words] = (await dialog.locator("pre").innerText()).split(" ");
  await submit("Close");
  server.cli(...words.slice(0, -1), `${scratch}/export`);
  assert.equal(readFileSync(`${scratch}/export/files/a.txt`, "utf8").length, 1000);
});

const hold = (status) => s3("PUT", "files/b.txt?legal-hold", `<LegalHold><Status>${status}</Status></LegalHold>`);

await test("a purge needs a suspension and the tenant's name, and lists the locked version that it keeps", async () => {
  await hold("ON");
  await api.fill(1500, (index) => [`files/many/${index}`, "x"]);
  await visit("tenants");
  await press(`Delete ${TENANT}`);
  await sees("suspend it first", dialog);
  await submit("Cancel");
  await choose("Suspend");
  await submit("Suspend");
  await press(`Delete ${TENANT}`);
  await sees("1,502 versions", dialog);
  assert(await button("Permanently delete").isDisabled());
  await checkScreen("purge");
  await fill({ Type: TENANT });
  await press("Permanently delete");
  await sees(/b\.txt.*legal hold/i, dialog);
  await checkScreen("purge-remains");
  assert.deepEqual([(await s3("GET", "files/a.txt")).status, (await s3("GET", "files/b.txt")).status], [404, 200]);
});

await test("a repeated purge removes the tenant, and its usage remains", async () => {
  await hold("OFF");
  await submit("Permanently delete");
  assert.deepEqual(await tenantNames(), ["default", "other"]);
  await visit("usage?show=month");
  await sees("Deleted", row);
});

await finish();
