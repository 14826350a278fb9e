// Copying, moving, renaming and downloading a selection.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { api, finish } from "./browser.js";
import { checkScreen, dialog, downloaded, eventually, fill, lists, page, press, sees, select, submit, test, visit } from "./user.js";

const { s3, content } = api;
const contents = (...targets) => Promise.all(targets.map((target) => content(target)));
await s3("PUT", "source");
await s3("PUT", "target");

/** Creates objects whose content is their name, and opens their folder. */
async function folderWith(folder, ...names) {
  for (const name of names) await s3("PUT", `source/${folder}/${name}`, name);
  await visit(`buckets/source/${folder}/`);
}

async function move(names, Destination) {
  await select(...names);
  await press("Move");
  await fill({ Destination });
  await press("Move", dialog);
}

function unzip(path) {
  const script = "import json, sys, zipfile; z = zipfile.ZipFile(sys.argv[1]); print(json.dumps({n: z.read(n).decode() for n in z.namelist()}))";
  return JSON.parse(execFileSync("python3", ["-c", script, path]));
}

await test("objects and folders are copied to a picked folder, with their encryption, metadata and tags", async () => {
  await s3("PUT", "target/inbox/", "");
  await s3("PUT", "source/copy/a +ü%.txt", "secret", { "x-amz-server-side-encryption": "AES256", "x-amz-meta-by": "ann", "x-amz-tagging": "a=b" });
  await folderWith("copy", "dir/b", "other");
  await select("dir/", "a +ü%.txt");
  await press("Copy");
  for (const name of ["Parent folder", "All buckets", "target"]) await press(name);
  await checkScreen("picker");
  await press("inbox");
  await submit("Copy");
  assert.deepEqual(await contents("target/inbox/a +ü%.txt", "target/inbox/dir/b", "target/inbox/other", "source/copy/dir/b"), ["secret", "dir/b", undefined, "dir/b"]);
  const { headers } = await s3("HEAD", "target/inbox/a +ü%.txt");
  assert.deepEqual(["server-side-encryption", "meta-by", "tagging-count"].map((name) => headers.get(`x-amz-${name}`)), ["AES256", "ann", "1"]);
});

await test("a folder and an object are renamed", async () => {
  await folderWith("rename", "old/", "old/x/y", "older");
  await select("old/");
  await press("Rename");
  await submit("Rename", { "New name": "old2" });
  await lists("old2/", "older");
  await press(page.getByRole("link", { name: "older" }));
  await press("Actions");
  await press("Rename");
  await submit("Rename", { "New name": "older.txt" });
  await lists("old2/", "older.txt");
  assert.deepEqual(await contents("source/rename/old2/x/y", "source/rename/older.txt"), ["old/x/y", "older"]);
});

await test("a move overwrites only after confirmation, and a skipped source is kept", async () => {
  await s3("PUT", "target/a", "precious");
  await folderWith("conflict", "a", "b");
  await move(["a", "b"], "target");
  await sees("1 object already exists");
  await checkScreen("conflict");
  await submit("Skip");
  await lists("a");
  assert.deepEqual(await contents("target/a", "target/b"), ["precious", "b"]);
  await move(["a"], "target/");
  await submit("Replace");
  assert.deepEqual(await contents("target/a", "source/conflict/a"), ["a", undefined]);
});

await test("a folder cannot be moved into or onto itself, and a failed copy keeps its source", async () => {
  await folderWith("self", "dir/a");
  await move(["dir/"], "source/self/dir/inner");
  await sees("cannot be moved into itself");
  for (const [Destination, message] of [["source/self", "same as the source"], ["source/self/../", "cannot contain"], ["missing/", /self\/dir\/a: .*does not exist/]]) {
    await fill({ Destination });
    await press("Move", dialog);
    await sees(message, dialog);
  }
  assert.equal(await content("source/self/dir/a"), "dir/a");
});

await test("a move never overwrites one of its own sources", async () => {
  await folderWith("n", "n/x", "n/n/x");
  await move(["n/"], "source/");
  await sees("n/n/n/x: Its destination is part of the selection");
  assert.deepEqual(await contents("source/n/x", "source/n/n/n/x"), ["n/x", "n/n/x"]);
});

await test("a source that changes during its move is kept, and an object over 5 GiB is rejected by name", async () => {
  await folderWith("race", "busy", "huge");
  await page.route(/source\/race\/busy\?/, async (route) => {
    if (route.request().method() === "DELETE") await s3("PUT", "source/race/busy", "rewritten");
    await route.continue();
  });
  await page.route(/source\/race\/huge\?/, (route) => route.fulfill({ headers: { "content-length": String(6 * 2 ** 30) } }));
  await move(["busy", "huge"], "target/");
  await sees("race/busy: The object changed after it was copied");
  await sees("race/huge: The console cannot copy objects larger than 5 GiB");
  await page.unrouteAll();
  assert.deepEqual(await contents("source/race/busy", "target/busy", "source/race/huge"), ["rewritten", "busy", "huge"]);
});

await test("a stopped move leaves each object in exactly one place", async () => {
  const names = Array.from({ length: 10 }, (_, index) => `stop/${index}`);
  await folderWith("slow", ...names);
  const held = [];
  await page.route(/target\/stop\//, (route) => held.push(route));
  await move(["stop/"], "target/");
  await eventually(() => assert.equal(held.length, 6));
  await press("Stop");
  for (const route of held) await route.continue();
  await sees("The remaining objects are unchanged");
  await sees("Moved 6 objects");
  await page.unrouteAll();
  for (const name of names) assert.deepEqual((await contents(`source/slow/${name}`, `target/${name}`)).filter(Boolean), [name]);
});

await test("a selection and a whole folder are downloaded as ZIP files", async () => {
  await folderWith("zip", "a ü&.txt", "dir/b", "c");
  await select("dir/", "a ü&.txt");
  assert.deepEqual(unzip(await downloaded(() => press("Download ZIP"))), { "a ü&.txt": "a ü&.txt", "dir/b": "dir/b" });
  await press("More");
  assert.deepEqual(Object.keys(unzip(await downloaded(() => press("Download folder as ZIP")))).sort(), ["a ü&.txt", "c", "dir/b"]);
});

await test("a ZIP download that cannot start reports its error in the page", async () => {
  await s3("PUT", "gone");
  await visit("buckets/gone/");
  await sees("No objects yet");
  await s3("DELETE", "gone");
  await press("More");
  await press("Download folder as ZIP");
  await sees(/bucket/i, page.locator(".notice.bad"));
});

await finish();
