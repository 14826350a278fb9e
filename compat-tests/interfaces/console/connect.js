// Runs the snippets of the Connect page and of `minikv client-config` with the real clients, as a user who has only a grant.
//
// CLIENTS selects some of them. Each must be in PATH.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, writeFileSync } from "node:fs";
import { api, finish, root, server, signIn } from "./harness/browser.js";
import { scratch } from "./harness/server.js";
import { page, sees, test, visit } from "./harness/user.js";

const { admin, content, s3 } = api;

/** Each uses the file `snippet`, lists the buckets, and copies the file $NAME to the bucket and back to `copy`. */
const SCRIPTS = {
  aws: ". ./snippet; export AWS_PROFILE=minikv; aws s3 ls; aws s3 cp $NAME s3://reports/; aws s3 cp s3://reports/$NAME copy",
  boto3: `printf 's3.upload_file("%s", "reports", "%s")\\ns3.download_file("reports", "%s", "copy")' $NAME $NAME $NAME | cat snippet - | python`,
  rclone: "export RCLONE_CONFIG=snippet; rclone lsd minikv:; rclone copy --retries 1 $NAME minikv:reports; rclone copyto minikv:reports/$NAME copy",
  mc: ". ./snippet; mc ls minikv; mc cp $NAME minikv/reports/; mc cp minikv/reports/$NAME copy",
  s3cmd: "cp snippet .s3cfg; s3cmd ls; s3cmd put $NAME s3://reports/; s3cmd get s3://reports/$NAME copy",
  s5cmd: ". ./snippet; s5cmd ls; s5cmd cp $NAME s3://reports/; s5cmd cp s3://reports/$NAME copy",
  restic: ". ./snippet; export RESTIC_PASSWORD=secret; echo $RESTIC_REPOSITORY; restic cat config || restic init; restic backup $NAME; restic dump latest $NAME >copy",
};

function run(script, snippet, name = "file") {
  const home = mkdtempSync(`${scratch}/client.`);
  writeFileSync(`${home}/snippet`, `${snippet}\n`);
  writeFileSync(`${home}/${name}`, name);
  return execFileSync("bash", ["-ec", script], { cwd: home, encoding: "utf8", stdio: "pipe", env: { PATH: process.env.PATH, HOME: home, NAME: name, AWS_EC2_METADATA_DISABLED: "true" } });
}

async function shown(client, key) {
  await visit(`connect/${client}`);
  await page.locator(`.clients [aria-current][href$="/${client}"]`).waitFor();
  await sees("SECRET-KEY", page.locator("pre"));
  return (await page.locator("pre").innerText()).replaceAll("SECRET-KEY", key.secret_key);
}

const keyFlags = (key) => ["--access-key", key.access_key, "--secret-key", key.secret_key];
const printed = (client, key) => server.cli("client-config", client, ...keyFlags(key));

async function createUser(name, ...policies) {
  await admin("POST", "/admin/v1/users", { name, policies });
  return admin("POST", "/admin/v1/access-keys", { user: name });
}

for (const bucket of ["archive", "reports"]) await s3("PUT", bucket);
const [ann, bob] = [await createUser("ann"), await createUser("bob", "readwrite")];
await admin("PUT", "/admin/v1/buckets/archive/access?user=ann&level=read-only");
await admin("PUT", "/admin/v1/buckets/reports/access?user=ann&level=read-write");

await test("rclone creates buckets for those who may", async () => {
  for (const [bucket, snippet] of Object.entries({ "of-page": await shown("rclone", root), "of-root": printed("rclone", root), "of-bob": printed("rclone", bob) })) {
    run(`rclone --config snippet mkdir minikv:${bucket}`, snippet);
    assert(await content(bucket), bucket);
  }
});

await test("rclone uploads for a user whose policy allows everything on objects only", async () => {
  await admin("PUT", "/admin/v1/policies/objects", { Statement: { Effect: "Allow", Action: "s3:*", Resource: "arn:aws:s3:::reports/*" } });
  run("rclone --config snippet copy --retries 1 --no-check-dest $NAME minikv:reports", printed("rclone", await createUser("cleo", "objects")));
});

await test("restic's repository stays in its bucket for a user who may be able to write there", async () => {
  const key = await createUser("dora", "writeonly");
  await admin("PUT", "/admin/v1/buckets/reports/access?user=dora&level=read-write");
  assert.match(printed("restic", key), /:\d+\/restic\n/);
});

await test("rclone uploads with a configuration that was printed without the HTTP port", async () => {
  const flags = ["--endpoint", server.ready.s3, "--http-endpoint", server.ready.s3, ...keyFlags(ann)];
  run(SCRIPTS.rclone, execFileSync(process.env.MINIKV, ["client-config", "rclone", ...flags], { cwd: scratch, env: {} }));
});

await page.context().clearCookies();
await page.goto("about:blank");
await signIn(page, ann);
for (const client of process.env.CLIENTS?.split(" ") ?? Object.keys(SCRIPTS)) {
  await test(`${client} works with only a grant`, async () => {
    for (const [name, snippet] of [[`${client}-shown`, await shown(client, ann)], [`${client}-printed`, printed(client, ann)]]) {
      assert.match(run(`${SCRIPTS[client]}; cmp $NAME copy`, snippet, name), /reports/);
    }
  });
}

await finish();
