// Restoring a selection of deleted objects and folders.

import { api, finish } from "./harness/browser.js";
import { checkScreen, dialog, lists, press, sees, select, submit, test, visit } from "./harness/user.js";

const { s3 } = api;
await s3("PUT", "work");
await s3("PUT", "work?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>");

await test("selected objects and folders are restored together, even if one is denied", async () => {
  for (const method of ["PUT", "DELETE"]) for (const key of ["a", "ab", "b", "c", "d/1", "d/2"]) await s3(method, `work/${key}`);
  await visit("buckets/work/?show=deleted");
  await select("a", "b", "d/");
  await checkScreen("restore-several");
  await press("Restore");
  await submit("Restore");
  await sees("Restored 4 objects");
  await lists("ab", "c");
  const deny = { Effect: "Deny", Principal: "*", Action: "s3:DeleteObjectVersion", Resource: "arn:aws:s3:::work/ab" };
  await s3("PUT", "work?policy", JSON.stringify({ Version: "2012-10-17", Statement: [deny] }));
  await select("all listed objects");
  await press("Restore");
  await press("Restore", dialog);
  await sees('Restored 1 of 2 objects. Failed to restore "ab"');
  await submit("Cancel");
  await lists("ab");
});

await finish();
