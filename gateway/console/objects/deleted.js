// The deleted objects of a folder, and the subfolders that contain any. Restoring an object removes the delete markers that hide it.
// If a snapshot protects one of them, the last version is copied instead.
//
// Elsewhere: deleting them permanently (`purge`).

import { html, useEffect, useState } from "../vendor/htm-preact.js";
import { Confirm } from "../lib/dialogs.js";
import { counted, number, visible } from "../lib/format.js";
import { go, link } from "../lib/route.js";
import { deleteObjects, isConfigured, listVersions, readHead } from "../lib/s3.js";
import { Empty, Failure, tell, useLoad, useUnmountSignal, useWork } from "../lib/ui.js";
import { copyObject } from "./copy.js";
import { ListingStatus, useListing } from "./listing.js";
import { ObjectPanel } from "./panel.js";
import { PurgeItems } from "./purge.js";
import { SelectionBar, describeItems, useSelection } from "./selection.js";
import { EntryTable } from "./table.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */
/** @typedef {import("../lib/s3.js").Version} Version */
/** @typedef {import("./selection.js").Item} Item */
/** @typedef {{ after?: Record<string, string>, markers: Version[], listed?: string }} Cursor `markers` belong to a key that continues on the next page. */

/** How many items are restored at a time. */
const CONCURRENCY = 6;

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
    if (key !== listed && key !== prefix) entries.push({ key, folder: slash >= 0, size: version.size, modified: markers[0].modified, version: version.id });
    listed = key;
  }
  // One deleted object is enough to list a subfolder, so skip the rest of it.
  const last = entries.at(-1);
  if (last?.folder && next?.after["key-marker"].startsWith(last.key)) next.after = { "key-marker": `${last.key}\u{10ffff}` };
  return { entries, scanned, next: next && { ...next, listed } };
}

/**
 * Yields an item's deleted objects, a page at a time.
 *
 * @param {string} bucket
 * @param {Item} item
 * @param {AbortSignal} signal
 */
async function* deletedObjects(bucket, { key, folder }, signal) {
  /** @type {Cursor | undefined} */
  let cursor = { markers: [] };
  while (cursor) {
    const page = await findDeleted(bucket, key, cursor, signal);
    yield page.found.filter(({ version }) => folder || version.key === key);
    cursor = folder || page.next?.markers[0]?.key === key ? page.next : undefined;
  }
}

/**
 * Returns the errors of the objects that remain deleted.
 *
 * @param {string} bucket
 * @param {{ version: Version, markers: Version[] }[]} objects
 * @param {AbortSignal} signal
 */
async function undelete(bucket, objects, signal) {
  const markers = objects.flatMap((object) => object.markers);
  const rejected = [];
  for (let at = 0; at < markers.length; at += 1000) rejected.push(...(await deleteObjects(bucket, markers.slice(at, at + 1000))));
  const inSnapshot = new Set(rejected.filter(({ snapshot }) => snapshot).map(({ key }) => key));
  const errors = rejected.filter(({ key }) => !inSnapshot.has(key));
  for (const { key, id } of objects.map(({ version }) => version).filter(({ key }) => inSnapshot.has(key))) {
    signal.throwIfAborted();
    try {
      await copyObject({ bucket, key, version: id }, await readHead(bucket, key, id), { bucket, key }, { "if-none-match": "*" }, signal);
    } catch (error) {
      errors.push({ key, message: /** @type {Error} */ (error).message });
    }
  }
  return errors;
}

/**
 * An object that the server rejects does not stop the others.
 *
 * @param {string} bucket
 * @param {Item[]} items
 * @param {AbortSignal} signal
 * @param {(count: number) => void} [progress]
 */
async function restore(bucket, items, signal, progress) {
  let [restored, failed, reason] = [0, 0, ""];
  const queue = items.values();
  const work = async () => {
    for (const item of queue) {
      for await (const objects of deletedObjects(bucket, item, signal)) {
        const errors = await undelete(bucket, objects, signal);
        const rejected = new Set(errors.map(({ key }) => key)).size;
        if (rejected > 0) reason ||= `"${errors[0].key}": ${errors[0].message}`;
        failed += rejected;
        restored += objects.length - rejected;
        progress?.(restored);
      }
    }
  };
  for (const result of await Promise.allSettled(Array.from({ length: CONCURRENCY }, work))) if (result.status === "rejected") throw result.reason;
  if (failed > 0) throw new Error(`Restored ${number(restored)} of ${counted(restored + failed, "object")}. Failed to restore ${reason}`);
  tell(`Restored ${counted(restored, "object")}.`);
}

