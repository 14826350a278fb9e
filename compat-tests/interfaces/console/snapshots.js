// Bucket snapshots: creating, scheduling, browsing, restoring and deleting them.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { api, finish } from "./harness/browser.js";
import { checkScreen, dialog, downloaded, fill, lists, openTab, page, press, region, sees, submit, test, visit } from "./harness/user.js";

const { s3, content } = api;
const SETTINGS = "buckets/demo/?show=settings&tab=snapshots";
const state = () => Promise.all(["changed", "sub/deleted", "ransom"].map((key) => content(`demo/${key}`)));
const DAMAGED = ["encrypted", undefined, "encrypted"];

await test("versioning and a lifecycle rule are offered, and a snapshot is created", async () => {
  for (const key of ["changed", "gone", "sub/deleted"]) await s3("PUT", `demo/${key}`, "good");
  await visit("buckets/demo/");
  await press("More");
  await press("Snapshots");
  await press("Enable versioning");
  await press("Add lifecycle rule");
  await submit("Apply to whole bucket", { Days: "3" });
  assert.match(await content("demo?lifecycle"), /<NoncurrentDays>3</);
  await s3("DELETE", "demo/gone");
  await press("Create snapshot");
  await submit("Create", { Name: "good" });
  await sees('Created snapshot "good"');
});

await test("a snapshot is browsed and restored, and the restore is undone", async () => {
  for (const key of ["changed", "ransom"]) await s3("PUT", `demo/${key}`, "encrypted");
  await s3("DELETE", "demo/sub/deleted");
  await press(page.getByRole("link", { name: "good" }));
  await lists("sub/", "changed");
  assert.equal(readFileSync(await downloaded(() => press("Download changed")), "utf8"), "good");
  await checkScreen("snapshot-objects");
  await press(page.getByRole("link", { name: "sub/" }));
  await lists("deleted");
  await page.goBack();
  await lists("sub/", "changed");
  await openTab("Preview and restore");
  await sees("2 to restore, 1 to delete");
  await press("Restore to this snapshot");
  await submit("Restore");
  await sees("Nothing to restore");
  assert.deepEqual(await state(), ["good", "good", undefined]);
  await press(page.getByRole("link", { name: "Preview undo" }));
  await press("Restore to this time");
  await submit("Restore");
  await sees("Nothing to restore");
  assert.deepEqual(await state(), DAMAGED);
});

await test("a deleted object is restored although a snapshot protects its delete marker", async () => {
  await visit("buckets/demo/?show=deleted");
  await press("Restore gone");
  await sees("Restored 1 object");
  assert.equal(await content("demo/gone"), "good");
});

await test("deleting a bucket that has a snapshot deletes no version", async () => {
  await visit("buckets/demo/?show=settings");
  await press("Delete bucket");
  await fill({ Type: "demo" });
  await press("Permanently delete", dialog);
  await sees("The bucket has snapshots", dialog);
  await submit("Cancel");
  assert.deepEqual(await state(), DAMAGED);
});

await test("a schedule is set and removed, and a snapshot is deleted", async () => {
  await visit(SETTINGS);
  await press("Edit");
  await submit("Save", { Frequency: ["1d"], "Snapshots to keep": "7" });
  for (const text of ["Every day", "7 snapshots"]) await sees(text, region("Schedule"));
  await checkScreen("snapshots");
  await press("Edit");
  await submit("Save", { Frequency: [""] });
  await sees("Never", region("Schedule"));
  await press("Delete good");
  await submit("Delete");
  await visit("buckets/demo/?show=rewind&snapshot=good");
  await sees("Snapshot not found");
});

await finish();
