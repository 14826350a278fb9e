// A first tour of the console: signing in, uploads, policies, lifecycle rules, users and drives.

import assert from "node:assert/strict";
import { mkdirSync, readFileSync, readdirSync, renameSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { address, finish, isAccessible, open, picture, root, server, signIn, step } from "./harness/browser.js";
import { scratch } from "./harness/server.js";

/** Calls the key-value API as root, without the console. */
async function kv(method, path, body) {
  const authorization = `Basic ${btoa(`${root.access_key}:${root.secret_key}`)}`;
  const answer = await fetch(`${address}/kv/v1/${path}`, { method, body, headers: { authorization } });
  assert(answer.ok, `${method} ${path}: ${answer.status}`);
  return answer;
}

/** Sends a request with the page's session. */
function ask(page, method, path, body) {
  return page.evaluate(
    async ([method, path, body]) => {
      const answer = await fetch(path, { method, body, headers: { "x-minikv-console": localStorage.getItem("minikv-proof") } });
      if (!answer.ok) throw new Error(`${method} ${path}: ${await answer.text()}`);
      return answer.json();
    },
    [method, path, body === undefined ? undefined : JSON.stringify(body)],
  );
}

/** Creates a user with an access key. */
async function user(page, name, policy, tenant = "default") {
  await ask(page, "POST", "/admin/v1/users", { name, tenant, policies: [policy] });
  return ask(page, "POST", "/admin/v1/access-keys", { user: name, tenant });
}

/** The transfer size, in bytes, of the console files that a page has loaded. */
function loaded(page) {
  return page.evaluate(() => {
    const own = performance.getEntries().filter(({ entryType, name }) => entryType === "navigation" || name.includes("/console/"));
    return own.reduce((sum, { encodedBodySize = 0 }) => sum + encodedBodySize, 0);
  });
}

/** The size of a compressed response, in bytes. */
function sent(url) {
  return new Promise((resolve, reject) => {
    get(url, { headers: { "accept-encoding": "zstd" } }, (answer) => {
      let size = 0;
      answer.on("data", (some) => (size += some.length));
      answer.on("end", () => resolve(size));
    }).on("error", reject);
  });
}

const visitor = await open();
await step(visitor, "the sign-in page loads no other page's scripts", async () => {
  const times = [];
  for (let turn = 0; turn < 5; turn += 1) {
    const fresh = await open();
    await fresh.goto(address);
    await fresh.getByLabel("Access key").waitFor();
    const painted = () => performance.getEntriesByName("first-contentful-paint")[0]?.startTime;
    times.push(await (await fresh.waitForFunction(painted)).jsonValue());
    if (turn === 4) console.log(`    first paint after ${Math.round(Math.min(...times))} ms (fastest of 5, nothing cached), ${Math.round((await loaded(fresh)) / 1024)} KiB`);
    const resources = await fresh.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name));
    assert.doesNotMatch(resources.join(), /console\/(pages|objects|settings|overview)\//);
    await fresh.context().close();
  }
});
await visitor.context().close();

const page = await open();
const main = page.getByRole("main");
const link = (name) => page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name });

await step(page, "sign-in succeeds only with the correct secret key", async () => {
  await page.goto(address);
  await page.getByLabel("Access key").fill(root.access_key);
  await page.getByLabel("Secret key").fill("wrong-secret");
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByText("Incorrect access key or secret key").waitFor();
  await isAccessible(page, "sign in");
  await signIn(page, root);
  const kept = await page.evaluate(() => JSON.stringify({ ...localStorage, ...sessionStorage, cookie: document.cookie }));
  assert(!kept.includes(root.secret_key) && kept.includes('"cookie":""'), kept);
});

