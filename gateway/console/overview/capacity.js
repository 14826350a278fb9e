// The trend of the stored data, and the disk usage of each node.

import { html } from "../vendor/htm-preact.js";
import { Chart } from "../lib/chart.js";
import { presentNodes } from "../lib/cluster.js";
import { bytes, counted, duration } from "../lib/format.js";
import { Bar, Tag } from "../lib/ui.js";

/** @typedef {import("./health.js").Reports} Reports */
/** @typedef {{ name: string, capacity: number, free: number, isOffline?: boolean }} Disk A capacity of 0 means that it is unknown. */

const DAY = 86400;
const WEEK = 7 * DAY;

/**
 * @param {Reports} reports
 * @returns {Disk[]} the file systems of the data directories
 */
function nodeDisks({ status, cluster }) {
  const sizes = (/** @type {any} */ disk) => ({ capacity: disk?.capacity_bytes ?? 0, free: disk?.free_bytes ?? 0 });
  if (!cluster) return [{ name: "Data directory", ...sizes(status.disk) }];
  return presentNodes(cluster).map(({ id, up, disk }) => ({ name: `Node ${id}`, isOffline: !up, ...sizes(disk) }));
}

/**
 * @param {Reports} reports
 * @returns {Disk[]} the online drives, summed by node
 */
function nodeDrives({ erasure, cluster }) {
  const online = erasure?.drives.filter(({ free }) => free !== null) ?? [];
  return [...Map.groupBy(online, ({ node }) => node)].map(([node, drives]) => ({
    name: `${counted(drives.length, "drive")}${cluster ? ` of node ${node}` : ""}`,
    capacity: drives.reduce((sum, { capacity }) => sum + capacity, 0),
    free: drives.reduce((sum, { free }) => sum + (free ?? 0), 0),
  }));
}

/**
 * Extrapolates the last week linearly.
 *
 * @param {import("../lib/chart.js").Point[]} points the last one is the present
 * @param {number} usable how many more bytes of objects fit
 */
function describeTrend(points, usable) {
  const last = points[points.length - 1];
  const first = points.findLast(({ at }) => at <= last.at - WEEK) ?? points[0];
  const days = Math.min(WEEK, last.at - first.at) / DAY;
  if (days < 1) return "A trend needs one day of history.";
  const daily = Math.round((last.value - first.value) / days);
  if (daily <= 0) return daily === 0 ? "The amount of data is steady." : `Shrinking by ${bytes(-daily)} per day.`;
  const left = usable / daily;
  return `Growing by ${bytes(daily)} per day. At this rate, free space lasts ${left > 365 ? "more than a year" : `about ${duration(left * DAY)}`}.`;
}

/** @param {{ disk: Disk }} props */
function DiskUsage({ disk: { name, capacity, free, isOffline } }) {
  if (capacity === 0) return html`<li><span>${name}</span><${Tag} text=${isOffline ? "Offline" : "Unknown"} kind=${isOffline ? "bad" : ""} /></li>`;
  return html`<li>
    <span>${name}</span><span class="soft">${bytes(capacity - free)} of ${bytes(capacity)} used</span>
    <${Bar} used=${capacity - free} limit=${capacity} label=${`Disk usage: ${name}`} />
  </li>`;
}

/** @param {{ reports: Reports, history?: import("../pages/usage.js").Point[] }} props */
export function Capacity({ reports, history }) {
  const { tenants, summary } = reports;
  const [disks, drives] = [nodeDisks(reports), nodeDrives(reports)];
  const stored = tenants?.reduce((sum, tenant) => sum + tenant.bytes, 0) ?? 0;
  const now = Math.ceil(Date.now() / 1000);
  const points = [...(history ?? []).map((point) => ({ at: point.at, value: point.bytes })), { at: now, value: stored }];
  return html`<section class="card" aria-label="Capacity">
    <h2>Capacity</h2>
    <div class="charts">
      <div>
        <p class="soft">Raw space, which includes redundancy, reserves and other files.</p>
        <ul class="disks">${[...disks, ...drives].map((disk) => html`<${DiskUsage} key=${disk.name} disk=${disk} />`)}</ul>
      </div>
      ${tenants &&
      history &&
      html`<div>
        <${Chart} title="Stored in the last 7 days" points=${points} from=${now - WEEK} to=${now} say=${bytes} binary />
        ${summary.space.free_bytes !== null && html`<small>${describeTrend(points, summary.space.free_bytes)}</small>`}
      </div>`}
    </div>
  </section>`;
}
