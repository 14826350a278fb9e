// What tenants stored and transferred in a month, for invoices. Days and months are in UTC.

import { html } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Chart } from "../lib/chart.js";
import { csvLine, saveFile } from "../lib/csv.js";
import { bytes, number } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { go, link } from "../lib/route.js";
import { Empty, LoadStatus, Tag, Warning, useLoad } from "../lib/ui.js";

/** @typedef {{ bytes_in: number, bytes_out: number, reads: number, writes: number }} Traffic */
/** @typedef {Traffic & { tenant: string, id: number, deleted: boolean, gb_months: number }} TenantMonth */
/** @typedef {Traffic & { day: string, stored_bytes: number }} Day */

const KEPT_MONTHS = 25;
/** Those of `minikv usage --csv`. */
const COLUMNS = /** @type {const} */ (["tenant", "gb_months", "bytes_in", "bytes_out", "reads", "writes"]);
const monthName = new Intl.DateTimeFormat("en", { month: "long", year: "numeric", timeZone: "UTC" });
const fraction = new Intl.NumberFormat("en", { maximumFractionDigits: 9 });

/**
 * @param {Date} date
 * @param {number} later months
 */
function monthStart(date, later) {
  return new Date(Date.UTC(date.getUTCFullYear(), date.getUTCMonth() + later));
}

/**
 * Formulas, numbers and most dates begin with something other than a letter. An apostrophe keeps them text.
 * No two rows have the same name, so that no tenant is billed for an earlier one.
 * @param {TenantMonth} one
 * @param {TenantMonth[]} all
 */
function csvRow(one, all) {
  const isReused = one.deleted && all.some((other) => other !== one && other.tenant === one.tenant);
  const name = isReused ? `${one.tenant} (deleted tenant ${one.id})` : one.tenant;
  const cells = { ...one, tenant: name.replace(/^(?![a-z])/i, "'"), gb_months: one.gb_months.toFixed(9) };
  return csvLine(COLUMNS.map((column) => String(cells[column])));
}

/** @param {{ month: string, days: Day[] }} props */
function Days({ month, days }) {
  const [from, to] = [0, 1].map((later) => monthStart(new Date(month), later).getTime() / 1000);
  const points = (/** @type {(day: Day) => number} */ value, /** @type {(day: Day) => number} */ part = () => 0) =>
    days.map((day) => ({ since: Date.parse(day.day) / 1000, at: Date.parse(day.day) / 1000 + 86400, value: value(day), part: part(day) }));
  const total = (/** @type {keyof Traffic} */ field) => days.reduce((sum, day) => sum + day[field], 0);
  const range = { from, to, intervals: true, daily: true };
  return html`<div class="charts">
    <${Chart} ...${range} title="Stored" points=${points((day) => day.stored_bytes)} say=${bytes} binary />
    <${Chart} ...${range} title="Transferred" points=${points((day) => day.bytes_in + day.bytes_out, (day) => day.bytes_out)} legend=${["In", "Out"]} headline=${bytes(total("bytes_in") + total("bytes_out"))} say=${bytes} binary />
    <${Chart} ...${range} title="Requests" points=${points((day) => day.reads + day.writes, (day) => day.writes)} legend=${["Reads", "Writes"]} headline=${number(total("reads") + total("writes"))} say=${number} />
  </div>`;
}

/** @param {{ query: Record<string, string> }} props */
export function MonthlyUsage({ query }) {
  const months = Array.from({ length: KEPT_MONTHS }, (_, ago) => monthStart(new Date(), -ago).toISOString().slice(0, 7));
  const { month = months[0], tenant } = query;
  const loaded = useLoad(() => ask("GET", path`/admin/v1/metering?month=${month}` + (tenant ? path`&tenant=${tenant}` : "")), [month, tenant]);
  /** @type {TenantMonth[]} */
  const tenants = loaded.data?.tenants ?? [];
  const to = (/** @type {Record<string, string>} */ change) => link("usage", "", { ...query, ...change });
  const download = () => saveFile(`usage-${loaded.data.month}.csv`, [csvLine([...COLUMNS]), ...tenants.map((one) => csvRow(one, tenants))]);
  const row = (/** @type {TenantMonth} */ one) =>
    html`<tr key=${one.id}>
      <th scope="row">${tenants.length > 1 && !tenant ? html`<a href=${to({ tenant: one.tenant })}>${one.tenant}</a>` : one.tenant} ${one.deleted && html`<${Tag} text="Deleted" />`}</th>
      ${[fraction.format(one.gb_months), bytes(one.bytes_in), bytes(one.bytes_out), number(one.reads), number(one.writes)].map((cell) => html`<td class="number">${cell}</td>`)}
    </tr>`;
  return html`<section class="card">
    <header>
      <h2>${tenant ? `Monthly usage of ${tenant}` : "Monthly usage"}</h2>
      ${tenant && html`<a href=${to({ tenant: "" })}>All tenants</a>`}
      <select aria-label="Month" value=${month} onChange=${(/** @type {any} */ event) => go(to({ month: event.target.value }))}>
        ${months.map((one) => html`<option key=${one} value=${one}>${monthName.format(new Date(one))}</option>`)}
      </select>
      <button class="button" disabled=${tenants.length === 0} onClick=${download}><${Icon} name="download" />Download CSV</button>
    </header>
    <${LoadStatus} of=${loaded} />
    <${Warning}>${loaded.data?.warnings.map((/** @type {string} */ warning) => `Warning: ${warning}.`).join(" ")}<//>
    ${loaded.data && tenants.length === 0 && html`<${Empty} title="No usage in this month" icon="chart" />`}
    ${tenants.length > 0 &&
    html`<${Days} month=${loaded.data.month} days=${loaded.data.days} />
      <p class="soft">Days are in UTC. Denied requests, root's requests and backups are not counted.${!loaded.data.complete && " These figures are not final yet."}</p>
      <div class="scrolls" role="region" aria-label="Totals" tabindex="0">
        <table class="list wrapping">
          <thead><tr><th>Tenant</th>${["GB-months", "In", "Out", "Reads", "Writes"].map((title) => html`<th class="number">${title}</th>`)}</tr></thead>
          <tbody>${tenants.map(row)}</tbody>
        </table>
      </div>`}
  </section>`;
}
