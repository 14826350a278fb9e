// Getting data back: deleted folders, old versions, and restoring to a point in time.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { api, finish } from "./harness/browser.js";
import { checkScreen, downloaded, eventually, fill, lists, localTime, openTab, page, press, region, sees, select, submit, test, visit } from "./harness/user.js";

const { s3, content } = api;
await api.createVersionedBucket("work");

/** Returns a whole second that is after all earlier writes and before all later ones. */
async function checkpoint() {
  const at = Math.ceil((Date.now() + 20) / 1000) * 1000;
  await sleep(at + 20 - Date.now());
  return at;
}

await test("a deleted folder is listed, browsed and restored, across pages and repeated delete markers", async () => {
  await api.fill(520, (index) => [`work/trash/deep/${index}`, `file ${index}`]);
  for (const key of ["trash/a", "trash/ab", "kept/a", "z"]) await s3("PUT", `work/${key}`, key);
  await visit("buckets/work/");
  await select("trash/", "z");
  await press("Delete");
  await submit("Delete");
  for (const key of ["trash/deep/1", "never-existed"]) await s3("DELETE", `work/${key}`);
  await fill({ "Show deleted": true }, page);
  await lists("trash/", "z");
  await checkScreen("deleted");
  await press(page.getByRole("link", { name: "trash/" }));
  await press("Restore a");
  await lists("ab", "deep/");
  await press("Restore deep/");
  await submit("Restore");
  await sees("Restored 520 objects");
  await lists("ab");
  assert.equal(await content("work/trash/deep/1"), "file 1");
  assert.match(await content("work?list-type=2&prefix=trash/"), /<KeyCount>521</);
});

await test("restoring a version updates the preview, size and ETag", async () => {
  const { headers } = await s3("PUT", "work/kept/plan.txt", "first");
  await s3("PUT", "work/kept/plan.txt", "the second draft");
  await visit("buckets/work/kept/?object=plan.txt");
  await sees("the second draft");
  await press("Restore");
  await sees("first", page.locator("pre.preview"));
  for (const fact of [/^5 B$/, JSON.parse(headers.get("etag"))]) await sees(fact, page.locator(".panel > dl"));
  await eventually(async () => assert.equal(await page.locator(".versions li").count(), 3));
});

await test("with versioning suspended, a version is restored only after a warning", async () => {
  await api.createVersionedBucket("paused");
  await s3("PUT", "paused/a", "old");
  await s3("PUT", "paused?versioning", "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>");
  await s3("PUT", "paused/a", "only copy");
  await visit("buckets/paused/?object=a");
  await press("Restore");
  await sees("restoring permanently replaces");
  assert.equal(await content("paused/a"), "only copy");
  await submit("Restore");
  assert.equal(await content("paused/a"), "old");
});

const state = () => Promise.all(["docs/changed", "docs/sub/deleted", "docs/ransom", "outside"].map((key) => content(`work/${key}`)));
const DAMAGED = ["encrypted", undefined, "encrypted", "encrypted"];

await test("a folder is browsed as it was, and the preview of a restore changes nothing", async () => {
  for (const key of ["docs/changed", "docs/same", "docs/sub/deleted", "outside"]) await s3("PUT", `work/${key}`, "good");
  const at = await checkpoint();
  for (const key of ["docs/changed", "docs/ransom", "outside"]) await s3("PUT", `work/${key}`, "encrypted");
  await s3("DELETE", "work/docs/sub/deleted");
  await visit("buckets/work/docs/");
  await press("More");
  await press("Restore to a point in time");
  await fill({ "Point in time": localTime(at) }, page);
  await press("Show");
  await lists("sub/", "changed", "same");
  assert.equal(readFileSync(await downloaded(() => press("Download changed")), "utf8"), "good");
  await checkScreen("snapshot");
  await press(page.getByRole("link", { name: "sub/" }));
  await lists("deleted");
  await page.goBack();
  await lists("sub/", "changed", "same");
  await openTab("Preview and restore");
  await sees("2 to restore, 1 to delete, 1 unchanged");
  await page.getByRole("row", { name: "ransom Delete" }).waitFor();
  await checkScreen("rewind-preview");
  assert.deepEqual(await state(), DAMAGED);
});

await test("a folder is restored to a point in time, and the restore is undone", async () => {
  await press("Restore to this time");
  await submit("Restore");
  await sees("Restore complete");
  await sees("Nothing to restore");
  assert.deepEqual(await state(), ["good", "good", undefined, "encrypted"]);
  await checkScreen("rewind-done");
  await press(page.getByRole("link", { name: "Preview undo" }));
  await press("Restore to this time");
  await submit("Restore");
  await sees("Nothing to restore");
  assert.deepEqual(await state(), DAMAGED);
});

await test("a restore that loses its responses is restarted, resumes after a reload, and can still be undone completely", async () => {
  const at = await checkpoint();
  await api.fill(2100, (index) => [`work/flood/${index}`, "x"]);
  await visit(`buckets/work/flood/?show=rewind&tab=changes&at=${new Date(at).toISOString()}`);
  await sees(/^0 to restore, 2,100 to delete/);
  await page.route(/\/rewind\?(?!.*dry_run)/, async (route) => {
    const { pathname, search } = new URL(route.request().url());
    await api.admin("POST", pathname + search);
    await route.abort();
  });
  for (let attempt = 0; attempt < 2; attempt += 1) {
    await press("Restore to this time");
    await submit("Restore");
    await sees("Cannot connect", region("Last restore"));
  }
  await page.unrouteAll();
  await page.reload();
  await press("Resume");
  await sees("Restore complete");
  assert.match(await content("work?list-type=2&prefix=flood/"), /<KeyCount>0</);
  await press(page.getByRole("link", { name: "Preview undo" }));
  await sees(/^2,100 to restore/);
});

await test("a bucket without versioning explains why it cannot be restored", async () => {
  await visit("buckets/demo/?show=rewind");
  await sees("Versioning is not enabled");
});

await finish();
