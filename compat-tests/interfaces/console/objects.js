// Browsing objects: uploads, names, previews, search, sorting, metadata and Object Lock.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { api, finish } from "./harness/browser.js";
import { scratch } from "./harness/server.js";
import { checkScreen, dialog, eventually, fill, listedNames, lists, page, press, region, sees, select, submit, test, visit } from "./harness/user.js";

const { s3, content } = api;
const panel = page.getByRole("complementary");
const head = async (target) => Object.fromEntries((await s3("HEAD", target)).headers);
const upload = (name, text) => page.locator("input[type=file]").first().setInputFiles([{ name, mimeType: "text/plain", buffer: Buffer.from(text) }]);
const startsWith = (...names) => eventually(async () => assert.deepEqual((await listedNames()).slice(0, names.length), names));
await s3("PUT", "files");

await test("a chosen folder is uploaded with its paths, and its small files are signed in batches", async () => {
  mkdirSync(`${scratch}/album/raw`, { recursive: true });
  for (let index = 0; index < 110; index += 1) writeFileSync(`${scratch}/album/raw/${index}.txt`, `file ${index}`);
  await visit("buckets/files/");
  let signings = 0;
  page.on("request", (request) => (signings += request.url().endsWith("/sign") && request.postData().includes('"PUT"')));
  const chooser = page.waitForEvent("filechooser");
  await press("More");
  await checkScreen("folder-menu");
  await press("Upload folder");
  await (await chooser).setFiles(`${scratch}/album`);
  await sees("110 files uploaded");
  await lists("album/");
  assert.equal(signings, 2);
  assert.equal((await head("files/album/raw/0.txt"))["cache-control"], undefined);
  for (let index = 0; index < 110; index += 9) assert.equal(await content(`files/album/raw/${index}.txt`), `file ${index}`);
});

await test("an upload whose presigned URL has expired is signed again", async () => {
  await page.route(/late\.txt\?/, (route) => route.fulfill({ status: 403, body: "<Error><Code>AccessDenied</Code></Error>" }), { times: 1 });
  await upload("late.txt", "late");
  await sees("1 file uploaded");
  assert.equal(await content("files/late.txt"), "late");
});

await test("a name with U+202E cannot hide its extension", async () => {
  const shown = "invoice[U+202E]txt.exe";
  await visit("buckets/files/mail\u202e/");
  await upload("invoice\u202etxt.exe", "MZ");
  await lists(shown);
  await sees(shown, region("Uploads"));
  await press(page.getByRole("link", { name: shown }));
  await press("Actions");
  await press("Delete", panel);
  await sees(`Delete ${shown}?`);
  assert.doesNotMatch(await page.locator("html").textContent(), /\u202e/);
  await submit("Delete");
  await panel.waitFor({ state: "detached" });
  assert.equal(await content("files/mail\u202e/invoice\u202etxt.exe"), undefined);
});

await test("text is previewed in UTF-16, a declared charset, and UTF-8 that is cut in a character", async () => {
  const text = "Grüße für 5 €";
  for (const [name, data, expected = text, charset = ""] of [
    ["le", Buffer.from(`\ufeff${text}`, "utf16le")],
    ["be", Buffer.from(`\ufeff${text}`, "utf16le").swap16()],
    ["unmarked", Buffer.from(text, "utf16le"), text, "; charset=utf-16le"],
    ["marked", `\ufeff${text}`, text, "; charset=windows-1251"],
    ["windows", Buffer.from("Grüße für 5 \x80", "latin1"), text, "; charset=windows-1252"],
    ["declared", [0xc4, 0xe0], "Да", "; charset=windows-1251"],
    ["long", "€".repeat(30_000), "€".repeat(21_845)],
  ]) {
    await s3("PUT", `files/text/${name}`, data, { "content-type": `text/plain${charset}` });
    await visit(`buckets/files/text/?object=${name}`);
    assert.equal(await page.locator("pre.preview").textContent(), expected, name);
    assert.equal(await page.getByText("name its charset").count(), 0, name);
  }
});

