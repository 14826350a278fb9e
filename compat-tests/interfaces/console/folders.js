// A folder's size and incomplete uploads, and the large preview.

import assert from "node:assert/strict";
import { api, finish, open, signIn } from "./harness/browser.js";
import { button, checkScreen, dialog, isPhone, keepsFocus, page, press, sees, submit, test, visit } from "./harness/user.js";

const { admin, content, s3 } = api;

async function beginUpload(key, ...sizes) {
  const id = /<UploadId>([^<]+)/.exec(await (await s3("POST", `files/${key}?uploads`)).text())[1];
  for (const [index, size] of sizes.entries()) await s3("PUT", `files/${key}?uploadId=${id}&partNumber=${index + 1}`, "x".repeat(size));
}

const uploadKeys = async () => [...(await content("files?uploads")).matchAll(/<Key>([^<]+)/g)].map(([, key]) => key);

async function measure(folder) {
  await visit(`buckets/files/${folder}`);
  await press("More");
  await press("Calculate size");
}

await api.createVersionedBucket("files");
for (const [key, size] of [["a/one", 100], ["a/one", 10], ["a/deep/two", 20], ["a/gone", 200], ["a-other/one", 999]]) await s3("PUT", `files/${key}`, "x".repeat(size));
await s3("DELETE", "files/a/gone");
await beginUpload("a/50% + more", 1, 2);
await beginUpload("a/deep/big", 4);
await beginUpload("a-other/big", 999);
await api.fill(1500, (index) => [`files/many/${String(index).padStart(4, "0")}.txt`, "x"]);

await test("a folder's size is split into current objects, old versions and incomplete uploads", async () => {
  await measure("a/");
  for (const text of ["30 B in 2 objects", "300 B in 2 versions, and 1 delete marker", "7 B in 2 uploads", /^337 B$/]) await sees(text, dialog);
  await checkScreen("folder-size");
});

await test("only the folder's uploads that were counted are aborted", async () => {
  await press("Abort uploads");
  await sees("Abort 2 incomplete uploads?");
  await beginUpload("a/later", 8);
  await press("Abort");
  await sees("8 B in 1 upload");
  assert.deepEqual(await uploadKeys(), ["a-other/big", "a/later"]);
  await submit("Close");
});

await test("uploads of the last day are kept unless the user includes them", async () => {
  const age = async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, body: (await response.text()).replace(/<Initiated>\d{4}/, "<Initiated>2001") });
  };
  await page.route(/[?&]uploads\b/, age);
  await measure("");
  await press("Abort uploads");
  await sees("Keep the 1 upload of the last 24 hours");
  await press("Abort");
  await sees("Aborted 1 upload.");
  await sees("8 B in 1 upload");
  await page.unrouteAll();
  assert.deepEqual(await uploadKeys(), ["a/later"]);
  await submit("Close");
});

await test("a long count shows its progress and can be stopped", async () => {
  // The second page never arrives.
  await page.route(/key-marker/, () => {});
  await measure("many/");
  await sees("in 1,000 objects");
  await press("Stop");
  await sees("Stopped before everything was counted");
  await sees("At least 1000 B");
  await page.unrouteAll();
  await press("Count again");
  await sees("in 1,500 objects");
  await submit("Close");
});

await test("a user who may list only current objects gets their size, and is told what is missing", async () => {
  await admin("PUT", "/admin/v1/policies/lister", { Statement: { Effect: "Allow", Action: "s3:ListBucket", Resource: "arn:aws:s3:::files" } });
  await admin("POST", "/admin/v1/users", { name: "lee", policies: ["lister"] });
  const guest = await open();
  await signIn(guest, await admin("POST", "/admin/v1/access-keys", { user: "lee" }));
  await guest.goto(`${guest.url()}/files/a/`);
  for (const name of ["More", "Calculate size"]) await button(name, guest).click();
  for (const text of ["Includes all subfolders", "At least 30 B", "You do not have permission"]) await sees(text, guest);
  await guest.close();
});

const shows = (name) => dialog.getByRole("heading", { name, exact: true }).waitFor();

await test("the large preview fills the window, and steps through the objects with buttons and keys", async () => {
  await s3("PUT", "files/album/1.svg", '<svg xmlns="http://www.w3.org/2000/svg" width="3000" height="2000"><circle cx="1500" cy="1000" r="900" fill="teal"/></svg>', { "content-type": "image/svg+xml" });
  for (const key of ["2.txt", "3.bin", "sub/4.txt"]) await s3("PUT", `files/album/${key}`, "word ".repeat(5000));
  await visit("buckets/files/album/?object=1.svg");
  await press("Large preview");
  await sees("1 of 3");
  await page.waitForFunction(() => document.querySelector("dialog img")?.naturalWidth);
  const [image, window] = [await dialog.locator("img").boundingBox(), page.viewportSize()];
  assert(image.width > (isPhone ? 0.8 : 0.9) * window.width && image.y + image.height < window.height, JSON.stringify(image));
  await checkScreen("large-preview");
  await page.keyboard.press("ArrowLeft");
  await page.keyboard.press("ArrowRight");
  await shows("2.txt");
  await sees("word word", dialog);
  await checkScreen("large-text");
  await press("Next");
  await sees("This object has no preview");
  await dialog.getByRole("button", { name: "Next", disabled: true }).and(page.locator(":focus")).waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("complementary", { name: "album/3.bin" }).waitFor();
  await keepsFocus();
});

await test("the large preview continues beyond the loaded pages", async () => {
  await visit("buckets/files/many/?object=1199.txt");
  await press("Large preview");
  await sees("1,200 of 1,500");
  await press("Next");
  await shows("1200.txt");
});

await finish();