await step(page, "a bucket is created, and selected files are uploaded to it", async () => {
  await page.getByRole("button", { name: "Create bucket" }).click();
  await page.getByLabel("Bucket name").fill("photos");
  await page.getByRole("button", { name: "Create", exact: true }).click();
  await page.getByText("No objects yet").waitFor();
  const file = (name, text, mimeType = "text/plain") => ({ name, mimeType, buffer: Buffer.from(text) });
  const svg = '<svg xmlns="http://www.w3.org/2000/svg" width="300" height="160"><rect width="300" height="160" fill="#7cc9b3"/></svg>';
  await page.locator("input[type=file]").first().setInputFiles([
    file("a b+ü&.txt", "hello"),
    file("<img src=x onerror=alert(1)>.txt", "<script>alert(1)</script>"),
    file("green.svg", svg, "image/svg+xml"),
  ]);
  await main.getByRole("link", { name: "a b+ü&.txt" }).waitFor();
  await page.getByText("3 files uploaded").waitFor();
  await page.getByRole("region", { name: "Uploads" }).getByRole("button", { name: "Close" }).click();
});

await step(page, "an existing object is replaced only after confirmation", async () => {
  const again = { name: "a b+ü&.txt", mimeType: "text/plain", buffer: Buffer.from("hello again") };
  await page.locator("input[type=file]").first().setInputFiles([again]);
  await page.getByText("Already exists").waitFor();
  await page.getByRole("button", { name: "Replace" }).click();
  await page.getByText("1 file uploaded").waitFor();
  await main.getByRole("link", { name: "a b+ü&.txt" }).click();
  await page.locator("pre.preview", { hasText: "hello again" }).waitFor();
  await page.getByRole("region", { name: "Uploads" }).getByRole("button", { name: "Close" }).click();
});

await step(page, "user content is not rendered as markup, and images are previewed", async () => {
  await main.getByRole("link", { name: "<img src=x" }).click();
  await page.locator("pre.preview", { hasText: "<script>alert(1)</script>" }).waitFor();
  await main.getByRole("link", { name: "green.svg" }).click();
  await page.waitForFunction(() => document.querySelector(".preview img")?.naturalWidth === 300);
  await isAccessible(page, "object");
  await picture(page, "object");
});

await step(page, "a file is downloaded, and its presigned URL works without credentials", async () => {
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download" }).click()]);
  assert.equal(download.suggestedFilename(), "green.svg");
  await page.getByRole("button", { name: "Share" }).click();
  const shared = await page.getByRole("dialog").locator("pre").innerText();
  const answer = await fetch(shared);
  assert.match(await answer.text(), /^<svg/);
  await page.keyboard.press("Escape");
});

await step(page, "a multipart upload stores a large file intact", async () => {
  const path = `${scratch}/large.bin`;
  const bytes = Buffer.alloc(40 << 20);
  for (let at = 0; at < bytes.length; at += 4096) bytes.writeUInt32LE(at, at);
  writeFileSync(path, bytes);
  await page.locator("input[type=file]").first().setInputFiles(path);
  await page.getByText("1 file uploaded").waitFor({ timeout: 30_000 });
  await main.getByRole("link", { name: "large.bin" }).click();
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download" }).click()]);
  assert(readFileSync(await download.path()).equals(bytes));
});

await step(page, "tags are written", async () => {
  await page.getByLabel("Tag key", { exact: true }).fill("project");
  await page.getByLabel("Tag value", { exact: true }).fill("apollo 11");
  await page.getByRole("button", { name: "Add" }).click();
  await page.getByRole("button", { name: "Remove tag project" }).waitFor();
});

await step(page, "with versioning, a deleted object can be restored", async () => {
  await page.goto(`${address}/#/buckets/photos/?show=settings`);
  await page.getByRole("switch", { name: "Enable versioning" }).click();
  await page.waitForFunction(() => document.querySelector("input[role=switch]:checked:not(:disabled)"));
  await isAccessible(page, "settings");
  await picture(page, "settings");
  await page.getByRole("link", { name: "Objects" }).click();
  await page.getByLabel("Select green.svg").check();
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
  await main.getByRole("link", { name: "green.svg" }).waitFor({ state: "detached" });
  await page.getByRole("switch", { name: "Show deleted" }).click();
  await page.getByRole("button", { name: "Restore" }).click();
  await page.getByText("No deleted objects").waitFor();
  await page.getByRole("switch", { name: "Show deleted" }).click();
  await main.getByRole("link", { name: "green.svg" }).waitFor();
});

