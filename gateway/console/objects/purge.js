// The dialog that permanently deletes deleted objects. Closing it stops the deletion.
//
// Always true:
// * an object that is not deleted keeps all its versions;
// * a key's newest delete marker goes last, and only if all its versions are gone, so that no object comes back.

import { html, useState } from "../vendor/htm-preact.js";
import { Confirm } from "../lib/dialogs.js";
import { counted } from "../lib/format.js";
import { deleteObjects, listVersions } from "../lib/s3.js";
import { tell, useUnmountSignal } from "../lib/ui.js";
import { LockWarning } from "./lock.js";
import { describeItems } from "./selection.js";

/** @typedef {import("../lib/s3.js").Version} Version */
/** @typedef {import("./selection.js").Item} Item */

/**
 * Yields the number of versions that each page has deleted, and the failures.
 *
 * @param {string} bucket
 * @param {Item} item
 * @param {AbortSignal} signal
 */
async function* purge(bucket, { key: prefix, folder }, signal) {
  const remove = (/** @type {Version[]} */ versions) => (versions.length > 0 ? deleteObjects(bucket, versions) : Promise.resolve([]));
  /** @type {Map<string, { marker: Version, isKept: boolean }>} the deleted keys of the current page */
  const hidden = new Map();
  /** @type {Record<string, string> | undefined} */
  let after;
  do {
    const { versions, next } = await listVersions(bucket, { prefix, after, signal });
    for (const marker of versions) if (marker.latest && marker.marker && (folder || marker.key === prefix)) hidden.set(marker.key, { marker, isKept: false });
    const older = versions.filter(({ key, latest }) => !latest && hidden.has(key));
    const failures = await remove(older);
    const deleted = older.length - failures.length;
    for (const [key, state] of hidden) state.isKept ||= failures.some((failure) => failure.key === key);
    const complete = [...hidden.values()].filter(({ marker }) => marker.key !== next?.["key-marker"]);
    // While versioning is suspended, a new object would take over the ID "null".
    failures.push(...(await remove(complete.filter(({ marker, isKept }) => !isKept && marker.id !== "null").map(({ marker }) => marker))));
    for (const { marker } of complete) hidden.delete(marker.key);
    yield { deleted, failures };
    after = folder || hidden.size > 0 ? next : undefined;
  } while (after);
}

/** @param {{ bucket: string, prefix: string, items: Item[], close: () => void, done: () => void }} props */
export function PurgeItems({ bucket, prefix, items, close, done }) {
  const [count, setCount] = useState(0);
  const closed = useUnmountSignal();
  const work = async () => {
    let [total, failed, reason] = [0, 0, ""];
    for (const item of items) {
      for await (const { deleted, failures } of purge(bucket, item, closed)) {
        setCount((total += deleted));
        failed += failures.length;
        if (failures.length > 0) reason ||= `"${failures[0].key}": ${failures[0].message}`;
      }
    }
    const outcome = `Permanently deleted ${counted(total, "version")}.`;
    if (failed > 0) throw new Error(`${outcome} Failed to delete ${counted(failed, "version")}, including one of ${reason}`);
    tell(outcome);
  };
  const hasFolder = items.some(({ folder }) => folder);
  return html`<${Confirm} title=${`Permanently delete ${describeItems(bucket, prefix, items)}?`} action="Permanently delete" word=${hasFolder ? "delete" : undefined} close=${close} work=${() => work().finally(done)}>
    <p>All versions of the selected deleted objects will be deleted. This cannot be undone. ${hasFolder && "A folder's current objects keep all their versions."}</p>
    <${LockWarning} bucket=${bucket} items=${items} version=${items[0].version}>A locked version cannot be deleted.<//>
    ${count > 0 && html`<p role="status">${counted(count, "version")} deleted so far</p>`}
  <//>`;
}
