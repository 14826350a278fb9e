// Groups, their members and their permissions.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Confirm, Form } from "../lib/dialogs.js";
import { Grants } from "../lib/grants.js";
import { Icon } from "../lib/icons.js";
import { reduceAccess } from "../lib/own-access.js";
import { AttachedPolicies, EditPermissions, Policies, givenIn, load, policiesOf } from "../lib/permissions.js";
import { go, link } from "../lib/route.js";
import { Empty, Failure, Field, Head, Loading, PanelHeader, Switch, Tag, tell, useLoad, useWork } from "../lib/ui.js";

/** @typedef {{ name: string, tenant: string, enabled: boolean, policies: string[], members: string[] }} Group */
/** @typedef {import("../lib/permissions.js").Policy} Policy */

/** @param {{ tenants: string[], policies: Policy[], close: () => void, reload: () => Promise<void> }} props */
function Create({ tenants, policies, close, reload }) {
  const [tenant, setTenant] = useState(tenants[0]);
  const given = givenIn(policies, tenant);
  const send = async (/** @type {Record<string, string>} */ fields) => {
    const { group } = await ask("POST", "/admin/v1/groups", { name: fields.name, tenant, policies: policiesOf(fields) });
    await reload();
    close();
    go(link("groups", "", { group, tenant }));
  };
  return html`<${Form} title="Create group" action="Create" close=${close} send=${send}>
    <${Field} label="Group name" hint="For a group of an identity provider, enter PROVIDER:GROUP."><input name="name" required autofocus autocomplete="off" spellcheck=${false} autocapitalize="none" /><//>
    ${tenants.length > 1 && html`<${Field} label="Tenant"><select onChange=${(/** @type {any} */ event) => setTenant(event.target.value)}>${tenants.map((name) => html`<option key=${name} value=${name}>${name}</option>`)}</select><//>`}
    ${given.length > 0 && html`<${Policies} all=${given} chosen=${[]} />`}
  <//>`;
}

