// Finding, merging and deleting objects: what the page says first, and what is left afterwards.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { api, finish, server } from "./harness/browser.js";
import { checkScreen, dialog, downloaded, eventually, fill, listedNames, lists, localTime, page, press, sees, select, submit, test, visit } from "./harness/user.js";

const { s3, content } = api;
const panel = page.getByRole("complementary");
const versionKeys = async (bucket, prefix) => (await content(`${bucket}?versions&prefix=${prefix}`)).match(/(?<=<Key>)[^<]+/g) ?? [];
const hold = (key, status) => s3("PUT", `${key}?legal-hold`, `<LegalHold><Status>${status}</Status></LegalHold>`);
const createLockedBucket = (name) => s3("PUT", name, undefined, { "x-amz-bucket-object-lock-enabled": "true" });
await api.createVersionedBucket("work");

await test("the bucket list counts current objects, not versions and delete markers", async () => {
  await api.createVersionedBucket("counted");
  for (const key of ["a", "a", "a", "b", "c"]) await s3("PUT", `counted/${key}`, "x");
  await s3("DELETE", "counted/c");
  await visit("buckets");
  assert.equal(await page.getByRole("row", { name: "counted" }).locator("td.number").first().textContent(), "2");
});

await test("a folder's size names its largest subfolders, including their old versions", async () => {
  await api.fill(2100, (index) => [`work/space/m${index}/x`, "x"]);
  for (const [key, size] of [["a/old", 300], ["a/old", 1], ["z/deep/new", 200], ["loose", 999]]) await s3("PUT", `work/space/${key}`, "x".repeat(size));
  await visit("buckets/work/space/");
  await press("More");
  await press("Calculate size");
  await sees("Includes all subfolders");
  const rows = await dialog.locator("tbody tr").allTextContents();
  assert.deepEqual([rows.length, ...rows.slice(0, 2)], [8, "a/301 B", "z/200 B"]);
  await checkScreen("largest-subfolders");
  await press(dialog.getByRole("link", { name: "z/" }));
  await lists("deep/");
});

await test("subfolders from later pages come first, and a very large folder says how far it has looked", async () => {
  const startsWith = (...names) => eventually(async () => assert.deepEqual((await listedNames()).slice(0, names.length), names));
  await s3("PUT", "large");
  await api.fill(10_300, (index) => [`large/n${String(index).padStart(5, "0")}`, "x"]);
  for (const folder of ["a", "n02000-middle", "z"]) await s3("PUT", `large/${folder}/x`, "x");
  await visit("buckets/large/");
  await startsWith("a/", "n02000-middle/", "n00000");
  await sees("Subfolders are from the first 10,200 items");
  await checkScreen("subfolders");
  await press("Find all");
  await startsWith("a/", "n02000-middle/", "z/", "n00000");
  await select("n02000-middle/");
  await press("Delete");
  await submit("Delete");
  await startsWith("a/", "n00000");
});

await test("a deleted file is opened, downloaded and permanently deleted", async () => {
  for (const [key, text] of [["gone.txt", "draft"], ["gone.txt", "last words"], ["gone.txt.bak", "other"]]) await s3("PUT", `work/bin/${key}`, text);
  for (const key of ["gone.txt", "gone.txt.bak"]) await s3("DELETE", `work/bin/${key}`);
  await visit("buckets/work/bin/?show=deleted");
  await press(page.getByRole("link", { name: "gone.txt", exact: true }));
  await sees("last words", panel);
  await checkScreen("deleted-object");
  assert.equal(readFileSync(await downloaded(() => press("Download")), "utf8"), "last words");
  await press("Actions");
  await press("Permanently delete");
  await submit("Permanently delete");
  await panel.waitFor({ state: "detached" });
  assert.deepEqual(await versionKeys("work", "bin/"), ["bin/gone.txt.bak", "bin/gone.txt.bak"]);
});

await test("permanently deleting a folder's deleted objects keeps current objects whole, and uncovers no locked one", async () => {
  await createLockedBucket("mixed");
  // The versions of "long" span two pages, and the oldest is locked.
  await s3("PUT", "mixed/dir/long", "held");
  await hold("mixed/dir/long", "ON");
  await api.fill(997, (index) => [`mixed/dir/a${index}`, "x"]);
  for (const key of ["long", "long", "long", "live", "live", "z"]) await s3("PUT", `mixed/dir/${key}`, key);
  for (const key of ["long", "z"]) await s3("DELETE", `mixed/dir/${key}`);
  await visit("buckets/mixed/?show=deleted");
  await select("dir/");
  await press("Permanently delete");
  await sees("some objects may be locked", dialog);
  await fill({ "Type delete": "delete" });
  await press("Permanently delete", dialog);
  await sees(/Permanently deleted 4 versions\. Failed to delete 1 version.*dir\/long/, dialog);
  assert.deepEqual([await versionKeys("mixed", "dir/l"), await versionKeys("mixed", "dir/z")], [["dir/live", "dir/live", "dir/long", "dir/long"], []]);
  assert.equal(await content("mixed/dir/long"), undefined);
});

