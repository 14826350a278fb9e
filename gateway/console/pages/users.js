// Users, their permissions and their access keys.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path, signIn } from "../lib/api.js";
import { exactTime, time } from "../lib/format.js";
import { go, link } from "../lib/route.js";
import { Code, Confirm, Dialog, Empty, Failure, Field, Form, Head, Icon, Loading, Switch, Tag, tell, useLoad, useWork } from "../lib/ui.js";

/** @typedef {{ name: string, tenant: string, enabled: boolean, policies: string[], access_keys: number, created: string, may_manage: boolean }} User */
/** @typedef {{ access_key: string, enabled: boolean, created: string, expires?: string, last_used?: string, policy?: string }} Key */
/** @typedef {{ name: string, tenant?: string, built_in: boolean, about?: string, may_give: boolean }} Policy */
/** @typedef {{ access_key: string, secret_key: string }} Made */

/** @param {import("../lib/api.js").Session} session */
async function load(session) {
  const policies = session.can.includes("minikv:ManagePolicies") ? ask("GET", "/admin/v1/policies") : { policies: [] };
  const [tenants, users, known] = await Promise.all([ask("GET", "/admin/v1/tenants"), ask("GET", "/admin/v1/users"), policies]);
  return {
    tenants: /** @type {string[]} */ (tenants.tenants.map((/** @type {{ name: string }} */ tenant) => tenant.name)),
    users: /** @type {User[]} */ (users.users),
    policies: /** @type {Policy[]} */ (known.policies),
  };
}

/** @param {{ made: Made, close: () => void }} props */
function Secret({ made, close }) {
  const text = `export AWS_ACCESS_KEY_ID=${made.access_key}\nexport AWS_SECRET_ACCESS_KEY=${made.secret_key}`;
  return html`<${Dialog} title="Retrieve access key" close=${close}>
    <p><b>This is the only time the secret key is shown.</b> Store it securely.</p>
    <${Code} text=${text} />
    <footer>
      <a class="button" href=${link("connect", "", { key: made.access_key })}>Configure a client</a>
      <button class="button primary" onClick=${close}>Done</button>
    </footer>
  <//>`;
}

/** @param {{ all: Policy[], chosen: string[] }} props */
function Policies({ all, chosen }) {
  return html`<fieldset class="choices">
    <legend>Permissions</legend>
    <small>The user gets the permissions of all selected policies.</small>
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
 * The policies that this session can attach to users of a tenant.
 *
 * @param {Policy[]} policies
 * @param {string | undefined} tenant
 */
function givenIn(policies, tenant) {
  return policies.filter((policy) => policy.may_give && (policy.tenant === undefined || policy.tenant === tenant));
}

/** @param {Record<string, string>} fields */
function policiesOf(fields) {
  const names = Object.keys(fields).filter((name) => name.startsWith("policy "));
  return names.map((name) => name.slice("policy ".length));
}

/**
 * @param {{ tenants: string[], policies: Policy[], close: () => void, done: (made: Made | undefined) => void }} props
 */
function Create({ tenants, policies, close, done }) {
  const [of, setOf] = useState(tenants[0]);
  const given = givenIn(policies, of);
  const send = async (/** @type {Record<string, string>} */ fields) => {
    const { name, tenant } = fields;
    await ask("POST", "/admin/v1/users", { name, tenant, policies: policiesOf(fields) });
    done(fields.key ? await ask("POST", "/admin/v1/access-keys", { user: name, tenant }) : undefined);
  };
  return html`<${Form} title="Create user" action="Create" close=${close} send=${send}>
    <${Field} label="User name"><input name="name" required pattern="[A-Za-z0-9_.@+\\-]+" maxlength="128" autofocus autocomplete="off" spellcheck=${false} autocapitalize="none" /><//>
    ${tenants.length > 1 && html`<${Field} label="Tenant"><select name="tenant" onChange=${(/** @type {any} */ event) => setOf(event.target.value)}>${tenants.map((tenant) => html`<option key=${tenant}>${tenant}</option>`)}</select><//>`}
    ${given.length > 0 && html`<${Policies} all=${given} chosen=${[]} />`}
    <label class="choice"><input type="checkbox" name="key" defaultChecked /><span>Also create an access key</span></label>
  <//>`;
}

