// Current storage usage, usage history and quotas.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Chart } from "../lib/chart.js";
import { bytes, counted, exactBytes, number, readBytes } from "../lib/format.js";
import { go, link } from "../lib/route.js";
import { Bar, Empty, Failure, Field, Form, Head, Icon, Loading, tell, useLoad, useRepeat } from "../lib/ui.js";

/** @typedef {{ name: string, bytes: number, objects: number, limit_bytes?: number, limit_objects?: number }} Quota */
/** @typedef {Quota & { buckets: Quota[] }} Tenant */
/** @typedef {{ at: number, bytes: number, objects: number, requests?: number, since?: number }} Point */

// ---- quotas ----

/**
 * The object limit implied by a quota that sets only a size. Must match core/base/src/types/quota.rs.
 *
 * @param {number} size
 */
function objectsFor(size) {
  return Math.max(1000, Math.floor(size / 1024));
}

/** @param {{ kind: "tenants" | "buckets", quota: Quota, close: () => void, reload: () => void }} props */
function Limit({ kind, quota, close, reload }) {
  const { name, limit_bytes: size, limit_objects: objects } = quota;
  const isLimited = size !== undefined || objects !== undefined;
  const comesAlong = size !== undefined && objects === objectsFor(size);
  const where = path`/admin/v1/quotas/${kind}/${name}`;
  const done = (/** @type {string} */ words) => {
    tell(words);
    reload();
    close();
  };
  const remove = async () => {
    await ask("DELETE", where);
    done(`Removed the quota for "${name}".`);
  };
  const send = async (/** @type {Record<string, string>} */ fields) => {
    const asked = new URLSearchParams();
    if (fields.bytes.trim()) {
      const wanted = readBytes(fields.bytes);
      if (wanted === null) throw new Error("Invalid size. Enter a value such as 500 MiB, 10 GiB or 2 TB.");
      asked.set("bytes", String(wanted));
    }
    if (fields.objects.trim()) asked.set("objects", fields.objects.trim());
    if (asked.size > 0) {
      await ask("PUT", `${where}?${asked}`);
      done(`Saved the quota for "${name}".`);
    } else if (isLimited) await remove();
    else throw new Error("Enter a size, a number of objects, or both.");
  };
  return html`<${Form}
    title=${`Quota for ${name}`}
    action="Save"
    close=${close}
    send=${send}
    aside=${isLimited && html`<${Removal} work=${remove} />`}
  >
    <p class="soft">Quotas are enforced exactly. Existing data is kept even if it exceeds the quota. With a quota of 0, no data can be added.</p>
    <${Field} label="Maximum size" hint=${`Currently ${bytes(quota.bytes)}. Leave blank for no size limit.`}>
      <input name="bytes" defaultValue=${size === undefined ? "" : exactBytes(size)} placeholder="10 GiB" autofocus autocomplete="off" />
    <//>
    <${Field} label="Maximum objects" hint=${`Currently ${number(quota.objects)}, including all versions. Leave blank to allow one object per KiB of the maximum size (at least 1,000).`}>
      <input name="objects" type="number" min="0" step="1" defaultValue=${comesAlong ? "" : (objects ?? "")} />
    <//>
  <//>`;
}

/** @param {{ work: () => Promise<void> }} props */
function Removal({ work }) {
  const [error, setError] = useState("");
  const remove = () => work().catch((/** @type {Error} */ failed) => setError(failed.message));
  return html`<button type="button" class="button danger" onClick=${remove}>Remove quota</button>${error && html`<span class="refused" role="alert">${error}</span>`}`;
}

// ---- usage history ----

const SPANS = /** @type {const} */ ({ day: ["24 hours", 86400], week: ["7 days", 7 * 86400], weeks: ["5 weeks", 35 * 86400] });

/** @param {{ tenants: Tenant[], query: Record<string, string> }} props */
function OverTime({ tenants, query }) {
  const { tenant, bucket } = query;
  const span = query.span in SPANS ? /** @type {keyof typeof SPANS} */ (query.span) : "day";
  const about = new URLSearchParams(bucket ? { bucket } : tenant ? { tenant } : {});
  const { data, error, reload } = useLoad(() => ask("GET", `/admin/v1/usage/history?${about}`), [bucket, tenant]);
  useRepeat(reload, 60_000);
  const buckets = tenants.flatMap((one) => one.buckets);
  const now = bucket ? buckets.filter(({ name }) => name === bucket) : tenants.filter(({ name }) => !tenant || name === tenant);
  const to = Math.ceil(Date.now() / 1000);
  /** @type {Point[]} */
  const points = data?.points ?? [];
  const level = (/** @type {"bytes" | "objects"} */ what) => [
    ...points.map((point) => ({ at: point.at, value: point[what] })),
    { at: to, value: now.reduce((sum, one) => sum + one[what], 0) },
  ];
  const requests = points.flatMap(({ at, since, requests }) => (requests ? [{ at, since, value: requests }] : []));
  const choose = (/** @type {any} */ event) => {
    const [kind, ...name] = event.target.value.split(" ");
    go(link("usage", "", { [kind]: name.join(" "), span: query.span }));
  };
  // If the history is shorter than the range, stretch it to fill the chart.
  const from = Math.max(to - SPANS[span][1], Math.min(points[0]?.at ?? to, to - 3600));
  return html`<section class="card">
    <header>
      <h2>Usage history</h2>
      <select aria-label="Scope" onChange=${choose}>
        <option value="all" selected=${!bucket && !tenant}>All buckets</option>
        ${tenants.length > 1 && tenants.map(({ name }) => html`<option key=${name} value=${`tenant ${name}`} selected=${name === tenant}>Tenant ${name}</option>`)}
        ${buckets.map(({ name }) => html`<option key=${name} value=${`bucket ${name}`} selected=${name === bucket}>${name}</option>`)}
      </select>
      <select aria-label="Time range" onChange=${(/** @type {any} */ event) => go(link("usage", "", { ...query, span: event.target.value }))}>
        ${Object.entries(SPANS).map(([name, [words]]) => html`<option key=${name} value=${name} selected=${name === span}>${words}</option>`)}
      </select>
    </header>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${data &&
    html`<div class="charts">
        <${Chart} title="Size" points=${level("bytes")} from=${from} to=${to} say=${bytes} binary />
        <${Chart} title="Objects" points=${level("objects")} from=${from} to=${to} say=${number} />
        ${!bucket && !tenant && requests.length > 0 && html`<${Chart} title="Requests per minute" points=${requests} from=${from} to=${to} say=${(/** @type {number} */ count) => (count < 10 ? String(Math.round(count * 10) / 10) : number(Math.round(count)))} per=${60} />`}
      </div>
      ${!bucket && !tenant && requests.length > 0 && html`<p class="soft">Request counts include only the server that you are connected to.</p>`}`}
  </section>`;
}

