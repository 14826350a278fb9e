// The bucket list. A bucket's objects are shown by `objects/`, and its settings by `settings/`.

import { html, useState } from "../vendor/htm-preact.js";
import { Refused, ask } from "../lib/api.js";
import { Form } from "../lib/dialogs.js";
import { TextField } from "../lib/fields.js";
import { bytes, exactTime, number, time } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { PublicBadge } from "../lib/public.js";
import { go, link } from "../lib/route.js";
import { listBuckets } from "../lib/s3.js";
import { Bar, Empty, Failure, Head, Loading, Search, useLoad } from "../lib/ui.js";
import { Changes } from "../objects/changes.js";
import { Folder } from "../objects/folder.js";
import { Rewind } from "../objects/rewind.js";
import { Settings } from "../settings/page.js";
import { CreateBucket } from "./create-bucket.js";

/** @typedef {import("../app.js").PageProps} PageProps */

/**
 * @typedef {object} Bucket
 * @property {string} name
 * @property {string} created
 * @property {string} [owner]
 * @property {{ bytes: number, current_objects: number, limit_bytes?: number }} [usage]
 * @property {import("../lib/public.js").PublicAccess} [access]
 */

/** @param {import("../lib/api.js").Session} session */
async function publicBuckets(session) {
  try {
    return session.can.includes("s3:ListAllMyBuckets") ? (await ask("GET", "/console/v1/public-access")).buckets : {};
  } catch (error) {
    // The permission ends with the user's last grant, which may have been revoked since the page loaded.
    if (error instanceof Refused && error.status === 403) return {};
    throw error;
  }
}

/**
 * Root sees the buckets of all owners. Sizes and object counts require permission to read usage.
 *
 * @param {import("../lib/api.js").Session} session
 * @returns {Promise<Bucket[]>}
 */
async function load(session) {
  const all = session.root ? ask("GET", "/admin/v1/buckets").then(({ buckets }) => buckets) : listBuckets();
  const usage = session.can.includes("minikv:ReadUsage") ? ask("GET", "/admin/v1/usage") : { tenants: [] };
  const [buckets, { tenants }, exposed] = await Promise.all([all, usage, publicBuckets(session)]);
  const access = new Map(Object.entries(exposed));
  const known = new Map(tenants.flatMap((/** @type {any} */ tenant) => tenant.buckets.map((/** @type {any} */ one) => [one.name, one])));
  return buckets.map((/** @type {Bucket} */ bucket) => ({ ...bucket, usage: known.get(bucket.name), access: access.get(bucket.name) }));
}

/** For a bucket that the list lacks. @param {{ close: () => void }} props */
function OpenByName({ close }) {
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = async ({ name }) => go(link("buckets", `${name.trim().replace(/\/$/, "")}/`));
  return html`<${Form} title="Open a bucket" action="Open" close=${close} send=${send}>
    <${TextField} label="Bucket name" name="name" hint="For example, a bucket that another tenant shares with you." required autofocus />
  <//>`;
}

/** @param {{ buckets: Bucket[] }} props */
function Table({ buckets }) {
  const [hasUsage, hasOwners] = [buckets.some(({ usage }) => usage), new Set(buckets.map(({ owner }) => owner)).size > 1];
  return html`<table class="list">
    <thead>
      <tr>
        <th>Name</th>
        ${hasOwners && html`<th class="wide">Owner</th>`}
        ${hasUsage && html`<th class="number wide">Objects</th><th class="number">Size</th>`}
        <th class="number wide">Created</th>
      </tr>
    </thead>
    <tbody>
      ${buckets.map(
        ({ name, created, owner, usage, access }) =>
          html`<tr key=${name}>
            <th scope="row">
              <a class="row" href=${link("buckets", `${name.replace("/", ":")}/`)}><${Icon} name="buckets" /><span class="name">${name}</span><${PublicBadge} access=${access} /></a>
            </th>
            ${hasOwners && html`<td class="wide soft">${owner}</td>`}
            ${hasUsage &&
            html`<td class="number wide">${usage && number(usage.current_objects)}</td>
              <td class="number">${usage && bytes(usage.bytes)}<${Bar} used=${usage?.bytes ?? 0} limit=${usage?.limit_bytes} label=${`Quota usage for ${name}`} /></td>`}
            <td class="number wide soft" title=${exactTime(created)}>${time(created)}</td>
          </tr>`,
      )}
    </tbody>
  </table>`;
}

/** @param {PageProps} props */
function Buckets({ session }) {
  const { data, error, reload } = useLoad(() => load(session), []);
  const [creates, setCreates] = useState(false);
  const [opens, setOpens] = useState(false);
  const [wanted, setWanted] = useState("");
  const mayCreate = session.can.includes("s3:CreateBucket");
  const create = mayCreate && html`<button class="button primary" onClick=${() => setCreates(true)}><${Icon} name="plus" />Create bucket</button>`;
  const found = data?.filter(({ name }) => name.includes(wanted.trim().toLowerCase()));
  return html`<${Head} title="Buckets">
      ${data && data.length > 8 && html`<${Search} label="Find buckets by name" text=${wanted} change=${setWanted} />`}
      ${!session.root && html`<button class="button" onClick=${() => setOpens(true)}>Open by name</button>`} ${data?.length !== 0 && create}
    <//>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${data?.length === 0 &&
    html`<${Empty} title="No buckets yet" icon="buckets">
      <p>${mayCreate ? "Buckets are containers for objects. Create one to get started." : "Ask your administrator for access to a bucket, or open one by name."}</p>
      ${create}
    <//>`}
    ${found && found.length > 0 && html`<${Table} buckets=${found} />`}
    ${found?.length === 0 && data?.length !== 0 && html`<p class="soft">No buckets match your search.</p>`}
    ${opens && html`<${OpenByName} close=${() => setOpens(false)} />`}
    ${creates && html`<${CreateBucket} session=${session} reload=${reload} close=${() => setCreates(false)} />`}`;
}

/** @param {PageProps} props */
export function Page({ route, session }) {
  if (!route.rest) return html`<${Buckets} route=${route} session=${session} />`;
  const slash = route.rest.indexOf("/");
  const bucket = slash < 0 ? route.rest : route.rest.slice(0, slash);
  // Without its final slash, "logs" would also cover "logs-old/".
  const prefix = slash < 0 ? "" : route.rest.slice(slash + 1).replace(/[^/]$/, "$&/");
  if (route.query.show === "settings") return html`<${Settings} key=${bucket} bucket=${bucket} tab=${route.query.tab} session=${session} />`;
  if (route.query.show === "rewind") return html`<${Rewind} key=${route.rest} bucket=${bucket} prefix=${prefix} query=${route.query} session=${session} />`;
  if (route.query.show === "changes") return html`<${Changes} key=${bucket} bucket=${bucket} prefix=${prefix} />`;
  return html`<${Folder} key=${`${bucket}/${prefix}`} bucket=${bucket} prefix=${prefix} query=${route.query} session=${session} />`;
}
