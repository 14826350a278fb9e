// Users, their permissions and their access keys.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Confirm, Form } from "../lib/dialogs.js";
import { exactTime } from "../lib/format.js";
import { GrantFields, Grants, setGrant } from "../lib/grants.js";
import { Icon } from "../lib/icons.js";
import { Keys, NewKey, Secret } from "../lib/keys.js";
import { reduceAccess } from "../lib/own-access.js";
import { AttachedPolicies, EditPermissions, Policies, givenIn, load, policiesOf } from "../lib/permissions.js";
import { go, link } from "../lib/route.js";
import { SuspensionTag } from "../lib/suspension.js";
import { Empty, Failure, Field, Head, Loading, PanelHeader, Switch, Tag, tell, tellError, useLoad, useWork } from "../lib/ui.js";

/** @typedef {import("../lib/permissions.js").User} User */
/** @typedef {import("../lib/permissions.js").Policy} Policy */
/** @typedef {import("../lib/keys.js").Made} Made */

/** @type {(one: { created: string }, other: { created: string }) => number} */
const oldestFirst = (one, other) => one.created.localeCompare(other.created);

/** @param {{ user: User }} props a user of an identity provider */
function Sessions({ user }) {
  const { data, error, reload } = useLoad(() => ask("GET", path`/admin/v1/sessions?user=${user.name}&tenant=${user.tenant}`), []);
  const [busy, run] = useWork();
  const revoke = (/** @type {string} */ id) => run(() => ask("DELETE", path`/admin/v1/sessions/${id}`).then(reload));
  return html`<section>
    <h3>Sessions</h3>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${data?.sessions.length === 0 && html`<p class="soft">No active sessions.</p>`}
    <ul class="keys members">
      ${data?.sessions.toSorted(oldestFirst).map(
        (/** @type {{ id: string, kind: string, expires: string }} */ { id, kind, expires }) =>
          html`<li key=${id}>
            <span>${kind === "program" ? "Program" : "Console or terminal"}<small>Expires ${exactTime(expires)}</small></span>
            ${user.may_manage && html`<button class="button" disabled=${busy} onClick=${() => revoke(id)}>Revoke</button>`}
          </li>`,
      )}
    </ul>
  </section>`;
}

/**
 * @param {{ tenants: string[], policies: Policy[], session: import("../lib/api.js").Session, close: () => void, done: (made: Made | undefined) => void }} props
 */
function Create({ tenants, policies, session, close, done }) {
  const [of, setOf] = useState(tenants[0]);
  const given = givenIn(policies, of);
  const send = async (/** @type {Record<string, string>} */ fields) => {
    const { name, tenant } = fields;
    await ask("POST", "/admin/v1/users", { name, tenant, policies: policiesOf(fields) });
    const bucket = fields.bucket?.trim();
    if (bucket) await setGrant({ kind: "user", name, tenant: of }, bucket, fields.level).catch((error) => tellError(`Created user "${name}", but could not grant the bucket: ${error.message}`));
    const withoutKey = (/** @type {Error} */ error) => tellError(`Created user "${name}", but could not create an access key: ${error.message}`);
    done(fields.key ? await ask("POST", "/admin/v1/access-keys", { user: name, tenant }).catch(withoutKey) : undefined);
  };
  return html`<${Form} title="Create user" action="Create" close=${close} send=${send}>
    <${Field} label="User name"><input name="name" required pattern="[A-Za-z0-9_.@+\\-]+" maxlength="128" autofocus autocomplete="off" spellcheck=${false} autocapitalize="none" /><//>
    ${tenants.length > 1 && html`<${Field} label="Tenant"><select name="tenant" onChange=${(/** @type {any} */ event) => setOf(event.target.value)}>${tenants.map((tenant) => html`<option key=${tenant} value=${tenant}>${tenant}</option>`)}</select><//>`}
    ${session.can.includes("minikv:ManagePolicies") && html`<${GrantFields} session=${session} tenant=${of} />`}
    ${given.length > 0 && html`<${Policies} all=${given} chosen=${[]} />`}
    <label class="choice"><input type="checkbox" name="key" defaultChecked /><span>Also create an access key</span></label>
  <//>`;
}

/**
 * @param {{ user: User, policies: Policy[], session: import("../lib/api.js").Session, close: () => void, reload: () => Promise<void>, show: (made: Made) => void }} props
 */
