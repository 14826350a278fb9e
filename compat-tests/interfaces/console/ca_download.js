// Downloading the certificate authority that `--tls auto` creates.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { finish, open, picture, signIn } from "./harness/browser.js";
import { scratch, startServer } from "./harness/server.js";
import { test } from "./harness/user.js";

// The files on disk are served over HTTP only.
if (process.env.CONSOLE_DIR) console.log("skipped  the CA download");
else {
  await test("the CA of --tls auto is downloaded from the Connect page", async () => {
    const secure = await startServer("secure", ["--tls", "auto"]);
    const other = await open({ ignoreHTTPSErrors: true });
    await signIn(other, JSON.parse(secure.cli("credentials", "show", "--json")), secure.address);
    await other.getByRole("link", { name: "Connect" }).click();
    const [download] = await Promise.all([other.waitForEvent("download"), other.getByRole("link", { name: "Download CA" }).click()]);
    await picture(other, "connect-ca");
    assert.equal(readFileSync(await download.path(), "utf8"), readFileSync(`${scratch}/secure/tls/ca.pem`, "utf8"));
  });
}

await finish();