await test("the preview of text in an undeclared encoding says how to declare it", async () => {
  for (const [name, data] of [
    ["latin", Buffer.from("Grüße", "latin1")],
    ["wide", Buffer.from("Hello", "utf16le")],
  ]) {
    await s3("PUT", `files/text/${name}`, data, { "content-type": "text/plain" });
    await visit(`buckets/files/text/?object=${name}`);
    await sees("name its charset in Content-Type");
  }
});

await test("a PDF is previewed, and is requested as a PDF whatever its stored type", async () => {
  const pdf = `%PDF-1.4
1 0 obj <</Type/Catalog/Pages 2 0 R>> endobj
2 0 obj <</Type/Pages/Kids[3 0 R]/Count 1>> endobj
3 0 obj <</Type/Page/Parent 2 0 R/MediaBox[0 0 200 200]/Contents 4 0 R>> endobj
4 0 obj <</Length 18>> stream\n50 50 100 100 re f\nendstream endobj
trailer <</Root 1 0 R>>`;
  await s3("PUT", "files/report.pdf", pdf, { "content-type": "text/html", "content-disposition": "attachment" });
  await visit("buckets/files/?object=report.pdf");
  const response = await fetch(await page.getByTitle("PDF preview").getAttribute("src"));
  assert.deepEqual([response.headers.get("content-type"), await response.text()], ["application/pdf", pdf]);
  const viewer = () => page.frames().find((frame) => frame.url().startsWith("chrome-extension:"));
  await eventually(() => assert(viewer(), "the PDF viewer has not loaded"));
  await checkScreen("pdf");
});

await test("sorting covers objects beyond the loaded pages, and says so when it is stopped early", async () => {
  await api.fill(2500, (index) => [`files/many/n${String(index).padStart(4, "0")}`, "x".repeat(index === 2345 ? 99 : 1)]);
  await visit("buckets/files/many/");
  await sees("200 items and more");
  assert((await listedNames()).length < 100);
  await press("Size");
  await sees(/^2,500 items$/);
  await startsWith("n2345", "n0000");
  await press("Name");
  await sees("200 items and more");
  await page.getByText("Looking for subfolders").waitFor({ state: "detached" });
  // The second page is slow, and the third never arrives.
  let pages = 0;
  await page.route(/continuation-token/, (route) => pages++ === 0 && setTimeout(() => route.continue(), 500));
  await press("Name");
  await sees("Sorting covers only the first 1,200 items");
  await press("Stop");
  await checkScreen("sorting");
  await page.unrouteAll();
  await press("Continue");
  await startsWith("n2499", "n2498");
});

await test("search finds a prefix, a whole name, part of a name, and names in subfolders", async () => {
  await s3("PUT", "files/many/sub/Deep-2499", "x");
  await visit("buckets/files/many/");
  await fill({ "Search folder": "n123" }, page);
  await sees(/^10 items$/);
  await fill({ "Search folder": "n1234" }, page);
  await lists("n1234");
  await fill({ "Search folder": "2499", "Search mode": ["contains"] }, page);
  await lists("n2499");
  await fill({ "Search folder": "deep" }, page);
  await press("Search all names and subfolders");
  await lists("sub/Deep-2499");
});

await test("scrolling loads more objects, and unloaded objects are deleted only if the whole folder is selected", async () => {
  await visit("buckets/files/many/");
  await startsWith("sub/");
  await select("n0001");
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Shift+Space");
  await sees("3 selected");
  await page.keyboard.press("Enter");
  assert.equal(await page.locator(":focus").textContent(), "Download ZIP");
  await select("all listed objects");
  await sees("201 selected");
  await checkScreen("selection");
  await press("Delete");
  await submit("Delete");
  await startsWith("n0200");
  await page.keyboard.press("End");
  await sees("1,200 items and more");
  await visit("buckets/files/many/");
  await startsWith("n0200");
  await select("all listed objects");
  await press("Select the whole folder");
  await press("Delete");
  await submit("Delete", { "Type delete": "delete" });
  await sees("Deleted 2,300 objects");
  assert.equal(await content("files/late.txt"), "late");
});

