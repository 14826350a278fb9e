// Live cluster status: nodes, replica placement, leaders and pending changes.

import { html } from "../vendor/htm-preact.js";
import { Refused, ask } from "../lib/api.js";
import { bytes, counted, duration, number } from "../lib/format.js";
import { Bar, Code, Failure, Head, Loading, Tag, useLoad, useRepeat } from "../lib/ui.js";

/** @typedef {{ id: number, state: string, zone: string, address: string, up: boolean, disk?: { used_bytes: number, free_bytes: number }, disk_full: boolean, trouble?: string, clock_error_ms?: number, groups: number[] }} Node */
/** @typedef {{ id: number, leader?: number, quorum: boolean, placed: number[], members: Record<string, string>, settled: boolean, missing_copies: Record<string, number> }} Group */
/** @typedef {{ this: number, quorum: boolean, nodes: Node[], groups: Group[], copies: number, replicas: number, waiting: string[] }} Cluster */

/** @returns {Promise<{ status: any, cluster: Cluster | null }>} */
async function load() {
  const alone = (/** @type {unknown} */ error) => {
    if (error instanceof Refused && error.code === "NotInCluster") return null;
    throw error;
  };
  const [status, cluster] = await Promise.all([ask("GET", "/admin/v1/status"), ask("GET", "/admin/v1/cluster?partial=true").catch(alone)]);
  return { status, cluster };
}

/**
 * @param {Group} group
 * @param {number} node
 * @returns {[string, string]} the CSS class and the label
 */
function place(group, node) {
  const role = group.members[node];
  const missing = group.missing_copies[node];
  if (group.leader === node) return ["leads", "Leader"];
  if (role === "learner") return ["comes", "Learner (catching up)"];
  if (missing) return ["comes", `Fetching ${counted(missing, "missing chunk")}`];
  if (role === "voter" || (group.placed.includes(node) && group.settled)) return ["holds", "Follower"];
  return group.placed.includes(node) ? ["comes", "Planned replica"] : ["", ""];
}

/** @param {{ cluster: Cluster }} props */
function Groups({ cluster }) {
  const nodes = cluster.nodes.filter(({ state }) => state !== "gone");
  return html`<section class="card">
    <h2>Raft groups</h2>
    <p class="soft">Data is partitioned into Raft groups. Each group is stored on ${cluster.copies} nodes, one of which is its leader.</p>
    <div class="scroll">
      <table class="grid">
        <thead>
          <tr><th>Group</th>${nodes.map(({ id }) => html`<th key=${id}>Node ${id}</th>`)}</tr>
        </thead>
        <tbody>
          ${cluster.groups.map(
            (group) =>
              html`<tr key=${group.id}>
                <th scope="row">${group.id === 0 ? "directory" : group.id}</th>
                ${nodes.map(({ id }) => {
                  const [kind, words] = place(group, id);
                  return html`<td key=${id} title=${words}>${kind && html`<i class=${kind}></i>`}<span class="unseen">${words}</span></td>`;
                })}
              </tr>`,
          )}
        </tbody>
      </table>
    </div>
    <p class="legend" aria-hidden="true"><i class="leads"></i>Leader<i class="holds"></i>Follower<i class="comes"></i>Syncing</p>
  </section>`;
}

/** @param {{ cluster: Cluster }} props */
function Nodes({ cluster }) {
  return html`<ul class="cards">
    ${cluster.nodes
      .filter(({ state }) => state !== "gone")
      .map((node) => {
        const leads = cluster.groups.filter(({ leader }) => leader === node.id).length;
        return html`<li class="card" key=${node.id}>
          <h2>Node ${node.id} <${Tag} text=${node.up ? node.state : "down"} kind=${node.up ? (node.state === "active" ? "good" : "") : "bad"} /></h2>
          <p class="soft">${node.address}${node.id === cluster.this ? " · this node" : ""}</p>
          <p>${counted(node.groups.length, "group")}, leader of ${leads}</p>
          ${node.disk && html`<p>${bytes(node.disk.used_bytes)} used, ${bytes(node.disk.free_bytes)} free</p>`}
          ${node.disk_full && html`<p class="refused">Disk full</p>`}
          ${node.trouble && html`<p class="refused">${node.trouble}</p>`}
          ${node.clock_error_ms && html`<p class="refused">Clock skew: ${duration(Math.abs(node.clock_error_ms) / 1000)}</p>`}
        </li>`;
      })}
  </ul>`;
}

