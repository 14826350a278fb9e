// The policy list and the policy editor.
//
// Elsewhere: the access check (`access-check`).

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Confirm, Dialog, Form } from "../lib/dialogs.js";
import { Icon } from "../lib/icons.js";
import { reduceAccess } from "../lib/own-access.js";
import { go, link } from "../lib/route.js";
import { Code, Failure, Field, Head, LoadStatus, Loading, Tabs, Tag, Warning, tell, useLoad } from "../lib/ui.js";
import { AccessCheck } from "./access-check.js";

/** @typedef {import("./users.js").Policy} Policy */
/** @typedef {import("../lib/api.js").Session} Session */

const EXAMPLE = `{
  "Version": "2012-10-17",
  "Statement": [{
    "Effect": "Allow",
    "Action": ["s3:ListBucket", "s3:GetObject"],
    "Resource": ["arn:aws:s3:::BUCKET", "arn:aws:s3:::BUCKET/*"]
  }]
}`;

/**
 * Whether the session can edit a policy. A policy for all tenants requires permission to manage tenants.
 *
 * @param {Policy} policy
 * @param {Session} session
 */
function mayChange(policy, session) {
  return !policy.built_in && policy.may_give && (policy.tenant !== undefined || session.can.includes("minikv:ManageTenants"));
}

/** Whether a policy applies to the signed-in user. @param {Policy} policy */
async function isOwn({ name, tenant }) {
  const own = await ask("GET", "/admin/v1/whoami");
  return own.policies.includes(name) && (tenant ?? own.tenant) === own.tenant;
}

/**
 * @param {{ policy: Policy | undefined, tenants: string[], session: Session, close: () => void, reload: () => void }} props `policy` is `undefined` for a new policy
 */
