// Groups, self-service keys and single sign-on in Chromium, against a real OpenID Connect provider and OpenLDAP.

import assert from "node:assert/strict";
import { execFile, execFileSync, spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import Provider from "oidc-provider";
import { address, finish, isAccessible, open, picture, root, signIn, step } from "./harness/browser.js";
import { freePort, listening, scratch } from "./harness/server.js";

const run = (line, env = {}) => promisify(execFile)(process.env.MINIKV, line.split(" "), { cwd: scratch, env });
const minikv = async (line) => (await run(`${line} --data-dir data`)).stdout;

// The provider is on another site than the console, so that the browser applies its cross-site rules.
const server = await listening();
const issuer = `http://127.0.0.1:${server.address().port}`;
const secret = "a secret/with+special:characters";
const client = (client_id, more) => ({ client_id, redirect_uris: [`${address}/oauth_callback`], ...more });
const keys = [generateKeyPairSync("rsa", { modulusLength: 2048 }), generateKeyPairSync("ec", { namedCurve: "P-256" })];
const provider = new Provider(issuer, {
  clients: [client("store", { client_secret: secret }), client("public", { token_endpoint_auth_method: "none", id_token_signed_response_alg: "ES256" })],
  jwks: { keys: keys.map(({ privateKey }) => privateKey.export({ format: "jwk" })) },
  cookies: { keys: ["test"] },
  pkce: { required: () => true },
  claims: { profile: ["preferred_username"], groups: ["groups"] },
  ttl: Object.fromEntries(["AccessToken", "Grant", "IdToken", "Interaction", "Session"].map((name) => [name, 600])),
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, preferred_username: `<b>${sub}`, groups: sub === "ann" ? ["engineers"] : [] }) }),
});
provider.use((context, next) => {
  // Its pages would load a font from the internet.
  return next().then(() => typeof context.body === "string" && (context.body = context.body.replace(/@import url\(.*?\);/g, "")));
});
server.on("request", provider.callback());

async function authorize(page, user) {
  await page.locator("input[name=login]").fill(user);
  await page.locator("input[name=password]").fill("any");
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue", exact: true }).click();
}

const admin = await open();
const button = (page, name) => page.getByRole("button", { name, exact: true });
async function createGroup(name) {
  await admin.goto(`${address}/#/groups`);
  await button(admin, "Create group").click();
  await admin.getByLabel("Group name").fill(name);
  await admin.locator("input[name='policy readwrite']").check();
  await button(admin, "Create").click();
  await admin.getByRole("heading", { name, level: 2 }).waitFor();
}

await step(admin, "a group is created, gets a member, and is deleted", async () => {
  await minikv("user create carol");
  await signIn(admin, root);
  await createGroup("staff");
  await button(admin, "Add member").click();
  await admin.getByRole("dialog").getByLabel("User").selectOption("carol");
  await button(admin, "Add").click();
  await button(admin, "Remove carol").waitFor();
  assert.match(await minikv("policy explain --user carol PUT demo/a"), /^allowed/);
  await isAccessible(admin, "groups");
  await picture(admin, "groups");
  await button(admin, "Remove carol").click();
  await button(admin, "Delete group").click();
  await button(admin, "Delete").click();
  await admin.getByText("No groups yet").waitFor();
});

const ann = await open();
await step(ann, "a user signs in with OpenID Connect, returns to the same page, and uploads a file", async () => {
  writeFileSync(`${scratch}/secret`, secret);
  await minikv(`idp add corp --issuer ${issuer} --client-id store --secret-file secret --groups-claim groups --userinfo --allow-plaintext --self-service-keys --display-name Corp`);
  assert.match(await minikv("idp test corp"), /scopes: openid profile groups/);
  await createGroup("corp:engineers");
  await ann.goto(`${address}/#/buckets/demo/`);
  await button(ann, "Continue with Corp").click();
  await authorize(ann, "ann");
  await ann.getByText("<b>ann").waitFor();
  assert.equal(ann.url(), `${address}/#/buckets/demo/`);
  await ann.locator("input[type=file]").first().setInputFiles([{ name: "ann.txt", mimeType: "text/plain", buffer: Buffer.from("from ann") }]);
  await ann.getByRole("main").getByRole("link", { name: "ann.txt" }).waitFor();
});

