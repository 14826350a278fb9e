// The deleted objects of a folder, and the subfolders that contain any. Restoring an object removes the delete markers that hide it.

import { html, useState } from "../vendor/htm-preact.js";
import { Confirm } from "../lib/dialogs.js";
import { baseName, counted, visible } from "../lib/format.js";
import { link } from "../lib/route.js";
import { deleteObjects, isConfigured, listVersions } from "../lib/s3.js";
import { Empty, tell, useLoad, useUnmountSignal, useWork } from "../lib/ui.js";
import { ListingStatus, useListing } from "./listing.js";
import { EntryTable } from "./table.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */
/** @typedef {import("../lib/s3.js").Version} Version */
/** @typedef {{ after?: Record<string, string>, markers: Version[], listed?: string }} Cursor `markers` belong to a key that continues on the next page. */

/**
 * Reads one page of versions. For each deleted object, returns the newest version and the delete markers above it.
 *
 * @param {string} bucket
 * @param {string} prefix
 * @param {Cursor} cursor
 * @param {AbortSignal} signal
 */
async function findDeleted(bucket, prefix, { after, markers }, signal) {
  const { versions, next } = await listVersions(bucket, { prefix, after, signal });
  const found = [];
  for (const version of versions) {
    if (version.latest || version.key !== markers[0]?.key) markers = version.latest && version.marker ? [version] : [];
    else if (version.marker) markers = [...markers, version];
    else {
      found.push({ version, markers });
      markers = [];
    }
  }
  return { found, scanned: versions.filter(({ latest }) => latest).length, next: next && { after: next, markers } };
}

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {Cursor} cursor
 * @param {AbortSignal} signal
 */
async function readPage(bucket, prefix, cursor, signal) {
  const { found, scanned, next } = await findDeleted(bucket, prefix, cursor, signal);
  /** @type {Entry[]} */
  const entries = [];
  let { listed } = cursor;
  for (const { version, markers } of found) {
    const slash = version.key.indexOf("/", prefix.length);
    const key = slash < 0 ? version.key : version.key.slice(0, slash + 1);
    if (key !== listed && key !== prefix) entries.push({ key, folder: slash >= 0, size: version.size, modified: markers[0].modified });
    listed = key;
  }
  // One deleted object is enough to list a subfolder, so skip the rest of it.
  const last = entries.at(-1);
  if (last?.folder && next?.after["key-marker"].startsWith(last.key)) next.after = { "key-marker": `${last.key}\u{10ffff}` };
  return { entries, scanned, next: next && { ...next, listed } };
}

/**
 * @param {string} bucket
 * @param {Entry} entry
 * @param {AbortSignal} signal
 * @param {(count: number) => void} [progress]
 */
async function restore(bucket, { key, folder }, signal, progress) {
  let count = 0;
  /** @type {Cursor | undefined} */
  let cursor = { markers: [] };
  while (cursor) {
    const page = await findDeleted(bucket, key, cursor, signal);
    const objects = page.found.filter(({ version }) => folder || version.key === key);
    const markers = objects.flatMap((object) => object.markers);
    for (let at = 0; at < markers.length; at += 1000) {
      const [failed] = await deleteObjects(bucket, markers.slice(at, at + 1000));
      if (failed) throw new Error(`Failed to restore "${failed.key}": ${failed.message}`);
    }
    count += objects.length;
    progress?.(count);
    cursor = folder || page.next?.markers[0]?.key === key ? page.next : undefined;
  }
  tell(`Restored ${counted(count, "object")}.`);
}

/** @param {{ bucket: string, entry: Entry, close: () => void, done: () => void }} props */
function RestoreFolder({ bucket, entry, close, done }) {
  const [count, setCount] = useState(0);
  const closed = useUnmountSignal();
  return html`<${Confirm} title=${`Restore ${baseName(entry.key)}/?`} action="Restore" safe close=${close} work=${() => restore(bucket, entry, closed, setCount).finally(done)}>
    <p>This restores every deleted object in the folder and its subfolders, whenever it was deleted.</p>
    <p>To undo only recent changes, <a href=${link("buckets", `${bucket}/${entry.key}`, { show: "rewind" })}>restore the folder to a point in time</a>.</p>
    ${count > 0 && html`<p role="status">${counted(count, "object")} restored so far</p>`}
  <//>`;
}

/** @param {{ bucket: string, prefix: string, mayRestore: boolean }} props */
export function Deleted({ bucket, prefix, mayRestore }) {
  const listing = useListing((cursor, signal) => readPage(bucket, prefix, cursor ?? { markers: [] }, signal), [bucket, prefix]);
  const isReplicated = useLoad(() => isConfigured(bucket, "replication", "Rule"), [bucket]).data;
  const [folder, setFolder] = useState(/** @type {Entry | undefined} */ (undefined));
  const [busy, run] = useWork();
  const left = useUnmountSignal();
  const start = (/** @type {Entry} */ entry) => (entry.folder ? setFolder(entry) : run(() => restore(bucket, entry, left).finally(listing.reload)));
  const action = (/** @type {Entry} */ entry) =>
    html`<button class="button" disabled=${busy} aria-label=${`Restore ${visible(entry.key.slice(prefix.length))}`} onClick=${() => start(entry)}>Restore</button>`;
  return html`<div class="tools"><span>Deleted objects, and folders that contain them</span><${ListingStatus} listing=${listing} isFiltered /></div>
    ${isReplicated &&
    html`<p>Restoring here does not restore the bucket's replicas. To include them, <a href=${link("buckets", `${bucket}/${prefix}`, { show: "rewind" })}>restore to a point in time</a>.</p>`}
    <${EntryTable}
      label="Deleted objects"
      listing=${listing}
      prefix=${prefix}
      timeLabel="Deleted"
      href=${(/** @type {Entry} */ entry) => entry.folder && link("buckets", `${bucket}/${entry.key}`, { show: "deleted" })}
      action=${mayRestore && action}
    >
      <${Empty} title="No deleted objects"><p>Objects that are deleted while versioning is enabled can be restored here.</p><//>
    <//>
    ${folder && html`<${RestoreFolder} bucket=${bucket} entry=${folder} close=${() => setFolder(undefined)} done=${listing.reload} />`}`;
}
