// The dialog that sets the quota of a tenant or bucket.
//
// Always true: a field that the user did not edit keeps the limit that is stored at the time of saving.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "./api.js";
import { Form } from "./dialogs.js";
import { bytes, exactBytes, number, readBytes } from "./format.js";
import { Field, tell } from "./ui.js";

/** @typedef {{ name: string, bytes: number, objects: number, limit_bytes?: number, limit_objects?: number }} Quota */

/**
 * The object limit implied by a quota that sets only a size. Must match core/base/src/types/quota.rs.
 *
 * @param {number} size
 */
function objectsFor(size) {
  return Math.max(1000, Math.floor(size / 1024));
}

/** The limits as the form shows them. An object limit that follows from the size is blank. @param {Quota} quota */
function toFields({ limit_bytes: size, limit_objects: objects }) {
  const isImplied = size !== undefined && objects === objectsFor(size);
  return { bytes: size === undefined ? "" : exactBytes(size), objects: isImplied ? "" : String(objects ?? "") };
}

/** The bytes in a size field, or `undefined` if it is blank. @param {string} text */
export function parseSize(text) {
  const size = text.trim() ? readBytes(text) : undefined;
  if (size === null) throw new Error("Invalid size. Enter a value such as 500 MiB, 10 GiB or 2 TB.");
  return size;
}

/** @param {{ kind: "tenants" | "buckets", quota: Quota, close: () => void, reload: () => void }} props */
export function QuotaForm({ kind, quota, close, reload }) {
  const { name } = quota;
  const isLimited = quota.limit_bytes !== undefined || quota.limit_objects !== undefined;
  const [shown] = useState(toFields(quota));
  const [size, setSize] = useState(readBytes(shown.bytes));
  const where = path`/admin/v1/quotas/${kind}/${name}`;
  const done = (/** @type {string} */ words) => {
    tell(words);
    reload();
    close();
  };
  const remove = async () => {
    await ask("DELETE", where);
    done(`Removed the quota for "${name}".`);
  };
  const send = async (/** @type {Record<string, string>} */ fields) => {
    // A PUT replaces both limits.
    /** @type {Quota} */
    const stored = await ask("GET", where);
    const wanted = fields.bytes === shown.bytes ? stored.limit_bytes : parseSize(fields.bytes);
    const objects = fields.objects === shown.objects ? toFields(stored).objects : fields.objects;
    const asked = new URLSearchParams();
    if (wanted !== undefined) asked.set("bytes", String(wanted));
    if (objects) asked.set("objects", objects);
    if (asked.size > 0) {
      await ask("PUT", `${where}?${asked}`);
      done(`Saved the quota for "${name}".`);
    } else if (isLimited) await remove();
    else throw new Error("Enter a size, a number of objects, or both.");
  };
  return html`<${Form}
    title=${`Quota for ${name}`}
    action="Save"
    close=${close}
    send=${send}
    aside=${isLimited && html`<${Removal} work=${remove} />`}
  >
    <p class="soft">Quotas are enforced exactly. Existing data is kept even if it exceeds the quota. With a quota of 0, no data can be added.</p>
    <${Field} label="Maximum size" hint=${`Currently ${bytes(quota.bytes)}. Enter a size such as 10 GiB, or clear the field to remove this limit.`}>
      <input name="bytes" defaultValue=${shown.bytes} onInput=${(/** @type {any} */ event) => setSize(readBytes(event.target.value))} placeholder="No limit" autofocus autocomplete="off" />
    <//>
    <${Field} label="Maximum objects" hint=${`Currently ${number(quota.objects)}, including all versions. If blank, a maximum size allows one object per KiB (at least 1,000).`}>
      <input name="objects" type="number" min="0" step="1" defaultValue=${shown.objects} placeholder=${size === null ? "No limit" : `${number(objectsFor(size))}, from the maximum size`} />
    <//>
  <//>`;
}

/** @param {{ work: () => Promise<void> }} props */
function Removal({ work }) {
  const [error, setError] = useState("");
  const remove = () => work().catch((/** @type {Error} */ failed) => setError(failed.message));
  return html`<button type="button" class="button danger" onClick=${remove}>Remove quota</button>${error && html`<span class="refused" role="alert">${error}</span>`}`;
}
