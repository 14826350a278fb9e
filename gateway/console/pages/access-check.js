// The access check: who can list, read, write or delete something, why, and what would allow it.
//
// Always true: every row is about the same bucket, although a name can mean another bucket in another tenant.

import { html } from "../vendor/htm-preact.js";
import { Refused, ask, path } from "../lib/api.js";
import { capitalized } from "../lib/cluster.js";
import { visible } from "../lib/format.js";
import { go, link } from "../lib/route.js";
import { LoadStatus, Tag, useLoad } from "../lib/ui.js";

/** @typedef {{ allowed?: boolean, because: string, instead?: string, bucket?: string }} Explained `allowed` is missing if it is unknown */
/** @typedef {Explained & { name: string, tenant: string }} Row */

const LIST = "s3:ListBucket";
const ACTIONS = { [LIST]: "list", "s3:GetObject": "read", "s3:PutObject": "write", "s3:DeleteObject": "delete" };
/** The maximum number of concurrent requests. */
const AT_ONCE = 6;

/**
 * @param {string} action
 * @param {string} resource
 * @param {string} [subject] by default, the signed-in user
 * @returns {Promise<Explained>}
 */
function explain(action, resource, subject = "") {
  return ask("GET", path`/admin/v1/explain?action=${action}&resource=${resource}` + subject);
}

/**
 * @param {string} action
 * @param {string} resource as the signed-in user names it
 * @returns {Promise<Row[]>} anonymous users first, then allowed, unknown and denied users
 */
async function whoMay(action, resource) {
  const [, name, key] = /^(?:s3:\/\/|arn:aws:s3:::)?([^/]*)(.*)$/s.exec(resource) ?? [];
  if (action !== LIST && key.length < 2) throw new Error("Enter an object, as bucket/object. To check a bucket or a folder, choose list.");
  const [{ users }, { bucket }] = await Promise.all([ask("GET", "/admin/v1/users"), explain(LIST, name)]);
  if (!bucket) throw new Error(`There is no bucket "${name}". Root names a bucket in a tenant's own namespace as TENANT:BUCKET.`);
  const check = async (/** @type {string} */ subject) => {
    try {
      const said = await explain(action, bucket.split("/").pop() + key, subject);
      return (said.bucket ?? bucket) === bucket ? said : { allowed: false, because: "to this user, the name means another bucket, in a different namespace" };
    } catch (error) {
      // A user may outrank the caller, or may have just been deleted.
      if (!(error instanceof Refused) || !["AccessDenied", "NotFound"].includes(error.code)) throw error;
      return { because: error.message };
    }
  };
  /** @type {Row[]} */
  const rows = [{ name: "Anonymous users", tenant: "", ...(await check("&anyone=true")) }];
  const left = /** @type {import("../lib/permissions.js").User[]} */ (users).values();
  const worker = async () => {
    for (const { name, tenant, may_manage: mayCheck } of left) {
      const said = mayCheck ? await check(path`&user=${name}&tenant=${tenant}`) : { because: "you cannot check a user who has permissions that you do not have" };
      rows.push({ name, tenant, ...said });
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, worker));
  const rank = (/** @type {Row} */ { tenant, allowed }) => (tenant === "" ? 0 : [true, undefined, false].indexOf(allowed) + 1);
  return rows.sort((one, other) => rank(one) - rank(other) || one.name.localeCompare(other.name) || one.tenant.localeCompare(other.tenant));
}

/** @param {{ rows: Row[], hasTenants: boolean }} props */
function Answers({ rows, hasTenants }) {
  return html`<table class="list answers stacked">
    <thead><tr><th>User</th>${hasTenants && html`<th>Tenant</th>`}<th>Access</th><th>Reason</th></tr></thead>
    <tbody>
      ${rows.map(
        ({ name, tenant, allowed, because, instead }) =>
          html`<tr key=${`${tenant}/${name}`}>
            <th scope="row">${tenant ? html`<a href=${link("users", "", { user: name, tenant })}>${name}</a>` : name}</th>
            ${hasTenants && html`<td class="tenant soft">${tenant}</td>`}
            <td><${Tag} text=${allowed === undefined ? "Unknown" : allowed ? "Allowed" : "Denied"} kind=${allowed === undefined ? "warning" : allowed ? "good" : ""} /></td>
            <td class="soft">${visible(capitalized(because))}.${instead && html`<br /><small>To allow it: ${instead.startsWith("minikv ") ? html`<code>${visible(instead)}</code>` : visible(instead)}</small>`}</td>
          </tr>`,
      )}
    </tbody>
  </table>`;
}

/** @param {{ query: Record<string, string>, session: import("../lib/api.js").Session }} props */
export function AccessCheck({ query: { resource = "", action = "s3:GetObject" }, session }) {
  const loaded = useLoad(async () => (resource ? whoMay(action, resource) : []), [action, resource]);
  const send = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const next = { action: String(fields.get("action")), resource: String(fields.get("resource")).trim() };
    if (next.action === action && next.resource === resource) loaded.reload();
    else go(link("policies", "", { show: "who", ...next }));
  };
  return html`<form class="question" onSubmit=${send} key=${resource + action}>
      <span>Who can</span>
      <select name="action" aria-label="Action">
        ${Object.entries(ACTIONS).map(([name, words]) => html`<option key=${name} value=${name} defaultSelected=${name === action}>${words}</option>`)}
      </select>
      <input name="resource" aria-label="Object, bucket or folder" placeholder="bucket/object" defaultValue=${resource} required autocomplete="off" spellcheck=${false} />
      <button class="button primary">Check</button>
    </form>
    ${resource
      ? html`<${LoadStatus} of=${loaded} />${loaded.data && !loaded.error && html`<${Answers} rows=${loaded.data} hasTenants=${session.can.includes("minikv:ManageTenants")} />`}`
      : html`<p class="soft">Shows how a request would be evaluated now. The root user and the bucket owner have full access.</p>`}`;
}
