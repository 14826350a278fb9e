// Getting files in and out: drag and drop, failed uploads, encodings and ZIP names.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, readdirSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { address, api, finish, open, signIn } from "./harness/browser.js";
import { scratch } from "./harness/server.js";
import { button, checkScreen, downloaded, eventually, lists, page, press, region, sees, test, visit } from "./harness/user.js";

const { s3, content } = api;
const uploads = region("Uploads");
const choose = (files) => page.locator("input[type=file]").first().setInputFiles(files);
const textFile = (name, data, mimeType = "text/plain") => ({ name, mimeType, buffer: Buffer.from(data) });
const preview = () => page.locator("pre.preview").textContent();
await s3("PUT", "files");

/** Drops files from the disk at the bottom of the window. */
async function drop(...files) {
  const devtools = await page.context().newCDPSession(page);
  const { width, height } = page.viewportSize();
  const drag = (type) => devtools.send("Input.dispatchDragEvent", { type, x: width / 2, y: height - 10, data: { items: [], files, dragOperationsMask: 1 } });
  for (const type of ["dragEnter", "dragOver"]) await drag(type);
  await sees("Drop to upload");
  await drag("drop");
}

await test("an object with a Content-Encoding is previewed as text, and downloaded whole under a fitting name", async () => {
  const text = "Grüße\n".repeat(20_000);
  const [short, long] = [gzipSync("short"), gzipSync(text)];
  for (const [name, stored, shown, saved] of [
    ["short.txt", short, "short", "short.txt.gz"],
    ["long.txt", long, text.slice(0, 8192 * 6), "long.txt.gz"],
    ["log.gz", short, "short", "log.gz"],
    ["mislabeled.txt", "this is not compressed", "this is not compressed", "mislabeled.txt.gz"],
  ]) {
    await s3("PUT", `files/encoded/${name}`, stored, { "content-type": "text/plain", "content-encoding": "gzip" });
    await visit(`buckets/files/encoded/?object=${name}`);
    assert((await preview()) === shown, name);
    assert.equal(await page.getByText("Showing the first").count(), Number(name === "long.txt"), name);
    const [file] = await Promise.all([page.waitForEvent("download"), press("Download")]);
    assert.deepEqual([file.suggestedFilename(), readFileSync(await file.path())], [saved, Buffer.from(stored)]);
  }
});

await test("a download that the server fails is reported in the page", async () => {
  await s3("PUT", "files/broken.bin", "x");
  await visit("buckets/files/?object=broken.bin");
  await page.route(/response-content-disposition/, (route) => (route.request().isNavigationRequest() ? route.fulfill({ status: 500, body: "failed" }) : route.continue()));
  await press("Download");
  await sees("The download failed");
  await page.unrouteAll();
});

await test("a download during an upload does not ask to leave the page", async () => {
  await s3("PUT", "files/ready.txt", "ready");
  await visit("buckets/files/?object=ready.txt");
  const [held, questions] = [[], []];
  await page.route(/slow\.txt\?/, (route) => held.push(route));
  await choose([textFile("slow.txt", "slow")]);
  await eventually(() => assert.equal(held.length, 1));
  page.once("dialog", (question) => questions.push(question.type()) && question.accept());
  assert.equal(readFileSync(await downloaded(() => press("Download")), "utf8"), "ready");
  assert.deepEqual(questions, []);
  await held[0].continue();
  await sees("1 file uploaded");
  await page.unrouteAll();
});

await test("a file that is dropped below the last row is uploaded", async () => {
  await s3("PUT", "files/drop/first", "1");
  writeFileSync(`${scratch}/dropped.txt`, "dropped");
  await visit("buckets/files/drop/");
  await lists("first");
  await drop(`${scratch}/dropped.txt`);
  await lists("dropped.txt", "first");
});

await test("dropped folders are kept even if they are empty, and can be dropped again", async () => {
  mkdirSync(`${scratch}/project/empty/inner`, { recursive: true });
  mkdirSync(`${scratch}/project/void`);
  for (let round = 0; round < 2; round += 1) {
    await visit("buckets/files/tree/");
    await button("Upload").waitFor();
    await drop(`${scratch}/project`);
    await sees("2 files uploaded");
  }
  assert.deepEqual((await content("files?list-type=2&prefix=tree/")).match(/(?<=<Key>)[^<]+/g), ["tree/project/empty/inner/", "tree/project/void/"]);
});

await test("a created folder stays although it is empty", async () => {
  await visit("buckets/files/made/");
  await press("More");
  await press("Create folder");
  await page.getByLabel("Folder name").fill("new/");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "new", exact: true }).waitFor();
  await visit("buckets/files/made/");
  await lists("new/");
});