/** The likely host name of this server as seen from other machines, or a placeholder. */
const HOST = /^(localhost|127\.|\[)/.test(location.hostname) ? "HOST" : location.hostname;

/** @param {{ status: any, alone: boolean }} props */
function Own({ status, alone }) {
  const { disk, damage, checks, uptime_seconds: uptime } = status;
  const used = disk ? disk.capacity_bytes - disk.free_bytes : 0;
  const objects = status.groups.reduce((/** @type {number} */ sum, /** @type {{ objects: number }} */ group) => sum + group.objects, 0);
  return html`<section class="card">
    <h2>This server <${Tag} text=${status.ready ? "ready" : "not ready"} kind=${status.ready ? "good" : "bad"} /></h2>
    <dl class="facts">
      <div><dt>Uptime</dt><dd>${duration(uptime)}</dd></div>
      <div><dt>Objects on this server</dt><dd>${number(objects)}</dd></div>
      ${disk && html`<div><dt>Disk</dt><dd>${bytes(disk.free_bytes)} free of ${bytes(disk.capacity_bytes)}<${Bar} used=${used} limit=${disk.capacity_bytes} label="Disk usage" /></dd></div>`}
      <div><dt>Damaged data</dt><dd>${damage.length === 0 ? "None detected" : counted(damage.length, "item")}</dd></div>
    </dl>
    ${checks.filter((/** @type {any} */ check) => !check.ok).map((/** @type {any} */ check) => html`<p class="refused" key=${check.name}>${check.name}: ${check.why ?? "not ready"}</p>`)}
    ${damage.slice(0, 10).map((/** @type {string} */ line) => html`<p class="refused" key=${line}>${line}</p>`)}
    ${damage.length > 0 && html`<${Code} text="minikv repair" />`}
    ${alone &&
    html`<p>This is a single node with one copy of the data. A three-node cluster tolerates the loss of any one node. To add nodes, first restart this server with an address that they can reach:</p>
      <${Code} text=${`minikv server --advertise-addr ${HOST}:9002`} />`}
  </section>`;
}

/** @param {Cluster} cluster */
function summary({ nodes, groups, quorum, copies }) {
  const present = nodes.filter(({ state }) => state !== "gone");
  const down = present.filter(({ up }) => !up).length;
  if (down === 0) return `${counted(present.length, "node")}, ${counted(copies, "replica", "replicas")} per group`;
  const available = quorum && groups.every((group) => group.quorum);
  return `${down} of ${counted(present.length, "node")} down. ${available ? "The cluster is still available." : "Some or all data is unavailable."}`;
}

/** @param {import("../app.js").PageProps} _props */
export function Page(_props) {
  const { data, error, reload } = useLoad(load, []);
  useRepeat(reload, 2000);
  const cluster = data?.cluster;
  const about = cluster && summary(cluster);
  return html`<${Head} title="Cluster" about=${about} />
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${cluster &&
    html`<${Nodes} cluster=${cluster} />
      ${cluster.waiting.length > 0 &&
      html`<section class="card"><h2>Pending membership changes</h2><ul class="rules">${cluster.waiting.map((line) => html`<li key=${line}>${line}</li>`)}</ul></section>`}
      <${Groups} cluster=${cluster} />`}
    ${data && html`<${Own} status=${data.status} alone=${!cluster} />`}`;
}