// ---- current usage ----

/** @param {{ quota: Quota, most: number, mayLimit: boolean, change: () => void, to?: string }} props */
function Line({ quota, most, mayLimit, change, to }) {
  const { name, limit_bytes: limit, limit_objects: objects } = quota;
  return html`<tr>
    <th scope="row">${to ? html`<a href=${to}>${name}</a>` : name}</th>
    <td class="share">
      ${limit !== undefined ? html`<${Bar} used=${quota.bytes} limit=${limit} label=${`Quota usage for ${name}`} />` : quota.bytes > 0 && html`<span class="size" style=${{ width: `${(100 * quota.bytes) / (most || 1)}%` }}></span>`}
    </td>
    <td class="number">${bytes(quota.bytes)}${limit !== undefined && html`<small> of ${bytes(limit)}</small>`}</td>
    <td class="number wide">${number(quota.objects)}${objects !== undefined && html`<small> of ${number(objects)}</small>`}</td>
    <td class="number">
      <a class="quiet" href=${link("usage", "", { bucket: name })} aria-label=${`Usage history for ${name}`} title="Usage history"><${Icon} name="chart" /></a>
      ${mayLimit && html`<button class="button" aria-label=${`Edit quota for ${name}`} onClick=${change}>Quota</button>`}
    </td>
  </tr>`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ route, session }) {
  const { data, error, reload } = useLoad(() => ask("GET", "/admin/v1/usage"), []);
  const [limits, setLimits] = useState(/** @type {["tenants" | "buckets", Quota] | undefined} */ (undefined));
  useRepeat(reload, 5000);
  const tenants = /** @type {Tenant[]} */ (data?.tenants ?? []);
  const stored = tenants.reduce((sum, tenant) => sum + tenant.bytes, 0);
  const objects = tenants.reduce((sum, tenant) => sum + tenant.objects, 0);
  const mayLimit = session.can.includes("minikv:ManageQuotas");
  const shown = tenants.filter((tenant) => tenant.buckets.length > 0 || tenant.bytes > 0 || (mayLimit && tenants.length > 1));
  return html`<${Head} title="Usage" about=${data && `${bytes(stored)} in ${counted(objects, "object")}, including all versions`} />
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${data && shown.length === 0 && html`<${Empty} title="No data stored yet" icon="chart"><p><a href=${link("buckets")}>Create a bucket</a> and upload objects to see usage.</p><//>`}
    ${shown.length > 0 && html`<${OverTime} tenants=${tenants} query=${route.query} />`}
    ${shown.map((tenant) => {
      const most = Math.max(...tenant.buckets.map((bucket) => bucket.bytes));
      const sorted = [...tenant.buckets].sort((one, other) => other.bytes - one.bytes);
      return html`<section class="card" key=${tenant.name}>
        <header>
          <h2>${tenant.name}</h2>
          <span class="soft">${bytes(tenant.bytes)}${tenant.limit_bytes !== undefined && ` of ${bytes(tenant.limit_bytes)}`}</span>
          ${mayLimit && html`<button class="button" aria-label=${`Edit quota for tenant ${tenant.name}`} onClick=${() => setLimits(["tenants", tenant])}>Quota</button>`}
        </header>
        <${Bar} used=${tenant.bytes} limit=${tenant.limit_bytes} label=${`Quota usage for ${tenant.name}`} />
        ${sorted.length === 0
          ? html`<p class="soft">This tenant has no buckets.</p>`
          : html`<table class="list">
              <thead><tr><th>Bucket</th><th class="share"><span class="unseen">Relative usage</span></th><th class="number">Size</th><th class="number wide">Objects</th><th><span class="unseen">Actions</span></th></tr></thead>
              <tbody>
                ${sorted.map(
                  (bucket) =>
                    html`<${Line}
                      key=${bucket.name}
                      quota=${bucket}
                      most=${most}
                      mayLimit=${mayLimit}
                      change=${() => setLimits(["buckets", bucket])}
                      to=${bucket.name.includes("/") ? undefined : link("buckets", `${bucket.name}/`)}
                    />`,
                )}
              </tbody>
            </table>`}
      </section>`;
    })}
    ${limits && html`<${Limit} kind=${limits[0]} quota=${limits[1]} close=${() => setLimits(undefined)} reload=${reload} />`}`;
}
