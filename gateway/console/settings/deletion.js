// Deletes a bucket with all its versions. Closing the dialog stops the deletion.
//
// Always true: nothing is deleted until the server has found that every version can be.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Confirm } from "../lib/dialogs.js";
import { counted } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { go, link } from "../lib/route.js";
import { deleteBucket, deleteObjects, listVersions } from "../lib/s3.js";
import { readSnapshots } from "../lib/snapshots.js";
import { tell, useUnmountSignal } from "../lib/ui.js";
import { Card } from "./card.js";

/**
 * @param {string} bucket
 * @param {AbortSignal} signal
 */
async function checkDeletable(bucket, signal) {
  for (let after = ""; after !== null; ) ({ after } = await ask("GET", path`/console/v1/deletable/${bucket}?after=${after}`, undefined, signal));
}

/** @param {{ bucket: string, close: () => void }} props */
function Remove({ bucket, close }) {
  const [count, setCount] = useState(0);
  const [isChecking, setChecking] = useState(false);
  const closed = useUnmountSignal();
  const work = async () => {
    setChecking(true);
    await checkDeletable(bucket, closed).finally(() => setChecking(false));
    for (let removed = 0; ; ) {
      const { snapshots, schedule } = await readSnapshots(bucket);
      if (snapshots.length > 0 || schedule) throw new Error("The bucket has snapshots or a snapshot schedule. Remove them on the Snapshots tab first.");
      const { versions } = await listVersions(bucket, { prefix: "" });
      if (closed.aborted) throw new Error(`Stopped after deleting ${counted(removed, "version")}.`);
      if (versions.length === 0) break;
      const left = await deleteObjects(bucket, versions);
      setCount((removed += versions.length - left.length));
      if (left.length > 0) throw new Error(`Stopped after deleting ${counted(removed, "version")}. Failed to delete "${left[0].key}": ${left[0].message}`);
    }
    await deleteBucket(bucket);
    tell(`Deleted bucket "${bucket}".`);
    go(link("buckets"));
  };
  return html`<${Confirm} title=${`Delete bucket "${bucket}"?`} action="Permanently delete" word=${bucket} close=${close} work=${work}>
    <p>All objects and versions in the bucket will be permanently deleted. This cannot be undone.</p>
    ${isChecking && html`<p role="status">Checking that every version can be deleted…</p>`}
    ${count > 0 && html`<p role="status">${count} versions deleted so far</p>`}
  <//>`;
}

/** @param {import("./card.js").CardProps} props */
export function DeletionCard({ bucket }) {
  const [confirms, setConfirms] = useState(false);
  return html`<${Card} title="Delete bucket" about="Permanently delete this bucket and all objects in it.">
    <button class="button danger" onClick=${() => setConfirms(true)}><${Icon} name="trash" />Delete bucket</button>
    ${confirms && html`<${Remove} bucket=${bucket} close=${() => setConfirms(false)} />`}
  <//>`;
}
