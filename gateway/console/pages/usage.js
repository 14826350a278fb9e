// Current storage usage, usage history and quotas.
//
// Elsewhere: the usage for invoices (`monthly-usage`).

import { html, useState } from "../vendor/htm-preact.js";
import { ask } from "../lib/api.js";
import { Chart } from "../lib/chart.js";
import { bytes, counted, number, rounded } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { QuotaForm } from "../lib/quota.js";
import { go, link } from "../lib/route.js";
import { Bar, Empty, Failure, Head, Loading, Tabs, useLoad, useRepeat } from "../lib/ui.js";
import { MonthlyUsage } from "./monthly-usage.js";

/** @typedef {import("../lib/quota.js").Quota} Quota */
/** @typedef {Quota & { buckets: Quota[] }} Tenant */
/** @typedef {{ at: number, bytes: number, objects: number, requests?: number, since?: number }} Point */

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
  const from = to - SPANS[span][1];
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
        ${!bucket && !tenant && requests.length > 0 && html`<${Chart} title="Requests per minute" points=${requests} from=${from} to=${to} say=${rounded} per=${60} />`}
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
function CurrentUsage({ route, session }) {
  const { data, error, reload } = useLoad(() => ask("GET", "/admin/v1/usage"), []);
  const [limits, setLimits] = useState(/** @type {["tenants" | "buckets", Quota] | undefined} */ (undefined));
  useRepeat(reload, 5000);
  const tenants = /** @type {Tenant[]} */ (data?.tenants ?? []);
  const stored = tenants.reduce((sum, tenant) => sum + tenant.bytes, 0);
  const objects = tenants.reduce((sum, tenant) => sum + tenant.objects, 0);
  const mayLimit = session.can.includes("minikv:ManageQuotas");
  const shown = tenants.filter((tenant) => tenant.buckets.length > 0 || tenant.bytes > 0 || (mayLimit && tenants.length > 1));
  return html`${data && html`<p class="tools soft">${bytes(stored)} in ${counted(objects, "object")}, including all versions</p>`}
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
          : html`<table class="list stacked">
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
    ${limits && html`<${QuotaForm} kind=${limits[0]} quota=${limits[1]} close=${() => setLimits(undefined)} reload=${reload} />`}`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ route, session }) {
  const open = route.query.show === "month" ? "month" : "";
  return html`<${Head} title="Usage" />
    <${Tabs} label="Usage" tabs=${[["", "Current"], ["month", "By month"]]} open=${open} choose=${(/** @type {string} */ show) => go(link("usage", "", { show }))} />
    <div role="tabpanel">${open ? html`<${MonthlyUsage} query=${route.query} />` : html`<${CurrentUsage} route=${route} session=${session} />`}</div>`;
}