await step(page, "a bucket is made public and then private again", async () => {
  const url = `${server.ready.s3}/photos/green.svg`;
  assert.equal((await fetch(url)).status, 403);
  await page.goto(`${address}/#/buckets/photos/?show=settings&tab=permissions`);
  const status = page.getByRole("region", { name: "Public access" });
  await status.getByText("This bucket is not public").waitFor();
  await page.getByLabel("Allow anyone to download objects").check();
  await page.getByRole("button", { name: "Save" }).click();
  await status.getByText("Public: read", { exact: true }).waitFor();
  assert.equal((await fetch(url)).status, 200);
  await page.getByLabel("None", { exact: true }).check();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("button", { name: "Save" }).waitFor({ state: "detached" });
  await status.getByText("This bucket is not public").waitFor();
  assert.equal((await fetch(url)).status, 403);
});

/** Clicks Save, expects an error with these words, and dismisses it. */
async function saveFails(words) {
  await page.getByRole("button", { name: "Save" }).click();
  const notice = page.locator(".notice.bad", { hasText: words });
  await notice.getByRole("button").click();
  await notice.waitFor({ state: "detached" });
}

await step(page, "a world-writable bucket has a Public badge in its settings and in the bucket list", async () => {
  const editor = page.getByLabel("Bucket policy (JSON)");
  await editor.fill('{"Statement": "public"}');
  assert(await page.getByLabel("Allow anyone to download objects").isDisabled());
  await saveFails("Invalid policy syntax");
  await editor.fill(JSON.stringify({ Statement: { Effect: "Allow", Principal: "*", Action: "s3:PutObject", Resource: "arn:aws:s3:::photos/inbox/*" } }));
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Anyone can modify this bucket").waitFor();
  await isAccessible(page, "public bucket");
  await picture(page, "public");
  await link("Buckets").click();
  await main.getByRole("row", { name: /photos/ }).getByText("Public: write").waitFor();
  assert.equal(await main.getByText("Public:").count(), 1);
  await picture(page, "public-list");
  await page.goto(`${address}/#/buckets/photos/?show=settings&tab=permissions`);
  await editor.fill("");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("This bucket is not public").waitFor();
});

await step(page, "an expiration rule is created with the form", async () => {
  await page.goto(`${address}/#/buckets/photos/?show=settings&tab=lifecycle`);
  await page.getByRole("button", { name: "Create rule" }).click();
  await page.getByRole("dialog").getByLabel("Prefix").fill("logs/");
  await page.getByLabel("Delete objects after").fill("30");
  await page.getByRole("button", { name: "Create", exact: true }).click();
  await page.getByText('With prefix "logs/": objects are deleted after 30 days.').waitFor();
});

const rulesEditor = page.getByLabel("Lifecycle configuration (JSON)");
const rules = page.locator(".rules li");
const oneRule = (fields) => JSON.stringify({ Rules: [{ ID: "r", Status: "Enabled", Expiration: { Days: 400 }, ...fields }] });

await step(page, "the lifecycle editor rejects wrong types, unknown and duplicate fields, and a document without rules", async () => {
  for (const [text, words] of [
    ["{}", 'no "Rules"'],
    ['{"Rule": []}', 'no "Rules"'],
    ['{"Rules": []}', "is empty"],
    ['{"Rules": {}}', "Rules must be a list"],
    ['{"Rules": ["logs/"]}', "Rules[0] must be an object"],
    [oneRule({ Filter: "logs/" }), "Rules[0].Filter must be an object"],
    [oneRule({ Filter: null }), "not null"],
    [oneRule({ Filter: { And: [] } }), "Rules[0].Filter.And must be an object"],
    [oneRule({ Filter: { Prefix: {} } }), "Rules[0].Filter.Prefix must be a string"],
    [oneRule({ Filter: { prefix: "logs/" } }), 'unknown field "prefix"'],
    [oneRule({ Filter: { Tags: [] } }), 'unknown field "Tags"'],
    [oneRule({ Prefix: "a", Expiration: { Days: "1" } }), "Days must be an integer"],
    ['{"Rules": [{"Filter": {"Prefix": "a{"}, "Filter": {}}]}', '"Filter" appears twice'],
  ]) {
    await rulesEditor.fill(text);
    await saveFails(words);
  }
  await page.reload();
  await rules.filter({ hasText: 'With prefix "logs/"' }).waitFor();
});

