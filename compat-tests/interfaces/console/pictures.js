// Takes the pictures of docs/guides/console.md from a real server. run.sh does not run it.
//
//   npm ci --prefix compat-tests/interfaces/console
//   MINIKV=target/release/minikv node compat-tests/interfaces/console/pictures.js

import { writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { api, finish, server } from "./harness/browser.js";
import { dialog, fill, localTime, openTab, page, press, region, sees, test, visit } from "./harness/user.js";

const { admin, s3 } = api;
const WIDTH = 1200;
await page.setViewportSize({ width: WIDTH, height: 900 });
// Playwright's own screenshots are only PNG or JPEG.
const devtools = await page.context().newCDPSession(page);

/** Saves the top `height` pixels of the page, once `show` has prepared it. */
function picture(name, height, show) {
  return test(name, async () => {
    await show();
    await page.mouse.move(0, 0);
    const clip = { x: 0, y: 0, width: WIDTH, height, scale: 1 };
    const { data } = await devtools.send("Page.captureScreenshot", { format: "webp", quality: 85, clip });
    writeFileSync(new URL(`../../../docs/images/console-${name}.webp`, import.meta.url), Buffer.from(data, "base64"));
  });
}

const COVER = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 360 170"><path fill="#e3ede9" d="M0 0h360v170H0z"/>
<circle cx="272" cy="52" r="24" fill="#f0b35a"/><path fill="#7cc9b3" d="M0 130 90 40l76 70 56-30 138 70v20H0z"/>
<path fill="#17604f" d="m0 170 60-50 50 25 82-50 122 75z"/></svg>`;

await api.createVersionedBucket("media");
await s3("PUT", "media/launch/cover.svg", COVER, { "content-type": "image/svg+xml", "x-amz-meta-author": "Design team" });
const sizesKiB = { "brochure.pdf": 2400, "budget.csv": 18, "drafts/notes.txt": 2, "logo.png": 82, "photos/team.jpg": 3100, "schedule.json": 3, "trailer.mp4": 9700 };
for (const [name, size] of Object.entries(sizesKiB)) await s3("PUT", `media/launch/${name}`, Buffer.alloc(size << 10));

await picture("objects", 680, async () => {
  await visit("buckets/media/launch/?object=cover.svg");
  await sees("Design team");
  await sees("trailer.mp4");
  await page.waitForFunction(() => document.querySelector(".panel img")?.naturalWidth > 0);
});

await picture("overview", 590, async () => {
  await visit("overview");
  await sees("used by", region("Summary"));
  await page.getByRole("figure").first().waitFor();
});

await picture("create-user", 900, async () => {
  await visit("users");
  await press("Create user");
  await fill({ "User name": "anna", Bucket: "media", "Access level": ["read-write"] });
});
await press("Cancel", dialog);

await picture("restore", 600, async () => {
  // The form takes whole seconds.
  const before = Math.ceil(Date.now() / 1000) * 1000 + 1000;
  await sleep(before + 20 - Date.now());
  for (const name of ["budget.csv", "schedule.json", "READ-THIS.txt"]) await s3("PUT", `media/launch/${name}`, "damaged");
  await s3("DELETE", "media/launch/brochure.pdf");
  await visit("buckets/media/launch/");
  await press("More");
  await press("Restore to a point in time");
  await fill({ "Point in time": localTime(before) }, page);
  await press("Show");
  await openTab("Preview and restore");
  await sees("3 to restore, 1 to delete");
});

await picture("audit", 590, async () => {
  await visit("audit?bucket=media");
  await page.getByRole("row", { name: "DeleteObject" }).waitFor();
});

await picture("tenants", 395, async () => {
  for (const name of ["acme", "globex", "initech"]) await admin("POST", "/admin/v1/tenants", { name });
  server.cli("quota", "set", "acme", "--bytes", "100GiB", "--requests-per-second", "500");
  server.cli("quota", "set", "globex", "--bytes", "1TiB");
  server.cli("tenant", "suspend", "initech", "--read-only");
  await visit("tenants");
  await sees("100 GiB");
});

await finish();