const DAY = 86400;
/** @type {[string, number][]} */
const TIMES = [["Never expires", 0], ["1 day", DAY], ["30 days", 30 * DAY], ["90 days", 90 * DAY], ["1 year", 365 * DAY]];

/** @param {{ user: User, close: () => void, done: (made: Made) => void }} props */
function NewKey({ user, close, done }) {
  const send = async (/** @type {Record<string, string>} */ { seconds }) => {
    const ends = Number(seconds) > 0 ? { expires_seconds: Number(seconds) } : {};
    done(await ask("POST", "/admin/v1/access-keys", { user: user.name, tenant: user.tenant, ...ends }));
  };
  return html`<${Form} title=${`Create access key for ${user.name}`} action="Create" close=${close} send=${send}>
    <${Field} label="Expiration">
      <select name="seconds" autofocus>${TIMES.map(([words, seconds]) => html`<option key=${seconds} value=${seconds}>${seconds ? `Expires in ${words}` : words}</option>`)}</select>
    <//>
  <//>`;
}

/** @param {{ keys: Key[], mayChange: boolean, reload: () => void, session: import("../lib/api.js").Session, show: (made: Made) => void }} props */
function Keys({ keys, mayChange, reload, session, show }) {
  const [busy, run] = useWork();
  const [doomed, setDoomed] = useState(/** @type {["rotate" | "delete" | "disable", Key] | undefined} */ (undefined));
  const turn = (/** @type {Key} */ key, /** @type {boolean} */ on) =>
    run(async () => {
      await ask("POST", path`/admin/v1/access-keys/${key.access_key}/${on ? "enable" : "disable"}`);
      reload();
    });
  const work = async () => {
    if (!doomed) return;
    const [what, { access_key }] = doomed;
    if (what === "rotate") {
      /** @type {Made} */
      const made = await ask("POST", path`/admin/v1/access-keys/${access_key}/rotate`);
      show(made);
      // Rotating the key ended this session, so sign in with the new secret.
      if (access_key === session.access_key) await signIn(access_key, made.secret_key);
    } else if (what === "delete") await ask("DELETE", path`/admin/v1/access-keys/${access_key}`);
    else await ask("POST", path`/admin/v1/access-keys/${access_key}/disable`);
    reload();
  };
  const isOwn = doomed?.[1].access_key === session.access_key;
  return html`<ul class="keys">
      ${keys.map(
        (key) =>
          html`<li key=${key.access_key}>
            <div>
              <code>${key.access_key}</code>
              <small>
                ${key.last_used ? `Last used ${time(key.last_used)}` : "Never used"}${key.expires ? ` · expires ${exactTime(key.expires)}` : ""}${key.policy ? " · restricted by a policy" : ""}${key.access_key ===
                session.access_key
                  ? " · current session"
                  : ""}
              </small>
            </div>
            ${mayChange
              ? html`<${Switch} on=${key.enabled} disabled=${busy} label="Enabled" change=${(/** @type {boolean} */ on) => (on || key.access_key !== session.access_key ? turn(key, on) : setDoomed(["disable", key]))} />
                  <button class="button" onClick=${() => setDoomed(["rotate", key])}>Rotate secret</button>
                  <button class="quiet" aria-label=${`Delete access key ${key.access_key}`} onClick=${() => setDoomed(["delete", key])}><${Icon} name="trash" /></button>`
              : !key.enabled && html`<${Tag} text="Disabled" kind="bad" />`}
          </li>`,
      )}
    </ul>
    ${doomed &&
    html`<${Confirm}
      title=${{ rotate: "Rotate the secret key?", delete: "Delete this access key?", disable: "Disable this access key?" }[doomed[0]]}
      action=${{ rotate: "Rotate secret", delete: "Delete", disable: "Disable" }[doomed[0]]}
      close=${() => setDoomed(undefined)}
      work=${work}
    >
      <p>Requests that use <code>${doomed[1].access_key}</code> will be denied${doomed[0] === "rotate" ? " unless they are signed with the new secret key" : ""}.</p>
      ${isOwn && html`<p>You are signed in with this key. ${doomed[0] === "rotate" ? "This session will continue, and the key's other sessions will end." : "Your session will end, and you will need another key to sign in."}</p>`}
    <//>`}`;
}

