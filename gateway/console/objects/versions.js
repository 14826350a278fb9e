// An object's versions, which can be viewed, restored and deleted.

import { html, useState } from "../vendor/htm-preact.js";
import { Confirm } from "../lib/dialogs.js";
import { bytes, preciseTime, time } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { deleteObjects, listVersions, readHead, readVersioning } from "../lib/s3.js";
import { Failure, tell, useWork } from "../lib/ui.js";
import { copyObject } from "./copy.js";
import { useListing } from "./listing.js";
import { LockWarning } from "./lock.js";

/** @typedef {import("../lib/s3.js").Version} Version */

/**
 * @param {{ bucket: string, name: string, can: string[], shown: string | undefined, show: (version: string | undefined) => void, changed: () => void }} props
 */
export function Versions({ bucket, name, can, shown, show, changed }) {
  const listing = useListing(async (after, signal) => {
    const { versions, next } = await listVersions(bucket, { prefix: name, after, signal });
    const entries = versions.filter(({ key }) => key === name).map((version) => ({ ...version, folder: false }));
    return { entries, next: next?.["key-marker"] === name && next };
  }, [bucket, name]);
  const { error, reload } = listing;
  const data = /** @type {Version[] | undefined} */ (listing.entries);
  const [busy, run] = useWork();
  const [doomed, setDoomed] = useState(/** @type {Version | undefined} */ (undefined));
  const [unconfirmed, setUnconfirmed] = useState(/** @type {Version | undefined} */ (undefined));
  const restore = async (/** @type {Version} */ version) => {
    await copyObject({ bucket, key: name, version: version.id }, await readHead(bucket, name, version.id), { bucket, key: name });
    tell(`Restored the version from ${time(version.modified)}.`);
    show(undefined);
    changed();
  };
  const restoreIfSafe = (/** @type {Version} */ version) =>
    run(async () => {
      if (can.includes("s3:GetBucketVersioning") && (await readVersioning(bucket)) === "Enabled") await restore(version);
      else setUnconfirmed(version);
    });
  const remove = async () => {
    const left = await deleteObjects(bucket, doomed ? [doomed] : []);
    if (left.length > 0) throw new Error(left[0].message);
    show(undefined);
    changed();
  };
  if (error) return html`<${Failure} error=${error} retry=${reload} />`;
  // Hide the list if the object has only one version.
  if (!data || data.length < 2) return null;
  return html`<section>
    <h3>Versions</h3>
    <ul class="versions">
      ${data.map((version) => {
        const isShown = (shown ?? data.find(({ latest }) => latest)?.id) === version.id;
        return html`<li key=${version.id} class=${isShown ? "shown" : ""}>
          <button class="row" disabled=${version.marker} onClick=${() => show(version.latest ? undefined : version.id)} title=${preciseTime(version.modified)}>
            <span>${preciseTime(version.modified)}</span><small>${version.marker ? "Delete marker" : bytes(version.size)}${version.latest ? " · current version" : ""}</small>
          </button>
          ${!version.latest &&
          !version.marker &&
          can.includes("s3:PutObject") &&
          html`<button class="button" disabled=${busy} onClick=${() => restoreIfSafe(version)}>Restore</button>`}
          ${can.includes("s3:DeleteObjectVersion") &&
          html`<button class="quiet" aria-label=${`Permanently delete the version from ${preciseTime(version.modified)}`} onClick=${() => setDoomed(version)}><${Icon} name="trash" /></button>`}
        </li>`;
      })}
    </ul>
    ${listing.next && html`<button class="button" onClick=${listing.more}>Show more</button>`}
    ${unconfirmed &&
    html`<${Confirm} title="Restore this version?" action="Restore" close=${() => setUnconfirmed(undefined)} work=${() => restore(unconfirmed)}>
      <p>While versioning is suspended, restoring permanently replaces any version that was written without versioning, which can be the current one. To keep it, enable versioning first.</p>
    <//>`}
    ${doomed &&
    html`<${Confirm} title="Permanently delete this version?" action="Permanently delete" close=${() => setDoomed(undefined)} work=${remove}>
      <p>The version from ${preciseTime(doomed.modified)} will be deleted. This cannot be undone. ${doomed.latest && "The version before it becomes the current one."}</p>
      ${!doomed.marker && html`<${LockWarning} bucket=${bucket} items=${[{ key: name, folder: false }]} version=${doomed.id}>The version cannot be deleted until that ends.<//>`}
    <//>`}
  </section>`;
}
