// Charts of this server's S3 requests: rate, latency and errors.

import { html, useState } from "../vendor/htm-preact.js";
import { Chart } from "../lib/chart.js";
import { number, rounded } from "../lib/format.js";

/** @typedef {{ at: number, requests: number, client_errors: number, server_errors: number, p50_ms: number | null, p99_ms: number | null }} Sample */

const RANGES = { 900: "15 minutes", 3600: "1 hour" };

/** @param {number} value */
function milliseconds(value) {
  return value < 1000 ? `${rounded(value)} ms` : `${rounded(value / 1000)} s`;
}

/** @param {{ traffic: { step_seconds: number, samples: Sample[] } }} props */
export function Traffic({ traffic }) {
  const [range, setRange] = useState(900);
  // The newest sample tells the server's time, which may differ from the browser's.
  const to = traffic.samples.at(-1)?.at ?? Date.now() / 1000;
  const axis = { from: to - range, to };
  const samples = traffic.samples.filter(({ at }) => at > axis.from).map((sample) => ({ ...sample, since: sample.at - traffic.step_seconds }));
  const requests = samples.map((sample) => ({ ...sample, value: sample.requests }));
  const errors = samples.map((sample) => ({ ...sample, value: sample.client_errors + sample.server_errors, part: sample.server_errors }));
  const latency = samples.flatMap((sample) => (sample.p99_ms === null ? [] : [{ ...sample, value: sample.p99_ms, part: sample.p50_ms }]));
  const total = (/** @type {{ value: number }[]} */ points) => `${number(points.reduce((sum, { value }) => sum + value, 0))} total`;
  const latest = latency.at(-1);
  return html`<section class="card" aria-label="Requests">
    <header>
      <h2>S3 requests to this server</h2>
      <select aria-label="Time range" value=${range} onChange=${(/** @type {any} */ event) => setRange(Number(event.target.value))}>
        ${Object.entries(RANGES).map(([seconds, words]) => html`<option key=${seconds} value=${seconds}>${words}</option>`)}
      </select>
    </header>
    <div class="charts">
      <${Chart} title="Requests per second" points=${requests} ...${axis} say=${rounded} per=${1} headline=${total(requests)} />
      <${Chart} title="Latency" points=${latency} ...${axis} say=${milliseconds} intervals legend=${["p99", "p50"]} headline=${latest && `latest p99 ${milliseconds(latest.value)}`} />
      <${Chart} title="Errors per second" points=${errors} ...${axis} say=${rounded} per=${1} alarming legend=${["Client (4xx)", "Server (5xx)"]} headline=${total(errors)} />
    </div>
  </section>`;
}