function UserPanel({ user, policies, session, close, reload, show }) {
  const { name, tenant, may_manage: mayChange } = user;
  const holder = { kind: "user", name, tenant };
  const given = givenIn(policies, tenant);
  const keys = useLoad(() => ask("GET", path`/admin/v1/access-keys?user=${name}&tenant=${tenant}`), [name, tenant]);
  const [dialog, setDialog] = useState("");
  const [busy, run] = useWork();
  const both = async () => {
    await Promise.all([keys.reload(), reload()]);
  };
  const turn = (/** @type {boolean} */ on, setting = "") => ask("POST", `${path`/admin/v1/users/${name}`}${setting}/${on ? "enable" : "disable"}${path`?tenant=${tenant}`}`);
  const setEnabled = (/** @type {boolean} */ on) => run(() => reduceAccess(Boolean(user.isOwn) && !on, "Disable my user", () => turn(on).then(reload)));
  const created = (/** @type {Made} */ key) => {
    setDialog("");
    show(key);
    both();
  };
  const remove = async () => {
    await ask("DELETE", path`/admin/v1/users/${name}?tenant=${tenant}`);
    tell(`Deleted user "${name}" and its access keys.`);
    close();
    await reload();
  };
  return html`<aside class="panel" aria-label=${name}>
    <${PanelHeader} title=${name} close=${close} />
    ${mayChange ? html`<${Switch} on=${user.enabled} disabled=${busy} label="Allow sign-in and API requests" change=${setEnabled} />` : html`<p class="soft">You cannot modify ${name} because this user has permissions that you do not have.</p>`}
    <${Grants} holder=${holder} policies=${user.policies} mayChange=${mayChange} isOwn=${user.isOwn} session=${session} reload=${reload} />
    <section>
      <h3>Permissions</h3>
      <${AttachedPolicies} names=${user.policies} />
      ${mayChange && given.length > 0 && html`<button class="button" onClick=${() => setDialog("policies")}>Edit permissions</button>`}
    </section>
    ${user.groups.length > 0 &&
    html`<section>
      <h3>Groups</h3>
      <p class="wrap">${user.groups.map((group) => html`<${Tag} key=${group} text=${group} />`)}</p>
    </section>`}
    ${name.includes(":") && html`<${Sessions} user=${user} />`}
    <section>
      <h3>Access keys</h3>
      ${mayChange && html`<${Switch} on=${user.self_service_keys} disabled=${busy} label="Let the user manage their own keys" change=${(/** @type {boolean} */ on) => run(() => turn(on, "/self-service").then(reload))} />`}
      ${keys.error && html`<${Failure} error=${keys.error} retry=${keys.reload} />`} ${!keys.data && !keys.error && html`<${Loading} />`}
      ${keys.data && html`<${Keys} keys=${keys.data.access_keys} mayChange=${mayChange} reload=${both} session=${session} show=${show} />`}
      ${mayChange && html`<button class="button" onClick=${() => setDialog("key")}><${Icon} name="plus" />Create access key</button>`}
    </section>
    ${mayChange && html`<section><button class="button danger" onClick=${() => setDialog("remove")}><${Icon} name="trash" />Delete user</button></section>`}
    ${dialog === "key" && html`<${NewKey} user=${user} close=${() => setDialog("")} done=${created} />`}
    ${dialog === "policies" &&
    html`<${EditPermissions} holder=${holder} offered=${given} attached=${user.policies} isOwn=${user.isOwn} close=${() => setDialog("")} reload=${reload} />`}
    ${dialog === "remove" &&
    html`<${Confirm} title=${`Delete user "${name}"?`} action="Delete" close=${() => setDialog("")} work=${remove}>
      <p>The user's access keys stop working immediately. Buckets and objects are not deleted.</p>
      ${user.isOwn && html`<p><b>You are signed in as this user.</b> You will lose all access.</p>`}
      ${name.includes(":") && html`<p>The user can sign in again through the identity provider. To prevent that, disable the user instead.</p>`}
    <//>`}
  </aside>`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ route, session }) {
  const { data, error, reload } = useLoad(() => load(session), []);
  const [creates, setCreates] = useState(false);
  const [made, setMade] = useState(/** @type {Made | undefined} */ (undefined));
  const { user: name, tenant } = route.query;
  const open = data?.users.find((user) => user.name === name && user.tenant === tenant);
  const hasTenants = data !== undefined && data.tenants.length > 1;
  const create = html`<button class="button primary" disabled=${!data} onClick=${() => setCreates(true)}><${Icon} name="plus" />Create user</button>`;
  const created = (/** @type {Made | undefined} */ key) => {
    setCreates(false);
    setMade(key);
    reload();
  };
  return html`<div class=${open ? "beside" : ""}>
    <${Head} title="Users" about="Create a user with its own access keys for each application and person.">${data?.users.length !== 0 && create}<//>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${data?.users.length === 0 &&
    html`<${Empty} title="No users yet" icon="users">
      <p>Do not share the root access key. Give applications and people their own keys, which you can restrict and revoke.</p>
      ${create}
    <//>`}
    ${data &&
    data.users.length > 0 &&
    html`<table class="list">
      <thead>
        <tr><th>Name</th>${hasTenants && html`<th class="wide">Tenant</th>`}<th class="wide">Policies</th><th class="number">Access keys</th></tr>
      </thead>
      <tbody>
        ${data.users.map(
          (user) =>
            html`<tr key=${`${user.tenant}/${user.name}`} class=${user === open ? "open" : ""}>
              <th scope="row">
                <a class="row" href=${link("users", "", { user: user.name, tenant: user.tenant })}>
                  <${Icon} name="users" /><span class="name">${user.name}</span>${user.display_name && html`<${Tag} text=${user.display_name} />`}${user.removed && html`<${Tag} text="Removed" kind="bad" />`}${!user.enabled && html`<${Tag} text="Disabled" kind="bad" />`}
                  <${SuspensionTag} suspension=${data.suspensions.get(user.tenant)} />
                </a>
              </th>
              ${hasTenants && html`<td class="wide soft">${user.tenant}</td>`}
              <td class="wide soft">${user.policies.join(", ")}</td>
              <td class="number">${user.access_keys}</td>
            </tr>`,
        )}
      </tbody>
    </table>`}
    ${open &&
    data &&
    html`<${UserPanel}
      key=${`${tenant}/${name}`}
      user=${open}
      policies=${data.policies}
      session=${session}
      close=${() => go(link("users"))}
      reload=${reload}
      show=${setMade}
    />`}
    ${creates && data && html`<${Create} tenants=${data.tenants} policies=${data.policies} session=${session} close=${() => setCreates(false)} done=${created} />`}
    ${made && html`<${Secret} made=${made} close=${() => setMade(undefined)} />`}
  </div>`;
}
