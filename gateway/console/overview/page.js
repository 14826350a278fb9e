// The overview: the summary of the store, its problems, capacity and requests.
//
// Always true: reports load independently, because some are unavailable during an outage.

import { html } from "../vendor/htm-preact.js";
import { ask } from "../lib/api.js";
import { capitalized, offlineNodes, readClusterStatus, readSummary } from "../lib/cluster.js";
import { Findings } from "../lib/findings.js";
import { duration, visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { Bar, Head, LoadStatus, useLoad, useRepeat } from "../lib/ui.js";
import { Capacity } from "./capacity.js";
import { findNotices, listProblems } from "./health.js";
import { Traffic } from "./traffic.js";

const FAST_MS = 5000;
/** For reports that change slowly or that read every drive. */
const SLOW_MS = 60_000;

/**
 * @param {string} name its path in the admin API
 * @param {boolean} isWanted if not, its data is `null`
 * @param {number} interval
 * @param {string} [state] a change reloads the report at once
 */
function useReport(name, isWanted, interval, state) {
  const loaded = useLoad(async () => (isWanted ? ask("GET", `/admin/v1/${name}`) : null), [state]);
  useRepeat(loaded.reload, interval);
  return { name, ...loaded };
}

async function readServer() {
  const [server, summary] = await Promise.all([readClusterStatus(), readSummary()]);
  return { ...server, summary };
}

/** @param {{ summary: import("../lib/cluster.js").Summary }} props */
function Answers({ summary: { health, space, tolerance, backup, standbys, rebuild } }) {
  const kind = health.state === "healthy" ? "" : health.state === "warning" ? "warning" : "error";
  return html`<p class=${`health ${kind}`} role="status"><${Icon} name=${kind ? "warning" : "check"} />${health.text}</p>
    <section class="card" aria-label="Summary">
      <dl class="facts answers">
        <div><dt>Space</dt><dd>${capitalized(space.text)}${Boolean(space.usable_bytes) && html`<${Bar} used=${space.used_bytes} limit=${space.usable_bytes} label="Usable space" />`}</dd></div>
        <div><dt>May fail</dt><dd>${capitalized(tolerance.text)}</dd></div>
        <div><dt>Last backup</dt><dd>${visible(capitalized(backup.text))}</dd></div>
        ${rebuild && html`<div><dt>Rebuild</dt><dd>${rebuild.text}</dd></div>`}
        ${standbys?.map(({ text }) => html`<div><dt>Standby</dt><dd>${visible(text)}</dd></div>`)}
      </dl>
    </section>`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ session }) {
  const server = useLoad(readServer, []);
  useRepeat(server.reload, FAST_MS);
  const cluster = server.data?.cluster;
  const mayReadUsage = session.can.includes("minikv:ReadUsage");
  const others = [
    useReport("traffic", true, FAST_MS),
    useReport("usage", mayReadUsage, FAST_MS),
    useReport("usage/history", mayReadUsage, SLOW_MS),
    useReport("erasure", session.drives, SLOW_MS, cluster ? offlineNodes(cluster).join() : ""),
    useReport("replication", session.root, FAST_MS),
  ];
  if (!server.data || server.error) return html`<${Head} title="Overview" /><${LoadStatus} of=${server} />`;

  const [traffic, usage, history, erasure, replication] = others.map(({ data }) => data);
  const reports = { ...server.data, ...traffic, ...usage, ...replication, erasure };
  const problems = listProblems(reports.summary, session.root);
  const notices = [...findNotices(reports, Date.now())];
  // Reports fail without a quorum, which has its own finding.
  for (const { name, error } of reports.summary.health.state === "unavailable" ? [] : others) {
    if (error) notices.push({ severity: "warning", what: `The ${name} report could not be loaded: ${error.message}`, fix: "If this persists, check the server's log." });
  }
  return html`<${Head} title="Overview"><span class="soft">Uptime ${duration(reports.status.uptime_seconds)}</span><//>
    <${Answers} summary=${reports.summary} />
    ${problems.length > 0 && html`<${Findings} title="Needs attention" findings=${problems} />`}
    ${notices.length > 0 && html`<${Findings} title="Notices" findings=${notices} />`}
    <${Capacity} reports=${reports} history=${history?.points} />
    ${traffic && html`<${Traffic} traffic=${traffic} />`}`;
}
