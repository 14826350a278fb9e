// Where the keyboard focus goes when the focused element is deleted, saved or closed.

import { api, finish, server } from "./harness/browser.js";
import { button, keepsFocus, page, press, sees, select, submit, test, visit } from "./harness/user.js";

const { admin, s3 } = api;
await s3("PUT", "work");
await s3("PUT", "work?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>");
for (const key of ["a", "b", "c", "d/1"]) await s3("PUT", `work/${key}`);
for (const name of ["anna", "ben"]) await admin("POST", "/admin/v1/users", { name });
await admin("POST", "/admin/v1/access-keys", { user: "ben" });
server.cli("group", "create", "staff");
server.cli("group", "add", "staff", "anna");

await test("after a delete, the focus is on the next row, or at least on the page", async () => {
  await visit("buckets/work/");
  await select("b");
  await button("Delete").waitFor();
  await page.keyboard.press("Enter");
  await press("Delete");
  await submit("Delete");
  await page.locator(".line:focus").getByLabel("Select c").waitFor();
  await admin("POST", "/admin/v1/tenants", { name: "empty" });
  for (const [route, name, confirm] of [
    ["buckets/work/?object=c", "Delete", "Delete"],
    ["groups?group=staff&tenant=default", "Remove anna"],
    ["groups?group=staff&tenant=default", "Delete group", "Delete"],
    ["users?user=ben&tenant=default", /^Delete access key/, "Delete"],
    ["users?user=ben&tenant=default", "Delete user", "Delete"],
    ["tenants", "Delete empty", "Delete"],
  ]) {
    await visit(route);
    if (route.includes("object=")) await press("Actions");
    await press(button(name));
    if (confirm) await submit(confirm);
    await button(name).waitFor({ state: "detached" });
    await keepsFocus();
  }
});

await test("the focus returns to a switch after saving, and to a row when its panel closes", async () => {
  await visit("users");
  await press(page.getByRole("link", { name: "anna" }));
  await press(page.getByRole("switch", { name: "Allow sign-in" }));
  await sees("Disabled");
  await page.locator("[role=switch]:enabled:focus").waitFor();
  await press("Close", page.locator(".panel"));
  await page.locator("a:focus", { hasText: "anna" }).waitFor();
});

await finish();