/** @param {{ bucket: string, prefix: string, items: Item[], close: () => void, done: () => void }} props */
function RestoreItems({ bucket, prefix, items, close, done }) {
  const [count, setCount] = useState(0);
  const closed = useUnmountSignal();
  const rewind = link("buckets", `${bucket}/${items.length === 1 ? items[0].key : prefix}`, { show: "rewind" });
  return html`<${Confirm} title=${`Restore ${describeItems(bucket, prefix, items)}?`} action="Restore" safe close=${close} work=${() => restore(bucket, items, closed, setCount).finally(done)}>
    ${items.some(({ folder }) => folder)
      ? html`<p>This restores every deleted object in a selected folder and its subfolders, whenever it was deleted.</p>
          <p>To undo only recent changes, <a href=${rewind}>restore the folder to a point in time</a>.</p>`
      : html`<p>The last version of each object becomes its current version again.</p>`}
    ${count > 0 && html`<p role="status">${counted(count, "object")} restored so far</p>`}
  <//>`;
}

/** The panel of a deleted object's last version. It closes once the object is restored or gone. @param {Parameters<typeof ObjectPanel>[0]} props */
function DeletedPanel(props) {
  const { bucket, name, listing, close } = props;
  const left = useUnmountSignal();
  const { data, error, reload } = useLoad(async () => {
    for await (const [found] of deletedObjects(bucket, { key: name, folder: false }, left)) if (found) return found.version.id;
    return null;
  }, []);
  useEffect(() => void (data && reload()), [listing.entries]);
  useEffect(() => void (data === null && close()), [data]);
  if (error) return html`<${Failure} error=${error} retry=${reload} />`;
  return data && html`<${ObjectPanel} key=${data} ...${props} lastVersion=${data} />`;
}

/** @param {{ bucket: string, prefix: string, object?: string, can: string[], session: import("../lib/api.js").Session }} props */
export function Deleted({ bucket, prefix, object, can, session }) {
  const mayRestore = can.includes("s3:DeleteObjectVersion");
  const listing = useListing((cursor, signal) => readPage(bucket, prefix, cursor ?? { markers: [] }, signal), [bucket, prefix]);
  const isReplicated = useLoad(() => isConfigured(bucket, "replication", "Rule"), [bucket]).data;
  const selection = useSelection(listing.entries ?? [], prefix);
  const [asked, setAsked] = useState(/** @type {Item[] | undefined} */ (undefined));
  const [doomed, setDoomed] = useState(/** @type {Item[] | undefined} */ (undefined));
  const [busy, run] = useWork();
  const left = useUnmountSignal();
  const done = () => {
    selection.clear();
    listing.reload();
  };
  const start = (/** @type {Item[]} */ items) => (items.length > 1 || items[0].folder ? setAsked(items) : run(() => restore(bucket, items, left).finally(done)));
  const openKey = object && prefix + object;
  const href = (/** @type {Item} */ { key, folder }) => link("buckets", `${bucket}/${folder ? key : prefix}`, { show: "deleted", object: folder ? "" : key.slice(prefix.length) });
  const action = (/** @type {Entry} */ entry) =>
    html`<button class="button" disabled=${busy} aria-label=${`Restore ${visible(entry.key.slice(prefix.length))}`} onClick=${() => start([entry])}>Restore</button>`;
  return html`<div class="tools"><span>Deleted objects, and folders that contain them</span><${ListingStatus} listing=${listing} isFiltered /></div>
    ${!mayRestore &&
    html`<p>You do not have permission to remove delete markers. To get objects back, <a href=${link("buckets", `${bucket}/${prefix}`, { show: "rewind" })}>go to an earlier point in time</a>.</p>`}
    ${mayRestore &&
    isReplicated &&
    html`<p>Restoring here does not restore the bucket's replicas. To include them, <a href=${link("buckets", `${bucket}/${prefix}`, { show: "rewind" })}>restore to a point in time</a>.</p>`}
    ${selection.items.length > 0 &&
    html`<${SelectionBar} selection=${selection} offersFolder=${!listing.isComplete}>
      <button class="button primary" disabled=${busy} onClick=${() => start(selection.items)}>Restore</button>
      <button class="button danger" onClick=${() => setDoomed(selection.items)}>Permanently delete</button>
    <//>`}
    <${EntryTable}
      label="Deleted objects"
      listing=${listing}
      prefix=${prefix}
      timeLabel="Deleted"
      href=${href}
      openKey=${openKey}
      selection=${mayRestore ? selection : undefined}
      action=${mayRestore && action}
    >
      <${Empty} title="No deleted objects"><p>Objects that are deleted while versioning is enabled can be restored here.</p><//>
    <//>
    ${openKey &&
    html`<${DeletedPanel}
      key=${openKey}
      name=${openKey}
      ...${{ bucket, can, session, listing }}
      close=${() => go(href({ key: prefix, folder: true }))}
      show=${(/** @type {string} */ key) => go(href({ key, folder: false }))}
      act=${(/** @type {string} */ kind, /** @type {string} */ version) => (kind === "purge" ? setDoomed : start)([{ key: openKey, folder: false, version }])}
    />`}
    ${doomed && html`<${PurgeItems} bucket=${bucket} prefix=${prefix} items=${doomed} close=${() => setDoomed(undefined)} done=${done} />`}
    ${asked && html`<${RestoreItems} bucket=${bucket} prefix=${prefix} items=${asked} close=${() => setAsked(undefined)} done=${done} />`}`;
}
