// Root manages the names with dots that earlier releases accepted. EARLIER_MINIKV is the binary of such a release.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { finish, signIn } from "./harness/browser.js";
import { launch, stop } from "./harness/restart.js";
import { rootClient, scratch, startServer } from "./harness/server.js";
import { dialog, fill, page, press, sees, submit, test } from "./harness/user.js";

const [TENANTS, USERS] = [[".x", "..", "."], [".", ".."]];
const earlier = await launch(process.env.EARLIER_MINIKV, "earlier");
const run = (...words) => execFileSync(process.env.EARLIER_MINIKV, [...words, "--data-dir", `${scratch}/earlier`], { env: {}, stdio: "ignore" });
for (const name of TENANTS) run("tenant", "create", name);
for (const name of USERS) for (const kind of ["user", "group"]) run(kind, "create", name);
run("group", "add", "..", ".");
await stop(earlier, "SIGTERM");

const server = await startServer("earlier");
const { admin, root } = await rootClient(server);
const names = async (kind) => (await admin("GET", `/admin/v1/${kind}`))[kind].map(({ name }) => name);
const open = (route) => page.goto(`${server.address}/#/${route}`);
await signIn(page, root, server.address);

await test("root deletes groups and users named . and ..", async () => {
  await open("groups?group=..&tenant=default");
  await press("Remove .");
  for (const kind of ["group", "user"]) {
    for (const name of USERS) {
      await open(`${kind}s?${kind}=${name}&tenant=default`);
      await page.getByRole("heading", { name, exact: true }).waitFor();
      await press(`Delete ${kind}`);
      await submit("Delete");
    }
    assert.deepEqual(await names(`${kind}s`), []);
  }
});

await test("root sees, limits and deletes tenants whose names begin with a dot, and cannot create another", async () => {
  await open("tenants");
  for (const name of TENANTS) {
    await press(`Edit quota for ${name}`);
    await submit("Save", { "Maximum size": "1 GiB" });
    await press(`Delete ${name}`);
    await submit("Delete");
  }
  assert.deepEqual(await names("tenants"), ["default"]);
  await press("Create tenant");
  await fill({ "Tenant name": ".x" });
  await press("Create", dialog);
  await sees("reserved", dialog);
});

await finish();