/**
 * @param {{ user: User, policies: Policy[], session: import("../lib/api.js").Session, close: () => void, reload: () => Promise<void>, show: (made: Made) => void }} props
 */
function UserPanel({ user, policies, session, close, reload, show }) {
  const { name, tenant, may_manage: mayChange } = user;
  const given = givenIn(policies, tenant);
  const keys = useLoad(() => ask("GET", path`/admin/v1/access-keys?user=${name}&tenant=${tenant}`), [name, tenant]);
  const [dialog, setDialog] = useState("");
  const [busy, run] = useWork();
  const both = async () => {
    await Promise.all([keys.reload(), reload()]);
  };
  const turn = (/** @type {boolean} */ on) =>
    run(async () => {
      await ask("POST", `${path`/admin/v1/users/${name}`}/${on ? "enable" : "disable"}${path`?tenant=${tenant}`}`);
      await reload();
    });
  const give = async (/** @type {Record<string, string>} */ fields) => {
    const wanted = policiesOf(fields);
    for (const { name: policy } of given) {
      const [has, gets] = [user.policies.includes(policy), wanted.includes(policy)];
      if (has !== gets) await ask("POST", `${path`/admin/v1/policies/${policy}`}/${gets ? "attach" : "detach"}${path`?user=${name}&tenant=${tenant}`}`);
    }
    setDialog("");
    await reload();
  };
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
    <header>
      <h2>${name}</h2>
      <button class="quiet" aria-label="Close" onClick=${close}><${Icon} name="close" /></button>
    </header>
    ${mayChange ? html`<${Switch} on=${user.enabled} disabled=${busy} label="Allow sign-in and API requests" change=${turn} />` : html`<p class="soft">You cannot modify ${name} because this user has permissions that you do not have.</p>`}
    <section>
      <h3>Permissions</h3>
      <p class="wrap">${user.policies.map((policy) => html`<${Tag} key=${policy} text=${policy} />`)}${user.policies.length === 0 && "No policies attached. The user has only the access that buckets grant."}</p>
      ${mayChange && given.length > 0 && html`<button class="button" onClick=${() => setDialog("policies")}>Edit permissions</button>`}
    </section>
    <section>
      <h3>Access keys</h3>
      ${keys.error && html`<${Failure} error=${keys.error} retry=${keys.reload} />`} ${!keys.data && !keys.error && html`<${Loading} />`}
      ${keys.data && html`<${Keys} keys=${keys.data.access_keys} mayChange=${mayChange} reload=${both} session=${session} show=${show} />`}
      ${mayChange && html`<button class="button" onClick=${() => setDialog("key")}><${Icon} name="plus" />Create access key</button>`}
    </section>
    ${mayChange && html`<section><button class="button danger" onClick=${() => setDialog("remove")}><${Icon} name="trash" />Delete user</button></section>`}
    ${dialog === "key" && html`<${NewKey} user=${user} close=${() => setDialog("")} done=${created} />`}
    ${dialog === "policies" &&
    html`<${Form} title=${`Permissions for ${name}`} action="Save" close=${() => setDialog("")} send=${give}><${Policies} all=${given} chosen=${user.policies} /><//>`}
    ${dialog === "remove" &&
    html`<${Confirm} title=${`Delete user "${name}"?`} action="Delete" close=${() => setDialog("")} work=${remove}>
      <p>The user's access keys stop working immediately. Buckets and objects are not deleted.</p>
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
  const create = html`<button class="button primary" onClick=${() => setCreates(true)}><${Icon} name="plus" />Create user</button>`;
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
                  <${Icon} name="users" /><span class="name">${user.name}</span>${!user.enabled && html`<${Tag} text="Disabled" kind="bad" />`}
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
    ${creates && data && html`<${Create} tenants=${data.tenants} policies=${data.policies} close=${() => setCreates(false)} done=${created} />`}
    ${made && html`<${Secret} made=${made} close=${() => setMade(undefined)} />`}
  </div>`;
}
