// The backlog, lag and failures of each replication destination. Only root can read them.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "./api.js";
import { Confirm } from "./dialogs.js";
import { counted, elapsed, exactTime, visible } from "./format.js";
import { LoadStatus, Properties, Tag, useLoad, useRepeat } from "./ui.js";

/**
 * @typedef {object} Destination
 * @property {string} bucket
 * @property {string} site
 * @property {string} destination
 * @property {number} waiting
 * @property {string} [waiting_since]
 * @property {string} [error]
 * @property {number} failed
 * @property {{ key: string, error: string }[]} failures
 * @property {string[]} disabled_rules
 * @property {number} skipped
 * @property {{ count: number, key: string, text: string }[]} skip_reasons
 * @property {{ ended_ms: number, keys: number, sent: number, error?: string }} [resync]
 */

/** The server stops counting pending changes here. */
const COUNT_LIMIT = 10_000;
const SHOWN_FAILURES = 20;

/** @param {Destination} line */
function describe({ bucket, site, destination, waiting, waiting_since: since, error, failed, failures, resync, disabled_rules: disabled, skipped, skip_reasons: reasons }) {
  const problem = error ?? resync?.error;
  const shortfall = disabled.length > 0 ? "Rule disabled" : failed + skipped > 0 ? "Incomplete" : "";
  const [text, kind] = problem ? ["Failing", "bad"] : shortfall ? [shortfall, "warning"] : waiting > 0 ? ["Replicating", ""] : ["Up to date", "good"];
  return [
    ["Buckets", `${bucket} → ${site}/${destination}`],
    ["Status", html`<${Tag} text=${text} kind=${kind} />`],
    ["Lag", waiting > 0 ? `${since ? `${elapsed(since)}, ` : ""}${waiting >= COUNT_LIMIT ? "at least " : ""}${counted(waiting, "change")} pending` : "None"],
    ["Error", problem],
    ["Rejected", failed > 0 && html`${counted(failed, "version")}${failures.slice(-SHOWN_FAILURES).map(({ key, error }, at) => html`<p key=${at} class="soft">${visible(`${key}: ${error}`)}</p>`)}`],
    ["Skipped", skipped > 0 && reasons.map(({ count, key, text }) => html`<p key=${text}>${visible(`${counted(count, "version")}${key && `, including ${key}`}: ${text}`)}</p>`)],
    ["Disabled rules", disabled.join(", ")],
    ["Last resync", resync && `${resync.ended_ms ? exactTime(resync.ended_ms) : "In progress"}: ${counted(resync.keys, "key")} checked, ${counted(resync.sent, "version")} sent`],
  ];
}

/** @param {{ bucket?: string }} props by default, all buckets */
export function ReplicationStatus({ bucket }) {
  const loaded = useLoad(async () => /** @type {Destination[]} */ ((await ask("GET", "/admin/v1/replication")).replication), []);
  const [resyncs, setResyncs] = useState("");
  const [dismisses, setDismisses] = useState("");
  useRepeat(loaded.reload, 2000);
  const lines = loaded.data?.filter((line) => !bucket || line.bucket === bucket) ?? [];
  if (lines.length === 0 && !loaded.error) return null;
  const resync = () => ask("POST", path`/admin/v1/replication/${resyncs}/resync`).then(loaded.reload);
  const dismiss = () => ask("POST", path`/admin/v1/replication/${dismisses}/dismiss`).then(loaded.reload);
  return html`<section class="card" aria-label="Replication status">
    <h2>Replication status</h2>
    <${LoadStatus} of=${loaded} />
    <ul class="entries">
      ${lines.map(
        (line) =>
          html`<li key=${`${line.bucket} ${line.site} ${line.destination}`}>
            <${Properties} items=${describe(line)} />
            <button class="button" aria-label=${`Resync ${line.bucket}`} onClick=${() => setResyncs(line.bucket)}>Resync</button>
            ${line.failed + line.skipped > 0 && html`<button class="button" aria-label=${`Dismiss failures of ${line.bucket}`} onClick=${() => setDismisses(line.bucket)}>Dismiss</button>`}
          </li>`,
      )}
    </ul>
    ${resyncs &&
    html`<${Confirm} title=${`Resync "${resyncs}"?`} action="Resync" safe close=${() => setResyncs("")} work=${resync}>
      <p>This sends every version that the bucket's destinations are missing, including objects that are older than the rules.</p>
    <//>`}
    ${dismisses &&
    html`<${Confirm} title=${`Dismiss the failures of "${dismisses}"?`} action="Dismiss" close=${() => setDismisses("")} work=${dismiss}>
      <p>The rejected and skipped versions are no longer reported, although the bucket's destinations still lack them.</p>
    <//>`}
  </section>`;
}
