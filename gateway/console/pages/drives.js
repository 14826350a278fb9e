// The erasure coding scheme, what may fail, and the drives of all nodes.

import { html } from "../vendor/htm-preact.js";
import { ask } from "../lib/api.js";
import { Findings } from "../lib/findings.js";
import { bytes, counted, number } from "../lib/format.js";
import { Bar, Code, Empty, Failure, Head, Loading, Tag, useLoad, useRepeat } from "../lib/ui.js";

/** @typedef {{ id: number | null, node: number, path: string, state: string, capacity: number, free: number | null, fragment_bytes: number, rebuild_bytes: number, errors: number }} Drive */
/** @typedef {import("../lib/findings.js").Finding} Finding */
/** @typedef {{ choice: string, scheme: string | null, overhead: number | null, drive_tolerance: number, node_tolerance: number, data_dir_unprotected?: boolean, packing_blocked: boolean, packed_bytes: number, loose_bytes: number, degraded_bytes: number, unreadable_bytes: number, rebuilding_bytes: number, converting_bytes: number, rebuild?: { text: string }, findings: Finding[], drives: Drive[] }} Erasure */

/** Each request checks every drive and scans all packs. */
const POLL_MS = 10_000;

/** @type {Record<string, "good" | "bad">} */
const STATE_KINDS = { online: "good", "read-only": "bad", offline: "bad", lost: "bad", unusable: "bad" };

/** @param {{ erasure: Erasure }} props */
function Summary({ erasure }) {
  const { scheme, choice, overhead, drive_tolerance: drives, node_tolerance: nodes } = erasure;
  const pending = /** @type {const} */ ([
    ["Degraded", erasure.degraded_bytes],
    ["Unreadable", erasure.unreadable_bytes],
    ["Rebuilding", erasure.rebuilding_bytes],
    ["Converting", erasure.converting_bytes],
  ]);
  return html`<section class="card">
    <h2>Erasure coding</h2>
    <dl class="facts">
      <div><dt>Scheme</dt><dd>${scheme ?? "None"}${choice !== scheme && html`<${Tag} text=${choice} />`}</dd></div>
      <div><dt>Overhead</dt><dd>${overhead === null ? "Nothing packed yet" : `${overhead.toFixed(2)}×`}</dd></div>
      <div><dt>Failure tolerance</dt><dd>${counted(drives, "drive")}${nodes > 0 && ` or ${counted(nodes, "node")}`}${drives > 0 && erasure.data_dir_unprotected && ", but not the data directory"}</dd></div>
      <div><dt>Packed</dt><dd>${bytes(erasure.packed_bytes)}</dd></div>
      <div><dt>Waiting to be packed</dt><dd>${bytes(erasure.loose_bytes)}</dd></div>
      ${pending.map(([name, size]) => size > 0 && html`<div key=${name}><dt>${name}</dt><dd>${bytes(size)}</dd></div>`)}
      ${erasure.rebuild && html`<div><dt>Rebuild progress</dt><dd>${erasure.rebuild.text}</dd></div>`}
    </dl>
  </section>`;
}

/** @param {{ drive: Drive }} props */
function Row({ drive }) {
  const { id, node, path, state, capacity, free, rebuild_bytes: left } = drive;
  return html`<tr>
    <td>${id ?? "–"}</td>
    <td>${node}</td>
    <th scope="row">${path}</th>
    <td><${Tag} text=${state} kind=${STATE_KINDS[state]} /></td>
    <td class="number">${bytes(drive.fragment_bytes)}</td>
    <td class="number">
      ${free === null ? "–" : html`${bytes(free)}<small> of ${bytes(capacity)}</small><${Bar} used=${capacity - free} limit=${capacity} label=${`Usage of drive ${id}`} />`}
    </td>
    <td class="number">${number(drive.errors)}</td>
    <td class="number">${left > 0 ? `${bytes(left)} left` : "–"}</td>
  </tr>`;
}

/** @param {{ drives: Drive[] }} props */
function Drives({ drives }) {
  return html`<section class="card">
    <h2>All drives</h2>
    <div class="scroll" tabindex="0" role="group" aria-label="Table of drives">
      <table class="list drives">
        <thead>
          <tr>
            <th>ID</th><th>Node</th><th>Path</th><th>State</th>
            <th class="number">Used</th><th class="number">Free</th><th class="number">Errors</th><th class="number">Rebuild</th>
          </tr>
        </thead>
        <tbody>
          ${drives.map((drive) => html`<${Row} key=${`${drive.id} ${drive.node} ${drive.path}`} drive=${drive} />`)}
        </tbody>
      </table>
    </div>
  </section>`;
}

/** @param {import("../app.js").PageProps} _props */
export function Page(_props) {
  const { data, error, reload } = useLoad(() => /** @type {Promise<Erasure>} */ (ask("GET", "/admin/v1/erasure")), []);
  useRepeat(reload, POLL_MS);
  const online = data?.drives.filter(({ free }) => free !== null).length;
  return html`<${Head} title="Drives" about=${data && `${online} of ${counted(data.drives.length, "drive")} online`} />
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${data?.drives.length === 0 && html`<${Empty} title="No drives" icon="drive"><${Code} text="minikv drive add PATH" /><//>`}
    ${data &&
    data.drives.length > 0 &&
    html`<${Summary} erasure=${data} /> ${data.findings.length > 0 && html`<${Findings} title="Problems" findings=${data.findings} />`} <${Drives} drives=${data.drives} />`}`;
}
