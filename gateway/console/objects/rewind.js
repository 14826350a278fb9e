// The page that browses a folder as it was at a point in time or in a snapshot, previews a restore, and runs it.
//
// Elsewhere: the steps of a restore (`rewind-job`).

import { html, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Confirm } from "../lib/dialogs.js";
import { TextField } from "../lib/fields.js";
import { baseName, bytes, counted, localInputTime, number, preciseTime, visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { go, link } from "../lib/route.js";
import { readVersioning } from "../lib/s3.js";
import { readSnapshots, snapshotUrl } from "../lib/snapshots.js";
import { Empty, Failure, LoadStatus, Tabs, Tag, tellError, useLoad, useUnmountSignal } from "../lib/ui.js";
import { Crumbs } from "./crumbs.js";
import { downloadObject } from "./download.js";
import { useRewindJob, useRewindPreview } from "./rewind-job.js";
import { SubfolderStatus, useFolderListing } from "./subfolders.js";
import { EntryTable } from "./table.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */
/** @typedef {import("./rewind-job.js").Job} Job */
/** @typedef {{ bucket: string, prefix: string, at: Job["to"] }} Target */
/** @typedef {ReturnType<typeof useRewindJob>} Restore */

const ACTIONS = { restore: ["Restore", "good"], delete: ["Delete", "bad"], skip: ["Skip", "warning"] };
const PRESETS = { "10 minutes ago": 600, "1 hour ago": 3600, "1 day ago": 86400 };

/** @param {Job["to"]} at */
function describe(at) {
  return typeof at === "string" ? preciseTime(at) : `snapshot "${at.name}"`;
}

/** The query of this page. @param {Job["to"]} at */
function pageQuery(at) {
  return typeof at === "string" ? { show: "rewind", at } : { show: "rewind", snapshot: at.name };
}

/** @param {Target} props */
function PastFolder({ bucket, prefix, at }) {
  const url = typeof at === "string" ? path`/admin/v1/buckets/${bucket}/snapshot?at=${at}` : snapshotUrl(bucket, at, "objects");
  const listing = useFolderListing(async (after, signal) => {
    const page = await ask("GET", url + path`&prefix=${prefix}` + (after ? path`&after=${after}` : ""), undefined, signal);
    const folders = page.folders.map((/** @type {string} */ key) => ({ key, folder: true, size: 0, modified: "" }));
    const objects = page.objects.map((/** @type {any} */ object) => ({ ...object, folder: false, version: object.version_id }));
    return { entries: [...folders, ...objects].filter(({ key }) => key !== prefix), next: page.after };
  }, [url, prefix]);
  const href = (/** @type {Entry} */ { key, folder }) => folder && link("buckets", `${bucket}/${key}`, pageQuery(at));
  const action = (/** @type {Entry} */ { key, folder, version }) =>
    !folder && html`<button class="quiet" aria-label=${`Download ${visible(baseName(key))}`} onClick=${() => downloadObject(bucket, key, version).catch(tellError)}><${Icon} name="download" /></button>`;
  return html`<${SubfolderStatus} listing=${listing} /><${EntryTable} label=${`Objects as of ${describe(at)}`} listing=${listing} prefix=${prefix} href=${href} action=${action}>
    <${Empty} title="No objects at that time" icon="rewind"><p>The folder was empty${typeof at === "string" && ", or its versions from that time have been permanently deleted"}.</p><//>
  <//>`;
}

/** @param {{ changes: Job["changes"], total: number, prefix: string }} props */
function ChangeTable({ changes, total, prefix }) {
  if (changes.length === 0) return null;
  return html`<table class="list wrapping">
      <thead><tr><th>Object</th><th>Change</th><th class="number wide">Size</th></tr></thead>
      <tbody>
        ${changes.map(
          ({ key, action, size, reason }) =>
            html`<tr key=${key}>
              <th scope="row">${visible(key.slice(prefix.length) || key)}${reason && html`<small>${visible(reason)}</small>`}</th>
              <td><${Tag} text=${ACTIONS[action][0]} kind=${ACTIONS[action][1]} /></td>
              <td class="number wide">${typeof size === "number" && bytes(size)}</td>
            </tr>`,
        )}
      </tbody>
    </table>
    ${total > changes.length && html`<p class="soft">Showing ${number(changes.length)} of ${counted(total, "object")}.</p>`}`;
}

/** @param {Target & { preview: Job, start: Restore["start"], close: () => void }} props */
function Confirmation({ bucket, prefix, at, preview, start, close }) {
  const closed = useUnmountSignal();
  return html`<${Confirm} title=${`Restore ${bucket}/${prefix} to ${describe(at)}?`} action="Restore" safe close=${close} work=${() => start(at, closed)}>
    <p>This restores ${counted(preview.restored, "object")} and deletes ${counted(preview.deleted, "object")}${!preview.done && ", and others that have not been compared yet"}. Changes made since the preview are reverted too.</p>
    <p>It only adds versions and delete markers, so you can undo it. Stop applications that write to this folder first.</p>
    ${typeof at !== "string" && at.scheduled && html`<p>Turn off the snapshot schedule too, or it may delete this snapshot during the restore.</p>`}
  <//>`;
}

/** @param {Target & { start: Restore["start"] | false }} props */
function ChangePreview({ start, ...target }) {
  const preview = useRewindPreview(target.bucket, target.prefix, target.at);
  const [confirms, setConfirms] = useState(false);
  if (!preview.data || preview.error) return html`<${LoadStatus} of=${preview} />`;
  const { restored, deleted, unchanged, skipped, done, changes } = preview.data;
  if (done && restored + deleted + skipped === 0) return html`<${Empty} title="Nothing to restore" icon="check"><p>The folder already has the contents that it had at that time.</p><//>`;
  return html`<div class="tools spread">
      <p role="status">${!done && "Still comparing: "}${number(restored)} to restore, ${number(deleted)} to delete, ${number(unchanged)} unchanged${skipped > 0 && `, ${number(skipped)} cannot be restored`}</p>
      ${start && html`<button class="button primary" onClick=${() => setConfirms(true)}><${Icon} name="rewind" />Restore to this ${typeof target.at === "string" ? "time" : "snapshot"}</button>`}
    </div>
    <${ChangeTable} changes=${changes} total=${restored + deleted + skipped} prefix=${target.prefix} />
    ${confirms && html`<${Confirmation} ...${target} preview=${preview.data} start=${start} close=${() => setConfirms(false)} />`}`;
}

/** @param {{ restore: Restore, job: Job, prefix: string, undo: string }} props */
function JobStatus({ restore, job, prefix, undo }) {
  const { isRunning, error } = restore;
  const state = job.done ? (job.skipped > 0 ? "finished with skipped objects" : "complete") : isRunning ? "in progress" : "not complete";
  return html`<section class="card" aria-label="Last restore">
    <h2>Restore ${state}</h2>
    <p role="status">${number(job.restored)} restored, ${number(job.deleted)} deleted, ${number(job.unchanged)} unchanged${job.skipped > 0 && `, ${number(job.skipped)} skipped`}</p>
    <p class="soft">Point in time: ${describe(job.to)}. ${job.started && `Started: ${preciseTime(job.started)}.`} ${isRunning && "Leaving this page pauses the restore."}</p>
    ${error && html`<${Failure} error=${error} />`}
    <${ChangeTable} changes=${job.changes} total=${job.skipped} prefix=${prefix} />
    <div class="actions">
      ${!job.done && html`<button class="button primary" onClick=${isRunning ? restore.pause : restore.resume}>${isRunning ? "Pause" : "Resume"}</button>`}
      ${!isRunning && html`<a class="button" href=${undo}>Preview undo</a><button class="button" onClick=${restore.dismiss}>Dismiss</button>`}
    </div>
  </section>`;
}

/** @param {{ at: string, choose: (at: string) => void }} props */
function TimeForm({ at, choose }) {
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  useLayoutEffect(() => form.current?.reset(), [at]);
  const submit = (/** @type {any} */ event) => {
    event.preventDefault();
    const { value } = event.target.elements.at;
    // When clocks go back, the same local time occurs twice.
    if (localInputTime(value, true) !== localInputTime(at, true)) choose(new Date(value).toISOString());
  };
  return html`<form class="tools moment" ref=${form} onSubmit=${submit}>
    <${TextField} label=${`Point in time (${Intl.DateTimeFormat().resolvedOptions().timeZone})`} name="at" type="datetime-local" step="0.001" value=${localInputTime(at, true)} required />
    <button class="button">Show</button>
    ${Object.entries(PRESETS).map(([words, seconds]) => html`<button key=${words} type="button" class="plain" onClick=${() => choose(new Date(Date.now() - seconds * 1000).toISOString())}>${words}</button>`)}
  </form>`;
}

/** @param {{ bucket: string, prefix: string, query: Record<string, string>, session: import("../lib/api.js").Session }} props */
export function Rewind({ bucket, prefix, query, session }) {
  const access = useLoad(async () => {
    const { can } = await ask("GET", path`/console/v1/rights?bucket=${bucket}&prefix=${prefix}`);
    return { mayWrite: can.includes("s3:PutObject"), isVersioned: !can.includes("s3:GetBucketVersioning") || (await readVersioning(bucket)) === "Enabled" };
  }, [bucket, prefix]);
  const restore = useRewindJob(bucket, prefix, session);
  const listed = useLoad(async () => (query.snapshot ? (await readSnapshots(bucket, prefix)).snapshots : undefined), [query.snapshot]);
  const snapshot = listed.data?.find(({ name }) => name === query.snapshot);
  const at = snapshot ?? (localInputTime(query.at ?? "") && query.at);
  const tab = query.tab === "changes" ? "changes" : "browse";
  const address = `${bucket}/${prefix}`;
  const view = (/** @type {Record<string, string | undefined>} */ changed) => link("buckets", address, { ...query, ...changed });
  const target = { bucket, prefix, at };
  const body = () => {
    if (!access.data) return html`<${LoadStatus} of=${access} />`;
    if (!access.data.isVersioned) {
      return html`<${Empty} title="Versioning is not enabled" icon="rewind">
        <p>A restore uses the previous versions of objects. <a href=${link("buckets", `${bucket}/`, { show: "settings" })}>Enable versioning</a> to keep them from now on.</p>
      <//>`;
    }
    if (query.snapshot && !listed.data) return html`<${LoadStatus} of=${listed} />`;
    if (query.snapshot && !snapshot) return html`<${Empty} title="Snapshot not found" icon="rewind"><p>It may have been deleted.</p><//>`;
    return html`${snapshot ? html`<p>Created: ${preciseTime(snapshot.created)}</p>` : html`<${TimeForm} at=${at} choose=${(/** @type {string} */ chosen) => go(view({ at: chosen }))} />`}
      ${at && html`<${Tabs} label="View" tabs=${[["browse", "Browse"], ["changes", "Preview and restore"]]} open=${tab} choose=${(/** @type {string} */ chosen) => go(view({ tab: chosen }))} />`}
      ${at && tab === "browse" && html`<${PastFolder} ...${target} />`}
      ${at && tab === "changes" && html`<${ChangePreview} key=${snapshot?.id ?? at} ...${target} start=${access.data.mayWrite && restore.start} />`}`;
  };
  return html`<header class="head">
      <${Crumbs} bucket=${bucket} prefix=${prefix} query=${pageQuery(at)} />
      <a class="button" href=${link("buckets", address)}><${Icon} name="back" />Current objects</a>
    </header>
    ${restore.job && html`<${JobStatus} restore=${restore} job=${restore.job} prefix=${prefix} undo=${view({ at: restore.job.started, snapshot: undefined, tab: "changes" })} />`}
    ${!restore.isRunning &&
    html`<section>
      <h2>${query.snapshot ? `Snapshot "${visible(query.snapshot)}"` : "Restore to a point in time"}</h2>
      <p class="soft">Browse this folder as it was, see what would change, and restore it.</p>
      ${body()}
    </section>`}`;
}
