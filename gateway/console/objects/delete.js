// The dialog that deletes objects and folders. Closing it stops the deletion.

import { html, useState } from "../vendor/htm-preact.js";
import { Confirm } from "../lib/dialogs.js";
import { counted } from "../lib/format.js";
import { deleteObjects, readVersioning } from "../lib/s3.js";
import { tell, useLoad, useUnmountSignal } from "../lib/ui.js";
import { LockWarning } from "./lock.js";
import { describeItems, objectKeys } from "./selection.js";

/** By the bucket's versioning state, which the user may be unable to read. */
const CONSEQUENCES = {
  "": "This cannot be undone, because versioning is not enabled.",
  Enabled: "Versioning is enabled, so deleted objects can be restored.",
  Suspended: "Versioning is suspended, so objects that were written without it are deleted permanently.",
  unknown: "Deleted objects can be restored only if versioning is enabled.",
};

/** @param {{ bucket: string, prefix: string, items: import("./selection.js").Item[], close: () => void, done: () => void }} props */
export function DeleteItems({ bucket, prefix, items, close, done }) {
  const [count, setCount] = useState(0);
  const closed = useUnmountSignal();
  const versioning = useLoad(() => readVersioning(bucket), [bucket]).data;
  const folders = items.filter(({ folder }) => folder).length;
  const work = async () => {
    let deleted = 0;
    try {
      for await (const keys of objectKeys(bucket, items)) {
        if (closed.aborted) throw new Error(`Stopped after deleting ${counted(deleted, "object")}.`);
        const failed = await deleteObjects(bucket, keys.map((key) => ({ key })));
        setCount((deleted += keys.length - failed.length));
        if (failed.length > 0) throw new Error(`Failed to delete "${failed[0].key}": ${failed[0].message}`);
      }
      tell(`Deleted ${counted(deleted, "object")}.`);
    } finally {
      done();
    }
  };
  // The whole folder includes objects that the user has not seen.
  const word = items[0].key === prefix ? "delete" : undefined;
  return html`<${Confirm} title=${`Delete ${describeItems(bucket, prefix, items)}?`} action="Delete" word=${word} close=${close} work=${work}>
    <p>${folders > 0 && `All objects in ${folders === 1 ? "the selected folder" : `the ${folders} selected folders`} will be deleted. `}${CONSEQUENCES[versioning ?? "unknown"]}</p>
    <${LockWarning} bucket=${bucket} items=${items}>Deleting only hides a locked version. It stays stored, and counts toward quotas.<//>
    ${count > 0 && html`<p role="status">${counted(count, "object")} deleted so far</p>`}
  <//>`;
}
