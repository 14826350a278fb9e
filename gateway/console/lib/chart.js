// A time series chart with a text alternative for screen readers.

import { html, useState } from "../vendor/htm-preact.js";
import { exactTime } from "./format.js";

/** @typedef {{ at: number, value: number, part?: number, since?: number }} Point Times are Unix time in seconds. */

const WIDTH = 600;
const HEIGHT = 120;

/**
 * Rounds up to 1, 2 or 5 times a power of ten. With `binary`, rounds in units of KiB, MiB and so on.
 *
 * @param {number} value
 * @param {boolean} binary
 */
function roundUp(value, binary) {
  const unit = binary && value >= 1 ? 1024 ** Math.floor(Math.log2(value) / 10) : 1;
  const ten = 10 ** Math.floor(Math.log10(Math.max(1, value / unit)));
  return ten * unit * ([1, 2, 5].find((one) => one * ten * unit >= value) ?? 10);
}

const hour = new Intl.DateTimeFormat("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
const day = new Intl.DateTimeFormat("en", { day: "numeric", month: "short" });
const utcDay = new Intl.DateTimeFormat("en", { day: "numeric", month: "short", timeZone: "UTC" });

/**
 * With `per`, each point is a count from `since` to `at`, and the chart shows the rate per `per` seconds. With `intervals`, a point's
 * value applies from `since` to `at`. Otherwise it applies until the next point. A point's `part` is drawn over it in a stronger color, and
 * `legend` names the value and the part. With `daily`, the intervals are UTC days, and `to` need not be the present.
 *
 * @param {{ title: string, points: Point[], from: number, to: number, say: (value: number) => string, per?: number, intervals?: boolean, binary?: boolean, headline?: string, legend?: [string, string], alarming?: boolean, daily?: boolean }} props
 */
export function Chart({ title, points, from, to, say, per, intervals = per !== undefined, binary = false, headline = "", legend, alarming = false, daily = false }) {
  const [near, setNear] = useState(/** @type {Point | undefined} */ (undefined));
  const before = points.findLast(({ at }) => at <= from);
  const after = points.filter(({ at }) => at > from && at <= to);
  const scaled = (/** @type {Point} */ { at, since = from, value, part = 0 }) => {
    const factor = per ? per / Math.max(1, at - since) : 1;
    return { at, since: Math.max(from, since), value: value * factor, part: part * factor };
  };
  /** @type {Point[]} */
  const seen = intervals ? after.map(scaled) : before ? [{ ...before, at: from }, ...after] : after;
  if (seen.length === 0) {
    return html`<figure class="chart"><figcaption><b>${title}</b></figcaption><p class="soft blank">No data for this time range.</p></figure>`;
  }
  const values = seen.map(({ value }) => value);
  const [most, last] = [Math.max(...values), values[values.length - 1]];
  const top = roundUp(most, binary);
  const x = (/** @type {number} */ at) => (((at - from) / (to - from)) * WIDTH).toFixed(1);
  const y = (/** @type {number} */ value) => (HEIGHT - (value / top) * (HEIGHT - 4)).toFixed(1);
  const line = `${seen.map(({ at, value }, turn) => (turn === 0 ? `M${x(at)} ${y(value)}` : `H${x(at)}V${y(value)}`)).join("")}H${WIDTH}`;
  const bars = (/** @type {"value" | "part"} */ field) => seen.map((one) => `M${x(one.since ?? one.at)} ${HEIGHT}V${y(one[field] ?? 0)}H${x(one.at)}V${HEIGHT}Z`).join("");
  const look = (/** @type {PointerEvent} */ event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    const at = from + ((event.clientX - box.left) / box.width) * (to - from);
    setNear(intervals ? seen.find((one) => one.at >= at && (one.since ?? at) <= at) : (seen.findLast((one) => one.at <= at) ?? seen[0]));
  };
  const tick = (/** @type {number} */ at) => (daily ? utcDay : to - from > 2 * 86400 ? day : hour).format(new Date(at * 1000));
  const when = (/** @type {Point} */ { at }) => (daily ? tick(at - 1) : to - from > 86400 ? exactTime(at * 1000) : tick(at));
  const words = intervals ? `maximum ${say(most)}` : `${say(values[0])} on ${exactTime(seen[0].at * 1000)}, ${say(last)} now, maximum ${say(most)}`;
  return html`<figure class=${alarming ? "chart alarming" : "chart"}>
    <figcaption>
      <b>${title}</b>
      <span class=${near ? "soft" : ""}>${near ? `${say(near.value)}, ${when(near)}` : intervals ? headline : say(last)}</span>
    </figcaption>
    <div class="plot">
      <svg viewBox=${`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label=${`${title}: ${words}`} onPointerMove=${look} onPointerLeave=${() => setNear(undefined)}>
        <path class="rule" d=${`M0 4H${WIDTH}M0 ${HEIGHT / 2 + 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}`} />
        ${intervals
          ? html`<path class="bars" d=${bars("value")} />${legend && html`<path class="part" d=${bars("part")} />`}`
          : html`<path class="area" d=${`${line}V${HEIGHT}H${x(seen[0].at)}Z`} /><path class="line" d=${line} /><path class="dot" d=${`M${WIDTH} ${y(last)}h0`} />`}
      </svg>
      <small aria-hidden="true">${say(top)}</small>
    </div>
    <div class="times" aria-hidden="true">
      ${[0, 1 / 3, 2 / 3].map((part) => html`<small key=${part}>${tick(from + part * (to - from))}</small>`)}<small>${daily ? tick(to - 1) : "now"}</small>
    </div>
    ${legend && html`<p class="legend" aria-hidden="true"><i class="bars"></i>${legend[0]}<i class="part"></i>${legend[1]}</p>`}
  </figure>`;
}