await test("with versioning suspended, a permanent deletion spares an object that is written meanwhile", async () => {
  await api.createVersionedBucket("paused");
  await s3("PUT", "paused/a", "old");
  await s3("PUT", "paused?versioning", "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>");
  await s3("DELETE", "paused/a");
  await visit("buckets/paused/?show=deleted");
  await select("a");
  await press("Permanently delete");
  await page.route(/[?&]delete\b/, (route) => s3("PUT", "paused/a", "new").then(() => route.continue()), { times: 1 });
  await submit("Permanently delete");
  assert.deepEqual([await content("paused/a"), await versionKeys("paused", "")], ["new", ["a"]]);
});

await test("deleting a locked file or version names the lock", async () => {
  await createLockedBucket("deeds");
  for (const text of ["one", "two"]) await s3("PUT", "deeds/deed", text);
  await hold("deeds/deed", "ON");
  await s3("PUT", "deeds/deed?retention", "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate></Retention>");
  await visit("buckets/deeds/");
  await select("deed");
  await press("Delete");
  await sees(/locked by a legal hold and retention until Jan 1, 2099.*stays stored/, dialog);
  await checkScreen("delete-locked");
  await submit("Cancel");
  await press("Rename");
  await sees("stays stored under its old name", dialog);
  await visit("buckets/deeds/?object=deed");
  await press(panel.getByRole("button", { name: "Permanently delete the version" }).first());
  for (const words of ["cannot be deleted until that ends", "becomes the current one"]) await sees(words, dialog);
});

await test("a bucket with a locked object keeps all its objects", async () => {
  await createLockedBucket("evidence");
  await api.fill(1100, (index) => [`evidence/${index}`, "x"]);
  await s3("PUT", "evidence/z", "held");
  await hold("evidence/z", "ON");
  await visit("buckets/evidence/?show=settings");
  await press("Delete bucket");
  await fill({ "Type evidence": "evidence" });
  await press("Permanently delete");
  await sees('"z"', dialog.getByRole("alert"));
  assert.equal(await content("evidence/0"), "x");
  await sees("legal hold", dialog);
  await hold("evidence/z", "OFF");
  await press("Permanently delete");
  await sees('Deleted bucket "evidence"');
});

await test("restoring to the time that a version shows restores that version, in the console and with the command", async () => {
  for (const text of ["v1", "v2", "v3"]) await s3("PUT", "work/times/plan", text);
  await visit("buckets/work/times/?object=plan");
  const shown = await panel.locator(".versions .row span").nth(1).textContent();
  await sees(await panel.locator(".versions .row span").first().textContent(), panel.locator("dl"));
  await visit("buckets/work/times/?show=rewind&tab=changes");
  await fill({ "Point in time": localTime(Date.parse(shown)) }, page);
  await press("Show");
  await press("Restore to this time");
  await submit("Restore");
  await sees("Restore complete");
  assert.equal(await content("work/times/plan"), "v2");
  await s3("PUT", "work/times/plan", "v4");
  server.cli("bucket", "rewind", "work/times/", "--to", shown, "--yes");
  assert.equal(await content("work/times/plan"), "v2");
});

await test("a folder is merged into an existing one only after a question", async () => {
  const question = page.getByRole("dialog", { name: "Merge with the existing folder?" });
  for (const key of ["old/a", "new/b", "other/new/c"]) await s3("PUT", `work/merge/${key}`, key);
  await visit("buckets/work/merge/");
  await select("old/");
  await press("Rename");
  await fill({ "New name": "new" });
  await press("Rename", dialog);
  await sees("work/merge/new/", question);
  await checkScreen("merge");
  await press("Cancel", question);
  assert.equal(await content("work/merge/old/a"), "old/a");
  await press("Rename", dialog);
  await press("Merge");
  await lists("new/", "other/");
  await select("new/");
  await press("Move");
  await fill({ Destination: "work/merge/other/" });
  await press("Move", dialog);
  await sees("work/merge/other/new/", question);
});

await finish();
