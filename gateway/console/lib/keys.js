// Listing, creating and changing access keys.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path, signIn } from "./api.js";
import { Confirm, Dialog, Form } from "./dialogs.js";
import { calendarDay, exactTime } from "./format.js";
import { Icon } from "./icons.js";
import { link } from "./route.js";
import { Code, Field, Switch, Tag, useWork } from "./ui.js";

/** @typedef {{ access_key: string, enabled: boolean, created: string, expires?: string, last_used?: string, policy?: string, name: string, description: string }} Key */
/** @typedef {{ access_key: string, secret_key: string }} Made */

/** @type {Made | undefined} kept only in memory, because a URL would enter the browser's history */
let handedOver;

/** Returns the key for which the user has just chosen "Configure a client", and forgets it. */
export function takeNewKey() {
  const made = handedOver;
  handedOver = undefined;
  return made;
}

/** @param {{ made: Made, close: () => void }} props */
export function Secret({ made, close }) {
  const text = `export AWS_ACCESS_KEY_ID=${made.access_key}\nexport AWS_SECRET_ACCESS_KEY=${made.secret_key}`;
  return html`<${Dialog} title="Retrieve access key" close=${close} keep>
    <p><b>This is the only time the secret key is shown.</b> Store it securely.</p>
    <${Code} text=${text} />
    <footer>
      <a class="button" href=${link("connect", "", { key: made.access_key })} onClick=${() => (handedOver = made)}>Configure a client</a>
      <button class="button primary" onClick=${close}>Done</button>
    </footer>
  <//>`;
}

const DAY = 86400;
/** @type {[string, number][]} */
const TIMES = [["Never expires", 0], ["1 day", DAY], ["30 days", 30 * DAY], ["90 days", 90 * DAY], ["1 year", 365 * DAY]];

/** @param {{ user: { name: string, tenant?: string }, close: () => void, done: (made: Made) => void }} props */
export function NewKey({ user, close, done }) {
  const send = async (/** @type {Record<string, string>} */ { seconds, name, description }) => {
    const ends = Number(seconds) > 0 ? { expires_seconds: Number(seconds) } : {};
    done(await ask("POST", "/admin/v1/access-keys", { user: user.name, tenant: user.tenant, name: name || undefined, description: description || undefined, ...ends }));
  };
  return html`<${Form} title=${`Create access key for ${user.name}`} action="Create" close=${close} send=${send}>
    <${Field} label="Name (optional)"><input name="name" maxlength="64" autofocus autocomplete="off" /><//>
    <${Field} label="Description (optional)"><input name="description" maxlength="256" autocomplete="off" /><//>
    <${Field} label="Expiration">
      <select name="seconds">${TIMES.map(([words, seconds]) => html`<option key=${seconds} value=${seconds}>${seconds ? `Expires in ${words}` : words}</option>`)}</select>
    <//>
  <//>`;
}

/** @param {Key} key */
function hasExpired({ expires }) {
  return expires !== undefined && Date.parse(expires) <= Date.now();
}

/** @param {{ keys: Key[], mayChange: boolean, reload: () => void, session: import("./api.js").Session, show: (made: Made) => void }} props */
export function Keys({ keys, mayChange, reload, session, show }) {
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
              ${key.name && html`<b>${key.name}</b>${" "}`}<code>${key.access_key}</code>
              ${key.description && html`<small>${key.description}</small>`}
              <small>
                ${key.last_used ? `Last used ${calendarDay(key.last_used)}` : "Never used"}${key.expires ? ` · ${hasExpired(key) ? "expired" : "expires"} ${exactTime(key.expires)}` : ""}${key.policy ? " · restricted by a policy" : ""}${key.access_key ===
                session.access_key
                  ? " · current session"
                  : ""}
              </small>
            </div>
            ${hasExpired(key)
              ? html`<${Tag} text="Expired" kind="bad" />`
              : mayChange
                ? html`<${Switch} on=${key.enabled} disabled=${busy} label="Enabled" change=${(/** @type {boolean} */ on) => (on || key.access_key !== session.access_key ? turn(key, on) : setDoomed(["disable", key]))} />
                    <button class="button" onClick=${() => setDoomed(["rotate", key])}>Rotate secret</button>`
                : !key.enabled && html`<${Tag} text="Disabled" kind="bad" />`}
            ${mayChange && html`<button class="quiet" aria-label=${`Delete access key ${key.access_key}`} onClick=${() => setDoomed(["delete", key])}><${Icon} name="trash" /></button>`}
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