/** @param {{ group: Group, users: import("../lib/permissions.js").User[], policies: Policy[], session: import("../lib/api.js").Session, reload: () => Promise<void> }} props */
function GroupPanel({ group, users, policies, session, reload }) {
  const { name, tenant, members } = group;
  const given = givenIn(policies, tenant);
  const holder = { kind: "group", name, tenant };
  const ownMember = users.find((user) => user.isOwn && user.tenant === tenant && members.includes(user.name))?.name;
  const isOwn = ownMember !== undefined;
  const isLocal = !name.includes(":");
  const candidates = users.filter((user) => user.tenant === tenant && user.may_manage && !user.groups.includes(name));
  const [dialog, setDialog] = useState("");
  const [busy, run] = useWork();
  const closeDialog = () => setDialog("");
  const change = async (/** @type {string} */ method, /** @type {string} */ rest) => {
    await ask(method, `${path`/admin/v1/groups/${name}`}${rest}${path`?tenant=${tenant}`}`);
    closeDialog();
    await reload();
  };
  const setEnabled = (/** @type {boolean} */ on) => run(() => reduceAccess(isOwn && !on, "Disable my group", () => change("POST", on ? "/enable" : "/disable")));
  // The group's policies can deny.
  const addMember = (/** @type {Record<string, string>} */ { user }) =>
    reduceAccess(candidates.some((one) => one.isOwn && one.name === user), "Join the group", () => change("PUT", path`/members/${user}`));
  const removeMember = (/** @type {string} */ user) => run(() => reduceAccess(user === ownMember, "Leave the group", () => change("DELETE", path`/members/${user}`)));
  const remove = () =>
    reduceAccess(isOwn, "Delete my group", async () => {
      await change("DELETE", "");
      tell(`Deleted group "${name}".`);
      go(link("groups"));
    });
  return html`<aside class="panel" aria-label=${name}>
    <${PanelHeader} title=${name} close=${() => go(link("groups"))} />
    <${Switch} on=${group.enabled} disabled=${busy} label="Grant the group's permissions" change=${setEnabled} />
    <${Grants} holder=${holder} policies=${group.policies} mayChange isOwn=${isOwn} session=${session} reload=${reload} />
    <section>
      <h3>Permissions</h3>
      <${AttachedPolicies} names=${group.policies} />
      ${given.length > 0 && html`<button class="button" onClick=${() => setDialog("policies")}>Edit permissions</button>`}
    </section>
    <section>
      <h3>Members</h3>
      ${!isLocal && html`<p class="soft">The identity provider determines the members. Only those who have signed in are shown.</p>`}
      <ul class="keys members">
        ${members.map(
          (user) =>
            html`<li key=${user}>
              <a href=${link("users", "", { user, tenant })}>${user}</a>
              ${isLocal && html`<button class="button" disabled=${busy} aria-label=${`Remove ${user}`} onClick=${() => removeMember(user)}>Remove</button>`}
            </li>`,
        )}
      </ul>
      ${isLocal && html`<button class="button" disabled=${candidates.length === 0} onClick=${() => setDialog("member")}><${Icon} name="plus" />Add member</button>`}
    </section>
    <section>
      ${isLocal && members.length > 0
        ? html`<p class="soft">To delete the group, remove its members first.</p>`
        : html`<button class="button danger" onClick=${() => setDialog("remove")}><${Icon} name="trash" />Delete group</button>`}
    </section>
    ${dialog === "policies" && html`<${EditPermissions} holder=${holder} offered=${given} attached=${group.policies} isOwn=${isOwn} close=${closeDialog} reload=${reload} />`}
    ${dialog === "member" &&
    html`<${Form} title=${`Add a member to ${name}`} action="Add" close=${closeDialog} send=${addMember}>
      <${Field} label="User"><select name="user" autofocus>${candidates.map((user) => html`<option key=${user.name} value=${user.name}>${user.name}${user.display_name && ` (${user.display_name})`}</option>`)}</select><//>
    <//>`}
    ${dialog === "remove" && html`<${Confirm} title=${`Delete group "${name}"?`} action="Delete" close=${closeDialog} work=${remove}><p>Users and policies are not deleted.</p><//>`}
  </aside>`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ route, session }) {
  const { data, error, reload } = useLoad(async () => {
    const [directory, { groups }] = await Promise.all([load(session), ask("GET", "/admin/v1/groups")]);
    return { ...directory, groups: /** @type {Group[]} */ (groups) };
  }, []);
  const [creates, setCreates] = useState(false);
  const open = data?.groups.find(({ name, tenant }) => name === route.query.group && tenant === route.query.tenant);
  const hasTenants = data !== undefined && data.tenants.length > 1;
  return html`<div class=${open ? "beside" : ""}>
    <${Head} title="Groups" about="The members of a group get the permissions of its policies.">
      <button class="button primary" disabled=${!data} onClick=${() => setCreates(true)}><${Icon} name="plus" />Create group</button>
    <//>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${data?.groups.length === 0 && html`<${Empty} title="No groups yet" icon="group"><p>Use a group to give several users the same permissions.</p><//>`}
    ${data &&
    data.groups.length > 0 &&
    html`<table class="list">
      <thead>
        <tr><th>Name</th>${hasTenants && html`<th class="wide">Tenant</th>`}<th class="wide">Policies</th><th class="number">Members</th></tr>
      </thead>
      <tbody>
        ${data.groups.map(
          (group) =>
            html`<tr key=${`${group.tenant}/${group.name}`} class=${group === open ? "open" : ""}>
              <th scope="row">
                <a class="row" href=${link("groups", "", { group: group.name, tenant: group.tenant })}>
                  <${Icon} name="group" /><span class="name">${group.name}</span>${!group.enabled && html`<${Tag} text="Disabled" kind="bad" />`}
                </a>
              </th>
              ${hasTenants && html`<td class="wide soft">${group.tenant}</td>`}
              <td class="wide soft">${group.policies.join(", ")}</td>
              <td class="number">${group.members.length}</td>
            </tr>`,
        )}
      </tbody>
    </table>`}
    ${open && data && html`<${GroupPanel} key=${`${open.tenant}/${open.name}`} group=${open} users=${data.users} policies=${data.policies} session=${session} reload=${reload} />`}
    ${creates && data && html`<${Create} tenants=${data.tenants} policies=${data.policies} close=${() => setCreates(false)} reload=${reload} />`}
  </div>`;
}
