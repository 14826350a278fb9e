// Copying, moving, renaming and downloading a selection.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { api, finish } from "./harness/browser.js";
import { checkScreen, dialog, downloaded, eventually, fill, lists, page, press, sees, select, submit, test, visit } from "./harness/user.js";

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

await test("a source whose content or metadata changes during its move is kept", async () => {
  await folderWith("race", "busy", "same");
  // Modification times have a resolution of one second.
  await sleep(1000);
  for (const [name, body] of [["busy", "rewritten"], ["same", "same"]]) {
    await page.route(new RegExp(`source/race/${name}\\?`), async (route) => {
      if (route.request().method() === "DELETE") await s3("PUT", `source/race/${name}`, body, { "x-amz-meta-new": "1" });
      await route.continue();
    });
  }
  await move(["busy", "same"], "target/");
  for (const name of ["busy", "same"]) await sees(`race/${name}: The object changed after it was copied`);
  await page.unrouteAll();
  assert.deepEqual(await contents("source/race/busy", "target/busy", "source/race/same"), ["rewritten", "busy", "same"]);
});

await test("a folder's address without its final slash does not cover its siblings", async () => {
  for (const key of ["logs/a", "logs-old/b"]) await s3("PUT", `source/${key}`, key);
  await visit("buckets/source/logs");
  await lists("a");
});

await test("a request for a bucket cannot address an object", async () => {
  await assert.rejects(api.admin("POST", "/console/v1/sign", { method: "PUT", bucket: "source/logs/a" }), /cannot contain a slash/);
});

await test("a whole folder moves to the top of a bucket, and gets that bucket's default encryption", async () => {
  await s3("PUT", "vault");
  const rule = "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>";
  await s3("PUT", "vault?encryption", `<ServerSideEncryptionConfiguration>${rule}</ServerSideEncryptionConfiguration>`);
  for (const name of ["", "a"]) await s3("PUT", `source/top/${name}`, name, { "x-amz-server-side-encryption": "AES256" });
  const failures = await page.evaluate(async () => {
    const plan = { bucket: "source", items: [{ key: "top/", folder: true }], from: "top/", toBucket: "vault", to: "", move: true };
    const outcome = { done: 0, conflicts: [], conflictCount: 0, failures: [] };
    await (await import("/console/objects/copy.js")).runPlan(plan, outcome, new AbortController().signal);
    return outcome.failures;
  });
  assert.deepEqual([failures, await content("source/top/")], [[], undefined]);
  assert.equal((await s3("HEAD", "vault/a")).headers.get("x-amz-server-side-encryption"), "aws:kms");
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

await test("an unreadable object is reported in the page, alone or in a ZIP download", async () => {
  const fails = async (action, words) => {
    await press(action);
    await press("Close", page.locator(".notice.bad", { hasText: words }));
    await lists("a", "b", "empty");
  };
  await s3("PUT", "source?policy", JSON.stringify({ Statement: { Effect: "Deny", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::source/denied/b" } }));
  await s3("PUT", "source/denied/empty", "");
  await folderWith("denied", "a", "b");
  await select("empty");
  await downloaded(() => press("Download"));
  await select("empty", "b");
  await fails("Download", /denied/i);
  await select("a", "empty");
  await fails("Download ZIP", '"denied/b" cannot be read');
  // The object becomes unreadable after the check, and then the connection breaks.
  await page.route(/archives.*check=true/, (route) => route.fulfill({ status: 204 }));
  await fails("Download ZIP", '"denied/b" cannot be read');
  await page.route("**/archives/source", (route) => route.abort());
  await fails("Download ZIP", "The download failed");
  await page.unrouteAll();
  await s3("DELETE", "source?policy");
});

await test("with lowered limits, a large object is moved in parts, and more conflicts than are listed are replaced", async () => {
  await page.route("**/objects/copy.js", async (route) => {
    const source = await (await fetch(route.request().url())).text();
    const body = source.replace(/(COPY_LIMIT|PART_SIZE) = .*/g, "$1 = 5 << 20;").replace(/(KEPT_CONFLICTS) = .*/, "$1 = 1;");
    await route.fulfill({ body, contentType: "text/javascript" });
  });
  await page.reload();
  const body = randomBytes(6 << 20).toString("hex");
  const kept = { "content-type": "text/csv", "cache-control": "max-age=1", "x-amz-meta-by": "ann", "x-amz-server-side-encryption": "AES256" };
  await s3("PUT", "source/parts/huge", body, { ...kept, "x-amz-tagging": "a=b%20c%2B" });
  for (const name of ["huge", "tiny"]) await s3("PUT", `target/${name}`, "old");
  await folderWith("parts", "tiny");
  await move(["huge", "tiny"], "target/");
  await sees("2 objects already exist");
  await submit("Replace");
  const copy = await s3("GET", "target/huge");
  assert((await copy.text()) === body);
  assert.match(copy.headers.get("etag"), /-3"$/);
  for (const [name, value] of Object.entries(kept)) assert.equal(copy.headers.get(name), value);
  assert.match(await content("target/huge?tagging"), /<Value>b c\+</);
  assert.deepEqual(await contents("source/parts/huge", "target/tiny"), [undefined, "tiny"]);
});

await finish();
