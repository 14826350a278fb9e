// Choosing and attaching policies, for users and groups.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "./api.js";
import { Form } from "./dialogs.js";
import { parseGrant } from "./grants.js";
import { reduceAccess } from "./own-access.js";
import { Tag } from "./ui.js";

/** @typedef {{ name: string, tenant: string, enabled: boolean, policies: string[], access_keys: number, created: string, may_manage: boolean, groups: string[], self_service_keys: boolean, display_name?: string, removed: boolean, isOwn?: boolean }} User `isOwn`: the signed-in user */
/** @typedef {{ name: string, tenant?: string, built_in: boolean, about?: string, may_give: boolean }} Policy */

/** @param {import("./api.js").Session} session */
export async function load(session) {
  const policies = session.can.includes("minikv:ManagePolicies") ? ask("GET", "/admin/v1/policies") : { policies: [] };
  const [tenants, users, known] = await Promise.all([ask("GET", "/admin/v1/tenants"), ask("GET", "/admin/v1/users"), policies]);
  const ownTenant = tenants.tenants.find((/** @type {{ account: string }} */ { account }) => account === session.account)?.name;
  return {
    tenants: /** @type {string[]} */ (tenants.tenants.map((/** @type {{ name: string }} */ tenant) => tenant.name)),
    suspensions: new Map(tenants.tenants.map((/** @type {import("../pages/tenants.js").Tenant} */ { name, suspension }) => [name, suspension])),
    users: /** @type {User[]} */ (users.users).map((user) => ({ ...user, isOwn: !session.root && user.name === session.user && user.tenant === ownTenant })),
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

/** Detached last, because the caller may need them to detach the others from itself. */
const ADMINISTRATIVE = ["tenant-admin", "admin"];

/**
 * The dialog that attaches and detaches policies. Each is a request of its own, so a save can fail halfway.
 *
 * @param {{ holder: import("./grants.js").Holder, offered: Policy[], attached: string[], isOwn: boolean, close: () => void, reload: () => Promise<void> }} props
 *   `isOwn`: the policies apply to the signed-in user
 */
export function EditPermissions({ holder: { kind, name, tenant }, offered, attached, isOwn, close, reload }) {
  // After a failure, `attached` can be out of date for these policies.
  const [requested] = useState(() => new Set());
  const change = async (/** @type {string} */ policy, /** @type {string} */ verb) => {
    requested.add(policy);
    await ask("POST", path`/admin/v1/policies/${policy}/${verb}?${kind}=${name}&tenant=${tenant}`).catch((error) => {
      if (verb === "attach" || error.code !== "NotFound") throw error;
    });
  };
  const send = async (/** @type {Record<string, string>} */ fields) => {
    const wanted = policiesOf(fields);
    const changed = offered.map((policy) => policy.name).filter((policy) => requested.has(policy) || attached.includes(policy) !== wanted.includes(policy));
    const added = changed.filter((policy) => wanted.includes(policy));
    const removed = changed.filter((policy) => !wanted.includes(policy)).sort((one, other) => ADMINISTRATIVE.indexOf(one) - ADMINISTRATIVE.indexOf(other));
    const save = async () => {
      // If a policy has been deleted, change nothing.
      for (const policy of added) await ask("GET", path`/admin/v1/policies/${policy}?tenant=${tenant}`);
      for (const policy of added) await change(policy, "attach");
      for (const policy of removed) await change(policy, "detach");
      close();
    };
    // An added policy can deny.
    await reduceAccess(isOwn && changed.length > 0, "Change my permissions", () => save().finally(reload));
  };
  return html`<${Form} title=${`Permissions for ${name}`} action="Save" close=${close} send=${send}><${Policies} all=${offered} chosen=${attached} /><//>`;
}