function Editor({ policy, tenants, session, close, reload }) {
  const at = (/** @type {string} */ name, /** @type {string | undefined} */ tenant) => path`/admin/v1/policies/${name}` + (tenant ? path`?tenant=${tenant}` : "");
  // Without that permission, a shared policy is read through the user's own tenant.
  const stored = policy ? at(policy.name, policy.tenant ?? (session.can.includes("minikv:ManageTenants") ? "*" : undefined)) : "";
  const load = async () => (policy ? (await ask("GET", stored)).policy : EXAMPLE);
  const isOpen = !policy || mayChange(policy, session);
  const loaded = useLoad(load, [policy?.name]);
  const { data } = loaded;
  const [isEdited, setEdited] = useState(false);
  const [removes, setRemoves] = useState(false);
  const [isShared, setShared] = useState(policy !== undefined && policy.tenant === undefined);
  const send = async (/** @type {Record<string, string>} */ { name, tenant, text }) => {
    if (!policy) {
      // The same request would replace an existing policy.
      /** @type {{ policies: Policy[] }} */
      const { policies } = await ask("GET", "/admin/v1/policies");
      if (policies.some((other) => other.name === name && (tenant === undefined || (other.tenant ?? "*") === tenant))) throw new Error(`A policy named "${name}" already exists.`);
    }
    await reduceAccess(policy !== undefined && (await isOwn(policy)), "Change my policy", async () => {
      await ask("PUT", policy ? stored : at(name, tenant), text);
      tell(`Saved policy "${policy?.name ?? name}".`);
      reload();
      close();
    });
  };
  const remove = async () => {
    if (policy) await ask("DELETE", stored);
    reload();
    close();
  };
  if (!isOpen) {
    return html`<${Dialog} title=${policy?.name ?? ""} close=${close} wide>
      <p class="soft">${policy?.built_in ? "Built-in policies cannot be edited." : "You cannot edit this policy because it applies to all tenants or grants permissions that you do not have."}</p>
      <${LoadStatus} of=${loaded} /> ${data && html`<${Code} text=${data} />`}
    <//>`;
  }
  return html`<${Form}
    title=${policy?.name ?? "Create policy"}
    action=${policy ? "Save" : "Create"}
    close=${close}
    send=${send}
    aside=${policy && html`<button type="button" class="button danger" onClick=${() => setRemoves(true)}><${Icon} name="trash" />Delete</button>`}
    keep=${isEdited}
    wide
  >
    <${LoadStatus} of=${loaded} />
    ${!policy && html`<${Field} label="Policy name"><input name="name" required pattern="[A-Za-z0-9_.@+\\-]+" maxlength="128" autofocus autocomplete="off" spellcheck=${false} /><//>`}
    ${!policy &&
    tenants.length > 0 &&
    html`<${Field} label="Tenant">
      <select name="tenant" onChange=${(/** @type {any} */ event) => setShared(event.target.value === "*")}>
        ${tenants.map((tenant) => html`<option key=${tenant} value=${tenant}>${tenant}</option>`)}
        <option value="*">All tenants</option>
      </select>
    <//>`}
    <${Warning}>${isShared && "Every tenant's administrator can read a policy for all tenants, including the bucket names in it."}<//>
    ${data && html`<${Field} label="Policy document (IAM JSON)"><textarea name="text" rows="18" spellcheck=${false} defaultValue=${data} onInput=${() => setEdited(true)}></textarea><//>`}
  <//>
  ${removes &&
  html`<${Confirm} title=${`Delete policy "${policy?.name}"?`} action="Delete" close=${() => setRemoves(false)} work=${remove}>
    <p>You must detach the policy from all users and groups before you can delete it.</p>
  <//>`}`;
}

/** @param {{ session: Session }} props */
function List({ session }) {
  const load = async () => {
    const mayChoose = session.can.includes("minikv:ManageTenants");
    const listed = mayChoose && session.can.includes("minikv:ManageUsers") ? ask("GET", "/admin/v1/tenants") : { tenants: [] };
    const [{ policies }, { tenants }] = await Promise.all([ask("GET", "/admin/v1/policies"), listed]);
    const names = /** @type {{ name: string }[]} */ (tenants).map(({ name }) => name);
    // The first one is preselected.
    return { policies: /** @type {Policy[]} */ (policies), tenants: mayChoose ? [...new Set(["default", ...names])] : [] };
  };
  const { data, error, reload } = useLoad(load, []);
  const [edited, setEdited] = useState(/** @type {Policy | "new" | undefined} */ (undefined));
  return html`${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    <div class="tools"><button class="button primary" disabled=${!data} onClick=${() => setEdited("new")}><${Icon} name="plus" />Create policy</button></div>
    ${data &&
    html`<ul class="cards">
      ${data.policies.map(
        (policy) =>
          html`<li class="card" key=${`${policy.tenant}/${policy.name}`}>
            <h2><button class="plain" onClick=${() => setEdited(policy)}>${policy.name}</button></h2>
            <p>${policy.about ?? (policy.tenant ? `Custom policy for tenant ${policy.tenant}` : "Custom policy for all tenants")}</p>
            ${policy.built_in && html`<${Tag} text="Built-in" />`}
            ${!policy.may_give && html`<${Tag} text="Exceeds your permissions" />`}
          </li>`,
      )}
    </ul>`}
    ${edited && html`<${Editor} policy=${edited === "new" ? undefined : edited} tenants=${data?.tenants ?? []} session=${session} close=${() => setEdited(undefined)} reload=${reload} />`}`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ route, session }) {
  const open = route.query.show ?? "all";
  const tabs = /** @type {[string, string][]} */ ([["all", "All policies"]]);
  if (session.can.includes("minikv:ManageUsers")) tabs.push(["who", "Check access"]);
  return html`<${Head} title="Policies" about="A policy grants permissions to the users it is attached to. Requests are denied by default." />
    <${Tabs} label="Policies" tabs=${tabs} open=${open} choose=${(/** @type {string} */ show) => go(link("policies", "", { show: show === "all" ? "" : show }))} />
    <div role="tabpanel">${open === "who" ? html`<${AccessCheck} query=${route.query} session=${session} />` : html`<${List} session=${session} />`}</div>`;
}
