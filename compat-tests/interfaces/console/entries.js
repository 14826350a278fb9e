// What users type into a bucket's settings: it takes effect as it reads, or is rejected and stays in the form.

import assert from "node:assert/strict";
import { get } from "node:http";
import { api, finish, server, signIn } from "./harness/browser.js";
import { rootClient, startServer } from "./harness/server.js";
import { button, checkScreen, dialog, eventually, fill, page, press, region, sees, submit, test, visit } from "./harness/user.js";

const { s3, content } = api;
const openSettings = (tab) => visit(`buckets/site/?show=settings&tab=${tab}`);
const anonymous = (...keys) => Promise.all(keys.map(async (key) => (await fetch(`${server.ready.s3}/site/${key}`)).status));
const publicPolicy = (pattern) => JSON.stringify({ Version: "2012-10-17", Statement: { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: `arn:aws:s3:::site/${pattern}` } });
await s3("PUT", "site");
for (const key of ["public/a", "public-secret/b"]) await s3("PUT", `site/${key}`, key);

async function allowAnyone() {
  await s3("DELETE", "site?policy");
  await openSettings("permissions");
  await page.getByRole("radio", { name: "Allow anyone" }).check();
}

async function save() {
  await press("Save");
  await button("Save").waitFor({ state: "detached" });
}

await test("a public prefix is a folder, however it is typed", async () => {
  for (const entry of ["public", "public/*", "/public/", "public/ ", " public*"]) {
    await allowAnyone();
    await page.getByLabel("Limit to prefix").pressSequentially(entry);
    await sees('Download objects that match "public/*"', region("After saving"));
    await save();
    assert.deepEqual(await anonymous("public/a", "public-secret/b"), [200, 403], entry);
  }
});

await test("an entry that names no folder is rejected, and one without objects is pointed out", async () => {
  await allowAnyone();
  for (const entry of ["/", "*", " /* ", "./public", "s3://site/public", ""]) {
    await fill({ "Limit to prefix": "pubic" }, page);
    await sees("No object matches yet");
    await fill({ "Limit to prefix": entry }, page);
    await sees("Enter a folder such as");
    assert(await button("Save").isDisabled(), entry);
  }
  await checkScreen("empty-prefix");
  await fill({ "Whole bucket": true }, page);
  await save();
  assert.deepEqual(await anonymous("public-secret/b"), [200]);
});

await test("a stored prefix is explained, and not rewritten", async () => {
  await s3("PUT", "site?policy", publicPolicy("public*"));
  await openSettings("permissions");
  await sees("every name that starts with “public”");
  await fill({ "Also allow listing": true }, page);
  await save();
  assert.deepEqual(await anonymous("public-secret/b"), [200]);
});

await test("CORS entries with commas, slashes or capitals match, and one that cannot is rejected", async () => {
  const preflight = (origin) => fetch(`${server.ready.s3}/site/a`, { method: "OPTIONS", headers: { origin, "access-control-request-method": "GET", "access-control-request-headers": "x-b" } });
  await openSettings("permissions");
  await press("Create rule");
  await submit("Save", { "Allowed origins": "https://a.example/, HTTPS://B.example:443\nhttps://*.c.example/* app://local", "Allowed headers": "x-a, x-b" });
  for (const origin of ["https://a.example", "https://b.example", "https://www.c.example", "app://local"]) assert.equal((await preflight(origin)).status, 200, origin);
  assert.equal((await preflight("https://d.example")).status, 403);
  await press("Edit rule 1");
  for (const entry of ["a.example", "https://a.example/app"]) {
    await fill({ "Allowed origins": entry });
    await press("Save");
    await sees(`"${entry}" is not an origin`, dialog);
  }
});

await test("a stored CORS origin that cannot match is pointed out", async () => {
  const origins = ["*", "https://*", "http://[::1]:8080", "null", "https://a.example/"].map((origin) => `<AllowedOrigin>${origin}</AllowedOrigin>`);
  await s3("PUT", "site?cors", `<CORSConfiguration><CORSRule>${origins.join("")}<AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>`);
  await openSettings("permissions");
  await sees("No browser sends “https://a.example/”");
});

await test("canceling the confirmation of a lifecycle rule returns to its form", async () => {
  const question = page.getByRole("dialog", { name: "Apply to the whole bucket?" });
  await openSettings("lifecycle");
  await press("Create rule");
  await fill({ "Delete objects after": "30" });
  await press("Create", dialog);
  await press("Cancel", question);
  assert.equal(await dialog.getByLabel("Delete objects after").inputValue(), "30");
  await press("Create", dialog);
  await press("Apply to whole bucket");
  await eventually(async () => assert.equal(await dialog.count(), 0));
  assert.match(await content("site?lifecycle"), /<Days>30</);
});

await test("a rejected tag stays in its form", async () => {
  const values = () => page.locator(".panel form input").evaluateAll((all) => all.map(({ value }) => value));
  await visit("buckets/site/public/?object=a");
  await fill({ "Tag key": "aws:owner", "Tag value": "ann" }, page);
  await press("Add");
  await page.locator(".notice.bad").waitFor();
  assert.deepEqual(await values(), ["aws:owner", "ann"]);
  await fill({ "Tag key": "owner" }, page);
  await press("Add");
  await eventually(async () => assert.deepEqual(await values(), ["", ""]));
});

await test("the Website tab shows the site's address, and what a visitor gets there", async () => {
  const host = await startServer("host", ["--website-addr", "127.0.0.1:0"]);
  const { root, s3 } = await rootClient(host);
  await s3("PUT", "site");
  await s3("PUT", "site?website", "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>");
  await signIn(page, root, host.address);
  await page.goto(`${host.address}/#/buckets/site/?show=settings&tab=website`);
  const address = new URL(await page.getByRole("link", { name: "//site.localhost:" }).getAttribute("href"));
  const visitorGets = () => new Promise((resolve) => get({ host: "127.0.0.1", port: address.port, headers: { host: address.host } }, (response) => resolve(response.resume().statusCode)));
  for (const [target, body, words, status] of [
    ["site?policy", publicPolicy("assets/*"), "The home page does not exist", 403],
    ["site/index.html", "home", "Visitors get error 403 for the home page", 403],
    ["site?policy", publicPolicy("*"), "Anyone can read the home page", 200],
  ]) {
    await s3("PUT", target, body);
    await page.reload();
    await sees(words);
    assert.equal(await visitorGets(), status);
  }
  await checkScreen("website-address");
});

await finish();