await step(ann, "the user creates a named access key", async () => {
  await ann.getByRole("link", { name: "My keys" }).click();
  await button(ann, "Create access key").click();
  await ann.getByLabel("Name").fill("laptop");
  await button(ann, "Create").click();
  await button(ann, "Done").click();
  await ann.locator(".keys li", { hasText: "laptop" }).waitFor();
  await isAccessible(ann, "own keys");
  await picture(ann, "own-keys");
});

await step(ann, "revoking a session ends it, and so does signing out", async () => {
  await admin.goto(`${address}/#/users?user=corp%3Aann&tenant=default`);
  await button(admin, "Revoke").waitFor();
  await isAccessible(admin, "sessions");
  await picture(admin, "sessions");
  await button(admin, "Revoke").click();
  await admin.getByText("No active sessions").waitFor();
  await ann.getByRole("link", { name: "Connect" }).click();
  await button(ann, "Continue with Corp").click();
  await ann.getByRole("navigation", { name: "Clients" }).waitFor();
  await button(ann, "Sign out").click();
  await button(ann, "Continue with Corp").waitFor();
  assert.equal(await minikv("session ls --json"), "");
});

const eve = await open({ colorScheme: "dark", viewport: { width: 320, height: 640 } });
await step(eve, "a user without policies and an unsolicited response get clear errors", async () => {
  await eve.goto(`${address}/oauth_callback?code=a&state=b`);
  await eve.getByText("The sign-in began in another tab").waitFor();
  await button(eve, "Continue with Corp").click();
  await authorize(eve, "eve");
  await eve.getByText("no policy applies to corp:eve").waitFor();
});

const terminal = await open();
await step(terminal, "minikv login gets credentials through the browser, as a public client", async () => {
  await minikv(`idp add cli --issuer ${issuer} --client-id public --policy readonly --require-claim sub=bob --allow-plaintext`);
  const login = run(`login cli --no-browser --json --http-endpoint ${address}`);
  const lines = createInterface(login.child.stderr);
  await terminal.goto(await Promise.race([login, new Promise((resolve) => lines.on("line", (line) => line.startsWith("http") && resolve(line)))]));
  await authorize(terminal, "bob");
  await terminal.getByText("return to the terminal").waitFor();
  assert.equal((await run("get demo/ann.txt", JSON.parse((await login).stdout))).stdout, "from ann");
});

await step(eve, "a user signs in with an LDAP password, on a phone", async () => {
  const url = `ldap://127.0.0.1:${await freePort()}`;
  writeFileSync(`${scratch}/slapd.conf`, "include /etc/ldap/schema/core.schema\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\ndatabase mdb\nsuffix cn=dan\ndirectory .\n");
  execFileSync("/usr/sbin/slapadd", ["-f", "slapd.conf"], { cwd: scratch, input: "dn: cn=dan\nobjectClass: person\nsn: dan\nuserPassword: pass word\n" });
  const slapd = spawn("/usr/sbin/slapd", ["-d", "none", "-f", "slapd.conf", "-h", url], { cwd: scratch });
  process.on("exit", () => slapd.kill());
  for await (const line of createInterface(slapd.stderr)) if (line.includes("slapd starting")) break;
  await minikv(`idp add Directory --ldap ${url} --user-base cn=dan --user-filter (cn=%s) --policy readonly --allow-plaintext`);
  await eve.reload();
  await eve.getByLabel("User name").fill("dan");
  await eve.getByLabel("Password").fill("wrong");
  await eve.keyboard.press("Enter");
  await eve.getByText("Incorrect user name or password").waitFor();
  await isAccessible(eve, "sign-in");
  await picture(eve, "sign-in-providers");
  await eve.getByLabel("Password").fill("pass word");
  await eve.keyboard.press("Enter");
  await eve.getByRole("heading", { name: "Buckets", level: 1 }).waitFor();
  slapd.kill();
});

await finish();
