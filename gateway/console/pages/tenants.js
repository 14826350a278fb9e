// Tenants, with their usage and quotas.
//
// Elsewhere: suspending, exporting and deleting one (`tenant-departure`).

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Form } from "../lib/dialogs.js";
import { Checkbox, TextField } from "../lib/fields.js";
import { bytes, counted } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { QuotaForm } from "../lib/quota.js";
import { RateLimitsForm, describeRateLimits } from "../lib/rate-limits.js";
import { go, link } from "../lib/route.js";
import { SuspensionTag } from "../lib/suspension.js";
import { Bar, Head, LoadStatus, Menu, tell, tellError, useLoad } from "../lib/ui.js";
import { DeleteEmpty, Export, Purge, Suspend } from "./tenant-departure.js";

/** @typedef {{ name: string, account: string, users: number, suspension?: import("../lib/suspension.js").Suspension | null, usage?: import("./usage.js").Tenant, limits?: import("../lib/rate-limits.js").RateLimits }} Tenant */

/**
 * @param {import("../lib/api.js").Session} session
 * @returns {Promise<Tenant[]>}
 */
async function load(session) {
  const askIfAllowed = (/** @type {string} */ where) => (session.can.includes("minikv:ReadUsage") ? ask("GET", where) : { tenants: [] });
  const [{ tenants }, usage, limits] = await Promise.all([ask("GET", "/admin/v1/tenants"), askIfAllowed("/admin/v1/usage"), askIfAllowed("/admin/v1/rate-limits")]);
  const limitsByName = new Map(limits.tenants.map((/** @type {{ tenant: string }} */ one) => [one.tenant, one]));
  const usageByName = new Map(usage.tenants.map((/** @type {Tenant} */ one) => [one.name, one]));
  return tenants.map((/** @type {Tenant} */ tenant) => ({ ...tenant, usage: usageByName.get(tenant.name), limits: limitsByName.get(tenant.name) }));
}

/** @param {{ close: () => void, reload: () => Promise<void> }} props */
function Create({ close, reload }) {
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = async ({ name, namespace }) => {
    await ask("POST", "/admin/v1/tenants", { name: name.trim(), own_names: Boolean(namespace) });
    tell(`Created tenant "${name.trim()}". Add its users on the Users page.`);
    await reload();
    close();
  };
  return html`<${Form} title="Create tenant" action="Create" close=${close} send=${send}>
    <${TextField} label="Tenant name" name="name" required autofocus />
    <${Checkbox} name="namespace" label="Separate bucket namespace" hint="The tenant can use bucket names that other tenants also use. This cannot be changed later." />
  <//>`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ session }) {
  const loaded = useLoad(() => load(session), []);
  const [dialog, setDialog] = useState(/** @type {{ creates?: boolean, quota?: Tenant["usage"], limits?: Tenant["limits"], tenant?: Tenant, form?: typeof Suspend }} */ ({}));
  const close = () => setDialog({});
  const resume = async (/** @type {string} */ name) => {
    await ask("DELETE", path`/admin/v1/tenants/${name}/suspension`);
    tell(`Resumed tenant "${name}".`);
    await loaded.reload();
  };
  const row = (/** @type {Tenant} */ tenant) => {
    const { name, account, users, suspension, usage, limits } = tenant;
    const open = (/** @type {typeof Suspend} */ form) => () => setDialog({ tenant, form });
    const actions = [
      usage && ["Usage by month", () => go(link("usage", "", { show: "month", tenant: name }))],
      name !== "default" && [suspension ? "Change suspension" : "Suspend", open(Suspend)],
      suspension && ["Resume", () => resume(name).catch(tellError)],
      ["Export", open(Export)],
    ];
    return html`<tr key=${name}>
      <th scope="row">${name} <${SuspensionTag} suspension=${suspension} /><small>${counted(users, "user")}${usage && `, ${counted(usage.buckets.length, "bucket")}`}${limits && `, ${describeRateLimits(limits)}`}</small></th>
      <td class="wide soft">${account}</td>
      <td class="number">
        ${usage && bytes(usage.bytes)}
        ${usage?.limit_bytes !== undefined && html`<small> of ${bytes(usage.limit_bytes)}</small><${Bar} used=${usage.bytes} limit=${usage.limit_bytes} label=${`Quota usage for ${name}`} />`}
      </td>
      <td class="number controls">
        ${name !== "default" && html`<button class="quiet" aria-label=${`Delete ${name}`} onClick=${open(suspension && session.root ? Purge : DeleteEmpty)}><${Icon} name="trash" /></button>`}
        ${usage && session.can.includes("minikv:ManageQuotas") && html`<button class="button" aria-label=${`Edit quota for ${name}`} onClick=${() => setDialog({ quota: usage })}>Quota</button>`}
        ${usage && session.can.includes("minikv:ManageQuotas") && html`<button class="button" aria-label=${`Edit rate limits for ${name}`} onClick=${() => setDialog({ limits: limits ?? { tenant: name } })}>Rate limits</button>`}
        <${Menu} label="More" of=${name} items=${actions} />
      </td>
    </tr>`;
  };
  return html`<${Head} title="Tenants" about="A tenant is an account with its own users, buckets and quota.">
      <button class="button primary" onClick=${() => setDialog({ creates: true })}><${Icon} name="plus" />Create tenant</button>
    <//>
    <${LoadStatus} of=${loaded} />
    ${loaded.data &&
    html`<table class="list wrapping stacked">
      <thead><tr><th>Name</th><th class="wide">Account ID</th><th class="number">Size</th><th><span class="unseen">Actions</span></th></tr></thead>
      <tbody>${loaded.data.map(row)}</tbody>
    </table>`}
    ${dialog.creates && html`<${Create} close=${close} reload=${loaded.reload} />`}
    ${dialog.quota && html`<${QuotaForm} kind="tenants" quota=${dialog.quota} close=${close} reload=${loaded.reload} />`}
    ${dialog.limits && html`<${RateLimitsForm} limits=${dialog.limits} close=${close} reload=${loaded.reload} />`}
    ${dialog.form && html`<${dialog.form} tenant=${dialog.tenant} close=${close} reload=${loaded.reload} />`}`;
}
