// Choosing and attaching policies, for users and groups.

import { html } from "../vendor/htm-preact.js";
import { ask, path } from "./api.js";
import { parseGrant } from "./grants.js";
import { Tag } from "./ui.js";

/** @typedef {{ name: string, tenant: string, enabled: boolean, policies: string[], access_keys: number, created: string, may_manage: boolean, groups: string[], self_service_keys: boolean, display_name?: string, removed: boolean }} User */
/** @typedef {{ name: string, tenant?: string, built_in: boolean, about?: string, may_give: boolean }} Policy */

/** @param {import("./api.js").Session} session */
export async function load(session) {
  const policies = session.can.includes("minikv:ManagePolicies") ? ask("GET", "/admin/v1/policies") : { policies: [] };
  const [tenants, users, known] = await Promise.all([ask("GET", "/admin/v1/tenants"), ask("GET", "/admin/v1/users"), policies]);
  return {
    tenants: /** @type {string[]} */ (tenants.tenants.map((/** @type {{ name: string }} */ tenant) => tenant.name)),
    suspensions: new Map(tenants.tenants.map((/** @type {import("../pages/tenants.js").Tenant} */ { name, suspension }) => [name, suspension])),
    users: /** @type {User[]} */ (users.users),
    policies: /** @type {Policy[]} */ (known.policies),
  };
}

/** @param {{ names: string[] }} props */
export function AttachedPolicies({ names }) {
  const tags = names.filter((name) => !parseGrant(name)).map((name) => html`<${Tag} key=${name} text=${name} />`);
  return html`<p class="wrap">${tags.length > 0 ? tags : `No ${names.length > 0 ? "other " : ""}policies are attached directly.`}</p>`;
}

/** @param {{ all: Policy[], chosen: string[] }} props */
export function Policies({ all, chosen }) {
  return html`<fieldset class="choices">
    <legend>Permissions</legend>
    <small>All selected policies apply.</small>
    ${all.map(
      ({ name, about }) =>
        html`<label class="choice" key=${name}>
          <input type="checkbox" name=${`policy ${name}`} defaultChecked=${chosen.includes(name)} />
          <span><b>${name}</b><small>${about ?? "Custom policy"}</small></span>
        </label>`,
    )}
  </fieldset>`;
}

/**
 * The policies that this session can attach to users of a tenant. Grants of buckets have their own list.
 *
 * @param {Policy[]} policies
 * @param {string | undefined} tenant
 */
export function givenIn(policies, tenant) {
  return policies.filter((policy) => policy.may_give && !parseGrant(policy.name) && (policy.tenant === undefined || policy.tenant === tenant));
}

/** @param {Record<string, string>} fields */
export function policiesOf(fields) {
  const names = Object.keys(fields).filter((name) => name.startsWith("policy "));
  return names.map((name) => name.slice("policy ".length));
}

/**
 * Attaches and detaches policies to match a submitted `Policies` list.
 *
 * @param {string} query selects the user or group
 * @param {Policy[]} offered
 * @param {string[]} attached
 * @param {Record<string, string>} fields
 */
export async function savePolicies(query, offered, attached, fields) {
  const wanted = policiesOf(fields);
  for (const { name } of offered) {
    const isWanted = wanted.includes(name);
    if (attached.includes(name) !== isWanted) await ask("POST", `${path`/admin/v1/policies/${name}`}/${isWanted ? "attach" : "detach"}?${query}`);
  }
}