await test("editing metadata keeps the content, tags, encryption and other headers", async () => {
  const kept = { "cache-control": "max-age=60", "x-amz-server-side-encryption": "AES256", "x-amz-storage-class": "STANDARD_IA", "x-amz-meta-city": "=?UTF-8?B?S8O2bG4=?=" };
  await s3("PUT", "files/notes", "text", { ...kept, "x-amz-tagging": "a=b" });
  await visit("buckets/files/?object=notes");
  await sees("Köln", panel);
  await press("Edit metadata");
  await press("Add metadata");
  await checkScreen("metadata");
  await submit("Save", { "Key 2": "Author", "Value 2": "Zoë 山", "Content-Type": "text/markdown" });
  await sees("Zoë 山", panel);
  const stored = await head("files/notes");
  assert.deepEqual(stored, { ...stored, ...kept, "content-type": "text/markdown", "x-amz-tagging-count": "1" });
  assert.equal(await content("files/notes"), "text");
  await press("Edit metadata");
  await s3("PUT", "files/notes", "text", { "x-amz-meta-newer": "with the same ETag" });
  await press("Save");
  await sees("The object has changed", dialog);
});

await test("a key shows its revision and TTL, and editing its metadata keeps the TTL", async () => {
  const { results } = await api.admin("POST", "/kv/v1/_batch", { do: [{ put: "files/lease", value: "mine", ttl: "3h" }] });
  await visit("buckets/files/?object=lease");
  for (const text of [results[0].revision, "3 h left"]) await sees(text, panel);
  await press("Edit metadata");
  await submit("Save", { "Content-Language": "de" });
  await sees("Content-Language", panel);
  const left = Number((await head("files/lease?x-minikv-details=true"))["x-minikv-ttl-ms"]);
  assert.ok(left > 2.9 * 3_600_000 && left < 3 * 3_600_000, `${left} ms are left`);
  await s3("DELETE", "files/lease");
});

await test("adding a tag keeps one that was added after the page loaded", async () => {
  await visit("buckets/files/?object=notes");
  await fill({ "Tag key": "mine" }, panel);
  await s3("PUT", "files/notes", "text", { "x-amz-tagging": "theirs=1" });
  await press("Add", panel);
  for (const tag of ["mine", "theirs"]) await sees(tag, panel);
});

await test("a file is uploaded under a default retention, and its retention and legal hold are changed", async () => {
  await api.createVersionedBucket("locked");
  const rule = "<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
  await s3("PUT", "locked?object-lock", `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>${rule}</ObjectLockConfiguration>`);
  const lock = async (name) => (await head("locked/deed.txt"))[`x-amz-object-lock-${name}`];
  await visit("buckets/locked/");
  await upload("deed.txt", "signed");
  await sees("1 file uploaded");
  await visit("buckets/locked/?object=deed.txt");
  await fill({ "Legal hold": true }, panel);
  await panel.locator("input:checked:enabled").waitFor();
  await press("Edit retention");
  await checkScreen("retention");
  await submit("Save", { "Retain until": "2099-01-01T05:30" });
  await press("Edit metadata");
  await submit("Save", { "Content-Language": "de" });
  await sees("Content-Language", panel);
  assert.deepEqual([await lock("legal-hold"), Date.parse(await lock("retain-until-date"))], ["ON", Date.UTC(2099, 0)]);
  assert.equal((await head("locked/deed.txt"))["cache-control"], undefined);
  await checkScreen("object");
  await press("Edit retention");
  await fill({ "Retention mode": ["None"] });
  await press("Save");
  await sees("Access Denied", dialog);
  await submit("Save", { Bypass: true });
  assert.equal(await lock("mode"), undefined);
});

await test("long names keep their endings", async () => {
  const names = ["quarterly-report-".repeat(20), "報告".repeat(80), "a medium name "].map((start) => `${start}0001.parquet`);
  await s3("PUT", "names");
  for (const name of names) await s3("PUT", `names/${name}`, "x");
  await visit("buckets/names/");
  for (const name of names) {
    const isShown = await page.getByRole("link", { name, exact: true }).locator(".ending").evaluate((ending) => {
      const range = document.createRange();
      range.selectNodeContents(ending);
      range.setStart(ending.firstChild, ending.textContent.indexOf("1.parquet"));
      const { left, right, top, height } = range.getBoundingClientRect();
      return [left + 1, right - 1].every((x) => document.elementFromPoint(x, top + height / 2) === ending);
    });
    assert(isShown, name);
  }
  await checkScreen("long-names");
});

await finish();