await step(page, "the summary of a lifecycle rule names all its filters", async () => {
  const Tags = [
    { Key: "<b>", Value: "true" },
    { Key: "n", Value: "7" },
  ];
  const text = oneRule({ Filter: { And: { Prefix: "true", Tags, ObjectSizeGreaterThan: 1000, ObjectSizeLessThan: 5000 } } });
  await rulesEditor.fill(text);
  await page.getByRole("button", { name: "Save" }).click();
  await rules.getByText('With prefix "true" and tag "<b>" = "true" and tag "n" = "7" and size over 1,000 bytes and size under 5,000 bytes:').waitFor();
  await page.getByRole("button", { name: "Save" }).waitFor({ state: "detached" });
  assert.deepEqual(JSON.parse(await rulesEditor.inputValue()), JSON.parse(text));
});

await step(page, "a lifecycle rule for the whole bucket is saved only after a confirmation", async () => {
  const confirmation = page.getByRole("dialog", { name: "Apply to the whole bucket?" });
  const addRule = async (prefix) => {
    await page.getByRole("button", { name: "Create rule", exact: true }).click();
    await page.getByRole("dialog").getByLabel("Prefix").fill(prefix);
    await page.getByLabel("Delete objects after").fill("500");
    await page.getByRole("button", { name: "Create", exact: true }).click();
  };
  await addRule("");
  await confirmation.getByText("Whole bucket: objects are deleted after 500 days.").waitFor();
  await confirmation.getByRole("button", { name: "Cancel" }).click();
  await page.reload();
  await rules.first().waitFor();
  assert.equal(await rules.count(), 1);
  await rulesEditor.fill(oneRule({ Filter: {} }));
  await page.getByRole("button", { name: "Save" }).click();
  await confirmation.getByRole("button", { name: "Apply to whole bucket" }).click();
  await confirmation.waitFor({ state: "detached" });
  await rules.getByText("Whole bucket: objects are deleted after 400 days.").waitFor();
  // The stored rule is written again with the new one, and needs no second confirmation.
  await addRule("tmp/");
  await rules.getByText('With prefix "tmp/"').waitFor();
  await page.getByRole("button", { name: "Delete all" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
  await page.getByText("No lifecycle rules").waitFor();
});

await step(page, "changes of a bucket are shown as they happen, without a gap when the connection breaks", async () => {
  // End the first connection after its first token, and block reconnects until the changes are made.
  const { value } = await (await kv("GET", "photos?watch=now")).body.getReader().read();
  let connections = 0;
  const watches = (url) => url.search.includes("watch=");
  await page.route(watches, (route) => (connections++ === 0 ? route.fulfill({ body: Buffer.from(value) }) : route.abort()));
  await page.goto(`${address}/#/buckets/photos/?show=changes`);
  await page.getByText("Connection lost").waitFor();
  await kv("PUT", "photos/live/first", "1");
  await kv("PUT", "photos/live/first", "2");
  await kv("DELETE", "photos/live/first");
  await page.unroute(watches);
  for (const what of ["Created", "Updated", "Deleted"]) await main.getByRole("row", { name: `${what} live/first` }).waitFor();
  await page.getByText("Live", { exact: true }).waitFor();
  await page.getByRole("button", { name: "Pause" }).click();
  await kv("PUT", "photos/other", "1");
  await page.getByRole("button", { name: "Resume (1 new)" }).waitFor();
  await isAccessible(page, "changes");
  await picture(page, "changes");
  await page.getByRole("button", { name: "Resume" }).click();
  await main.getByRole("link", { name: "other" }).waitFor();
  await page.getByLabel("Filter by prefix").fill("live/");
  await main.getByRole("link", { name: "other" }).waitFor({ state: "detached" });
  await kv("DELETE", "photos/other");
});

/** One minute of audio: long enough that seeking makes Chromium send another request. */
function sound() {
  const [rate, bytes] = [48_000, 2 * 2 * 48_000 * 60];
  const head = Buffer.alloc(44);
  head.write("RIFF");
  head.writeUInt32LE(36 + bytes, 4);
  head.write("WAVEfmt ", 8);
  head.writeUInt32LE(16, 16);
  head.writeUInt16LE(1, 20);
  head.writeUInt16LE(2, 22);
  head.writeUInt32LE(rate, 24);
  head.writeUInt32LE(rate * 4, 28);
  head.writeUInt16LE(4, 32);
  head.writeUInt16LE(16, 34);
  head.write("data", 36);
  head.writeUInt32LE(bytes, 40);
  return Buffer.concat([head, Buffer.alloc(bytes)]);
}

await step(page, "playback resumes at the same position after the presigned URL expires", async () => {
  await kv("PUT", "photos/sound.wav", sound());
  await page.goto(`${address}/#/buckets/photos/?object=sound.wav`);
  const player = page.locator(".preview audio");
  await page.waitForFunction(() => document.querySelector(".preview audio")?.readyState > 0);
  const first = await player.getAttribute("src");
  const isFirst = (url) => url.href === first;
  // Simulate the expiry of the URL after 15 minutes.
  await page.route(isFirst, (route) => route.fulfill({ status: 403 }));
  await page.waitForTimeout(1100);
  await player.evaluate((audio) => (audio.currentTime = 50));
  await page.waitForFunction((first) => {
    const audio = document.querySelector(".preview audio");
    return audio && audio.src !== first && audio.currentTime === 50 && audio.readyState > 1;
  }, first);
  await page.unroute(isFirst);
  await kv("DELETE", "photos/sound.wav");
});

await step(page, "signing in again after the session ends preserves unsaved input", async () => {
  await page.goto(`${address}/#/buckets`);
  await page.getByRole("button", { name: "Create bucket" }).click();
  await page.getByLabel("Bucket name").fill("after-the-break");
  await page.context().clearCookies();
  await page.getByRole("button", { name: "Create", exact: true }).click();
  const again = page.getByRole("dialog", { name: "Sign in again" });
  await again.getByText("Your session has ended").waitFor();
  await isAccessible(page, "sign in again");
  await picture(page, "again");
  assert.equal(await again.getByLabel("Access key").inputValue(), root.access_key);
  await again.getByLabel("Secret key").fill(root.secret_key);
  await again.getByRole("button", { name: "Sign in" }).click();
  await again.waitFor({ state: "detached" });
  await page.getByRole("heading", { name: "after-the-break" }).waitFor();
});

await step(page, "a quota is set, displayed without rounding, and removed", async () => {
  const limit = async (size, objects = "") => {
    await page.getByRole("button", { name: "Edit quota for photos", exact: true }).click();
    await page.getByRole("textbox", { name: /^Maximum size/ }).fill(size);
    await page.getByRole("spinbutton", { name: /^Maximum objects/ }).fill(objects);
    await page.getByRole("button", { name: "Save" }).click();
  };
  const known = () => ask(page, "GET", "/admin/v1/quotas/buckets/photos");
  await link("Usage").click();
  await limit("");
  await page.getByText("Enter a size, a number of objects, or both").waitFor();
  await page.getByRole("textbox", { name: /^Maximum size/ }).fill("much");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Invalid size").waitFor();
  await page.getByRole("button", { name: "Cancel" }).click();
  for (const [size, bytes, shown] of [
    ["1500 MB", 1_500_000_000, "1500 MB"],
    ["1.5 GiB", 1.5 * 2 ** 30, "1536 MiB"],
    ["0", 0, "0 B"],
  ]) {
    await limit(size);
    await page.getByRole("dialog").waitFor({ state: "detached" });
    assert.equal((await known()).limit_bytes, bytes);
    await page.waitForFunction(() => document.querySelectorAll(".bar").length > 0);
    await page.reload();
    await page.getByRole("button", { name: "Edit quota for photos", exact: true }).click();
    assert.equal(await page.getByRole("textbox", { name: /^Maximum size/ }).inputValue(), shown);
    await page.getByRole("button", { name: "Cancel" }).click();
  }
  await page.getByRole("button", { name: "Edit quota for photos", exact: true }).click();
  await isAccessible(page, "limit");
  await page.getByRole("button", { name: "Remove quota" }).click();
  await page.getByText('Removed the quota for "photos"').waitFor();
  assert.equal((await known()).limit_bytes, undefined);
});

let bob;
await step(page, "a read-only user is created with an access key", async () => {
  await link("Users").click();
  await page.getByText("No users yet").waitFor();
  await page.getByRole("button", { name: "Create user" }).click();
  await page.getByLabel("User name").fill("bob");
  assert.equal(await page.getByRole("group", { name: "Permissions" }).getByRole("checkbox", { checked: true }).count(), 0);
  await page.getByRole("checkbox", { name: /^readonly/ }).check();
  await isAccessible(page, "new user");
  await page.getByRole("button", { name: "Create", exact: true }).click();
  const shown = await page.getByRole("dialog", { name: "Retrieve access key" }).locator("pre").innerText();
  const [, access_key, secret_key] = /KEY_ID=(\S+)\n.*KEY=(\S+)/.exec(shown);
  bob = { access_key, secret_key };
  await page.getByRole("button", { name: "Done" }).click();
  await main.getByRole("link", { name: "bob" }).click();
  await page.getByText(access_key).waitFor();
  await picture(page, "users");
});

await step(page, "the access check shows who can read an object, and why", async () => {
  await page.goto(`${address}/#/policies?show=who&resource=photos/green.svg`);
  const line = page.getByRole("row", { name: /bob/ });
  await line.getByText("Allowed", { exact: true }).waitFor();
  await line.getByText("readonly").waitFor();
  await page.getByRole("row", { name: /Anonymous users/ }).getByText("Denied", { exact: true }).waitFor();
  await isAccessible(page, "who may");
  await picture(page, "who");
});

const other = await open({ colorScheme: "dark", viewport: { width: 320, height: 640 } });
await step(other, "a read-only user sees no write actions, on a phone in dark mode", async () => {
  await signIn(other, bob);
  await other.getByRole("button", { name: "Menu" }).click();
  const pages = other.getByRole("navigation", { name: "Pages" });
  assert.deepEqual(await pages.getByRole("listitem").allInnerTexts(), ["Buckets", "My keys", "Connect"]);
  await other.goto(`${address}/#/buckets/photos/`);
  await other.getByRole("link", { name: "green.svg" }).waitFor();
  await other.waitForLoadState("networkidle");
  await other.getByRole("button", { name: "More" }).click();
  for (const name of ["Upload", "Create folder"]) assert.equal(await other.getByRole("button", { name }).count(), 0, name);
  assert.equal(await other.evaluate(() => document.documentElement.scrollWidth), 320);
  await isAccessible(other, "phone");
  await picture(other, "phone");
});

const writer = await open();
await step(writer, "a write-only user can upload files but not list them", async () => {
  await signIn(writer, await user(page, "camera", "writeonly"));
  await writer.getByRole("button", { name: "Open by name" }).click();
  await writer.getByLabel("Bucket name").fill("photos");
  await writer.getByRole("button", { name: "Open", exact: true }).click();
  await writer.getByText("You can upload objects but not list them").waitFor();
  writeFileSync(`${scratch}/small.bin`, "7");
  writeFileSync(`${scratch}/film.bin`, Buffer.alloc(17 << 20, 7));
  await writer.locator("input[type=file]").first().setInputFiles([`${scratch}/small.bin`, `${scratch}/film.bin`]);
  await writer.getByText("2 files uploaded").waitFor({ timeout: 30_000 });
  await isAccessible(writer, "write only");
  await picture(writer, "writeonly");
  await page.goto(`${address}/#/buckets/photos/?object=film.bin`);
  await page.getByText("17.0 MiB").first().waitFor();
});
await writer.context().close();

const alice = await open();
await step(alice, "the administrator of a tenant with its own namespace can manage it and share objects", async () => {
  await ask(page, "POST", "/admin/v1/tenants", { name: "acme", own_names: true });
  await ask(page, "PUT", "/admin/v1/policies/everywhere?tenant=*", {
    Version: "2012-10-17",
    Statement: [{ Effect: "Allow", Action: "s3:GetObject", Resource: "arn:aws:s3:::*" }],
  });
  await signIn(alice, await user(page, "alice", "tenant-admin", "acme"));
  const inside = alice.getByRole("main");
  const pages = alice.getByRole("navigation", { name: "Pages" });
  assert.deepEqual(await pages.getByRole("listitem").allInnerTexts(), ["Buckets", "Users", "Groups", "Policies", "Usage", "Audit", "My keys", "Connect"]);
  await alice.getByRole("button", { name: "Create bucket" }).click();
  await alice.getByLabel("Bucket name").fill("photos");
  await alice.getByRole("button", { name: "Create", exact: true }).click();
  await alice.getByText("No objects yet").waitFor();
  await alice.locator("input[type=file]").first().setInputFiles([{ name: "ours.txt", mimeType: "text/plain", buffer: Buffer.from("of acme") }]);
  await inside.getByRole("link", { name: "ours.txt" }).click();
  await alice.locator("pre.preview", { hasText: "of acme" }).waitFor();
  const [download] = await Promise.all([alice.waitForEvent("download"), alice.getByRole("button", { name: "Download" }).click()]);
  assert.equal(readFileSync(await download.path(), "utf8"), "of acme");
  await alice.getByRole("button", { name: "Share" }).click();
  assert.equal(await (await fetch(await alice.getByRole("dialog").locator("pre").innerText())).text(), "of acme");
  await alice.keyboard.press("Escape");

  await pages.getByRole("link", { name: "Policies" }).click();
  await alice.getByRole("button", { name: "everywhere" }).click();
  await alice.getByText("You cannot edit this policy").waitFor();
  await alice.keyboard.press("Escape");
  await alice.getByRole("button", { name: "Create policy" }).click();
  await alice.getByLabel("Policy name").fill("ours");
  await alice.getByRole("button", { name: "Create", exact: true }).click();
  await alice.getByText("Custom policy for tenant acme").waitFor();
  await isAccessible(alice, "policies");
  await picture(alice, "policies");
  await pages.getByRole("link", { name: "Users" }).click();
  await alice.getByRole("button", { name: "Create user" }).click();
  const offered = await alice.getByRole("group", { name: "Permissions" }).locator("b").allInnerTexts();
  assert.deepEqual(offered, ["readonly", "readwrite", "writeonly", "tenant-admin", "everywhere", "ours"]);
  await alice.keyboard.press("Escape");
});

await step(alice, "a user who rotates their own key stays signed in", async () => {
  await alice.getByRole("main").getByRole("link", { name: "alice" }).click();
  await alice.getByRole("button", { name: "Rotate secret" }).click();
  await alice.getByText("This session will continue").waitFor();
  await alice.getByRole("dialog").getByRole("button", { name: "Rotate secret" }).click();
  await alice.getByText("This is the only time the secret key is shown").waitFor();
  await alice.getByRole("button", { name: "Done" }).click();
  await alice.getByRole("button", { name: "Create access key", exact: true }).click();
  await alice.getByRole("button", { name: "Create", exact: true }).click();
  await alice.getByRole("button", { name: "Done" }).click();
  assert.equal(await alice.locator(".keys li").count(), 2);
  assert.equal(await alice.locator(".keys li", { hasText: "expires" }).count(), 0);
});
await alice.context().close();

await step(other, "a session ends when its key is disabled", async () => {
  await page.goto(`${address}/#/users?user=bob&tenant=default`);
  await page.getByRole("switch", { name: "Enabled", exact: true }).click();
  await page.waitForFunction(() => document.querySelector(".keys input:not(:checked):not(:disabled)"));
  await other.goto(`${address}/#/connect`);
  await other.getByText("Your session has ended").waitFor();
});

await step(page, "the Usage, Cluster, Audit and Connect pages load", async () => {
  for (const [name, words] of [
    ["Usage", "Usage history"],
    ["Cluster", "This server"],
    ["Audit", "CreateBucket"],
    ["Connect", "aws configure set"],
  ]) {
    await link(name).click();
    await main.getByText(words).first().waitFor();
    await isAccessible(page, name);
    await picture(page, name.toLowerCase());
  }
});

await step(page, "the audit page names the user, policy and tenant of an admin call", async () => {
  await page.goto(`${address}/#/audit?affected=bob`);
  await main.getByText("user=bob policy=readonly tenant=default").waitFor();
  await main.getByText(`user=bob key=${bob.access_key} tenant=default`).first().waitFor();
  assert.equal(await main.getByText("user=alice").count(), 0);
  await picture(page, "audit-targets");
});

await step(page, "the Drives page appears with the first drive, and shows an offline drive and its rebuild", async () => {
  assert.equal(await link("Drives").count(), 0);
  const drive = (name) => `${scratch}/${name}`;
  for (const name of ["d1", "d2", "<b>d3"]) await ask(page, "POST", `/admin/v1/drives?path=${encodeURIComponent(drive(name))}`);
  for (let flush = { mark: "" }; !flush.done; ) flush = await ask(page, "POST", `/admin/v1/drives/flush?mark=${flush.mark}`);
  await page.reload();
  await link("Drives").click();
  await main.getByText("3 of 3 drives online").waitFor();
  await main.getByText("2+1").first().waitFor();
  await main.getByText(/^1\.5\d×$/).waitFor();
  await main.getByRole("rowheader", { name: drive("<b>d3") }).waitFor();

  renameSync(drive("d2"), drive("unmounted"));
  await page.reload();
  const second = main.getByRole("row").filter({ hasText: drive("d2") });
  await second.getByText("offline").waitFor();
  await main.getByText("are degraded").waitFor();
  await main.getByText("minikv drive replace 2").waitFor();
  await isAccessible(page, "Drives");
  await picture(page, "drives");
  await link("Overview").click();
  await page.getByRole("region", { name: "Needs attention" }).getByText("minikv drive replace 2").waitFor();
  await page.getByRole("meter", { name: "Disk usage: 2 drives" }).waitFor();
  await link("Drives").click();

  // Two drives cannot hold three fragments, so the rebuild is still pending when the page loads.
  await ask(page, "POST", "/admin/v1/drives/2/remove");
  await page.reload();
  await second.getByText(/ left$/).waitFor();
});

await step(page, "a bucket and its contents are deleted after its name is typed", async () => {
  await page.goto(`${address}/#/buckets/photos/?show=settings`);
  await page.getByRole("button", { name: "Delete bucket" }).click();
  await page.getByLabel("Type photos").fill("photos");
  await page.getByRole("button", { name: "Permanently delete" }).click();
  await page.getByText('Deleted bucket "photos"').waitFor();
});

const files = readdirSync("gateway/console", { recursive: true }).filter((name) => /\.(js|css|svg|html)$/.test(name));
const sizes = await Promise.all(files.map((name) => sent(`${address}/console/${name}`)));
console.log(`    total for all pages: ${Math.round(sizes.reduce((sum, size) => sum + size) / 1024)} KiB`);
await finish();