await test("Create folder opens the folder for a user who may only upload, even if it exists or cannot be stored", async () => {
  const Statement = { Effect: "Allow", Action: "s3:PutObject", Resource: ["arn:aws:s3:::files/made/*", "arn:aws:s3:::files/*object"] };
  await api.admin("PUT", "/admin/v1/policies/uploader", { Statement });
  await api.admin("POST", "/admin/v1/users", { name: "uma", policies: ["uploader"] });
  const guest = await open();
  await signIn(guest, await api.admin("POST", "/admin/v1/access-keys", { user: "uma" }));
  for (const name of ["elsewhere", "made/new"]) {
    await guest.goto(`${address}/#/buckets/files/`);
    for (const label of ["More", "Create folder"]) await button(label, guest).click();
    await guest.getByLabel("Folder name").fill(name);
    await guest.keyboard.press("Enter");
    await guest.waitForURL(`**/files/${name}/`);
  }
  await guest.close();
});

await test("a file that changed or vanished after it was chosen is not reported as a failed connection", async () => {
  await visit("buckets/files/changed/");
  for (const [name, size, change] of [
    ["edited.bin", 10, (path) => writeFileSync(path, "edited since")],
    ["removed.txt", 10, rmSync],
    ["large.bin", 17 << 20, (path) => writeFileSync(path, "edited since")],
  ]) {
    const path = `${scratch}/${name}`;
    writeFileSync(path, Buffer.alloc(size));
    // Chromium overlooks a change within the same second.
    utimesSync(path, 1e9, 1e9);
    await s3("PUT", `files/changed/${name}`, "old");
    await choose(path);
    await sees("Already exists", uploads);
    change(path);
    await press("Replace");
    await sees("The file has changed", uploads);
    assert.equal(await content(`files/changed/${name}`), "old");
    await press("Close", uploads);
    await uploads.waitFor({ state: "detached" });
  }
});

await test("all failed uploads are retried with one click, which replaces nothing", async () => {
  const deny = { Effect: "Deny", Principal: "*", Action: "s3:PutObject", Resource: "arn:aws:s3:::files/retry/f*" };
  for (const name of ["kept1", "kept2"]) await s3("PUT", `files/retry/${name}`, "old");
  await s3("PUT", "files?policy", JSON.stringify({ Statement: deny }));
  await visit("buckets/files/retry/");
  await choose([...Array.from({ length: 20 }, (_, index) => `f${index}`), "kept1", "kept2"].map((name) => textFile(name, "new")));
  await button("Retry all 20").waitFor();
  await checkScreen("failed-uploads");
  await s3("DELETE", "files?policy");
  await press("Retry all 20");
  await eventually(async () => assert.match(await content("files?list-type=2&prefix=retry/f"), /<KeyCount>20</));
  assert.equal(await content("files/retry/kept1"), "old");
});

await test("uploaded text in UTF-8 gets a charset, and other files keep their type", async () => {
  const utf8 = "; charset=utf-8";
  const files = [
    [textFile("greeting.txt", "Grüße"), utf8],
    [textFile("ascii.txt", "Hello"), ""],
    [textFile("latin.txt", Buffer.from("Grüße", "latin1")), ""],
    [textFile("wide.txt", Buffer.from("\ufeffGrüße", "utf16le")), ""],
    [textFile("picture.png", "Grüße", "image/png"), ""],
  ];
  await visit("buckets/files/text/");
  await choose(files.map(([file]) => file));
  await sees("5 files uploaded");
  // It is sent in parts, and the sample ends within a character.
  writeFileSync(`${scratch}/large.txt`, "€".repeat(6 << 20));
  await choose(`${scratch}/large.txt`);
  await sees("1 file uploaded");
  files.push([textFile("large.txt", ""), utf8]);
  for (const [{ name, mimeType }, charset] of files) assert.equal((await s3("HEAD", `files/text/${name}`)).headers.get("content-type"), mimeType + charset, name);
  const visitor = await open();
  await visitor.goto((await api.admin("POST", "/console/v1/links/files/text/greeting.txt?seconds=60")).url);
  assert.equal(await visitor.locator("body").innerText(), "Grüße");
  await visitor.close();
});

await test("a ZIP file unpacks although names have colons or are also folders, and extensions survive", async () => {
  const keys = ["Q: answers.txt", "notes.md", "notes.md/inner", "sub/R: kept.txt"];
  for (const key of keys) await s3("PUT", `files/zip/${key}`, key);
  await visit("buckets/files/zip/");
  await press("More");
  const target = `${scratch}/unpacked`;
  execFileSync("python3", ["-m", "zipfile", "-e", await downloaded(() => press("Download folder as ZIP")), target]);
  const names = readdirSync(target, { recursive: true }).map((name) => name.replace(/~[\da-f]{8}/, "~HASH"));
  assert.deepEqual(names.sort(), ["Q_ answers.txt", "notes.md", "notes.md/inner", "notes~HASH.md", "sub", "sub/R: kept.txt"]);
});

await finish();
