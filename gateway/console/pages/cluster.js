// Live cluster status: nodes, replica placement, leaders and pending changes.

import { html } from "../vendor/htm-preact.js";
import { presentNodes, readClusterStatus, readSummary } from "../lib/cluster.js";
import { Findings } from "../lib/findings.js";
import { bytes, counted, duration, number } from "../lib/format.js";
import { Bar, Code, Failure, Head, Loading, Tag, useLoad, useRepeat } from "../lib/ui.js";
import { listProblems } from "../overview/health.js";

/** @typedef {import("../lib/cluster.js").Node} Node */
/** @typedef {import("../lib/cluster.js").Group} Group */
/** @typedef {import("../lib/cluster.js").Cluster} Cluster */

/**
 * @param {Group} group
 * @param {Node} node
 * @returns {[string, string]} the CSS class and the label
 */
function replicaState(group, { id: node, up }) {
  const role = group.members[node];
  const missing = group.missing_copies[node];
  if (!up) return role || group.placed.includes(node) ? ["offline", "Offline"] : ["", ""];
  if (group.trouble?.[node]) return ["offline", `Unavailable: ${group.trouble[node]}`];
  if (group.leader === node) return ["leads", "Leader"];
  if (role === "learner") return ["comes", "Learner (catching up)"];
  if (missing) return ["comes", `Fetching ${counted(missing, "missing chunk")}`];
  if (role === "voter" || (group.placed.includes(node) && group.settled)) return ["holds", "Follower"];
  return group.placed.includes(node) ? ["comes", "Planned replica"] : ["", ""];
}

/** @param {{ cluster: Cluster }} props */
function Groups({ cluster }) {
  const nodes = presentNodes(cluster);
  return html`<section class="card">
    <h2>Raft groups</h2>
    <p class="soft">Data is partitioned into Raft groups. Each group is stored on ${cluster.copies} nodes, one of which is its leader.</p>
    <div class="scroll" tabindex="0" role="group" aria-label="Replicas by node">
      <table class="grid">
        <thead>
          <tr><th>Group</th>${nodes.map(({ id }) => html`<th key=${id}>Node ${id}</th>`)}</tr>
        </thead>
        <tbody>
          ${cluster.groups.map(
            (group) =>
              html`<tr key=${group.id}>
                <th scope="row">${group.id === 0 ? "directory" : group.id}</th>
                ${nodes.map((node) => {
                  const [kind, words] = replicaState(group, node);
                  return html`<td key=${node.id} title=${words}>${kind && html`<i class=${kind}></i>`}<span class="unseen">${words}</span></td>`;
                })}
              </tr>`,
          )}
        </tbody>
      </table>
    </div>
    <p class="legend" aria-hidden="true"><i class="leads"></i>Leader<i class="holds"></i>Follower<i class="comes"></i>Syncing<i class="offline"></i>Offline</p>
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
          <h2>Node ${node.id} <${Tag} text=${node.up ? node.state : "offline"} kind=${node.up ? (node.state === "active" ? "good" : "") : "bad"} /></h2>
          <p class="soft">${node.address}${node.id === cluster.this ? " · this node" : ""}</p>
          <p>${counted(node.groups.length, "group")}, leader of ${leads}</p>
          ${node.disk && html`<p>Disk: ${bytes(node.disk.used_bytes)} of ${bytes(node.disk.capacity_bytes)} used</p><${Bar} used=${node.disk.capacity_bytes - node.disk.free_bytes} limit=${node.disk.capacity_bytes} label=${`Disk usage of node ${node.id}`} />`}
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
      ${disk && html`<div><dt>Disk of the data directory</dt><dd>${bytes(used)} of ${bytes(disk.capacity_bytes)} used<${Bar} used=${used} limit=${disk.capacity_bytes} label="Disk usage" /></dd></div>`}
      <div><dt>Damaged data</dt><dd>${damage.length === 0 ? "None detected" : counted(damage.length, "item")}</dd></div>
    </dl>
    ${checks.filter((/** @type {any} */ check) => !check.ok).map((/** @type {any} */ check) => html`<p class="refused" key=${check.name}>${check.name}: ${check.why ?? "not ready"}</p>`)}
    ${damage.slice(0, 10).map((/** @type {string} */ line) => html`<p class="refused" key=${line}>${line}</p>`)}
    ${damage.length > 0 && html`<${Code} text="minikv repair" />`}
    ${alone &&
    html`<p>This is a single node. A three-node cluster tolerates the loss of any one node. To add nodes, first restart this server with an address that they can reach:</p>
      <${Code} text=${`minikv server --advertise-addr ${HOST}:9002`} />`}
  </section>`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ session }) {
  const { data, error, reload } = useLoad(readClusterStatus, []);
  useRepeat(reload, 2000);
  const cluster = data?.cluster;
  const summary = useLoad(readSummary, []);
  useRepeat(summary.reload, 5000);
  const about = summary.data && `${summary.data.health.text} May fail: ${summary.data.tolerance.text}.`;
  const problems = summary.data ? listProblems(summary.data, session.root, "cluster") : [];
  return html`<${Head} title="Cluster" about=${about} />
    ${problems.length > 0 && html`<${Findings} title="Needs attention" findings=${problems} />`}
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${cluster &&
    html`<${Nodes} cluster=${cluster} />
      ${cluster.waiting.length > 0 &&
      html`<section class="card"><h2>Pending membership changes</h2><ul class="rules">${cluster.waiting.map((line) => html`<li key=${line}>${line}</li>`)}</ul></section>`}
      <${Groups} cluster=${cluster} />`}
    ${data && html`<${Own} status=${data.status} alone=${!cluster} />`}`;
}
