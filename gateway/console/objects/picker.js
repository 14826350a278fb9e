// A form field for a destination folder, which can be typed or chosen from a list.

import { html, useRef, useState } from "../vendor/htm-preact.js";
import { baseName, parentFolder, visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { listBuckets, listObjects } from "../lib/s3.js";
import { Field } from "../lib/ui.js";
import { useListing } from "./listing.js";

/** Splits BUCKET/PREFIX. @param {string} location */
export function splitLocation(location) {
  const [bucket, ...rest] = location.split("/");
  return [bucket, rest.join("/")];
}

/**
 * Lists the buckets, or the folders in a folder, as BUCKET/PREFIX.
 *
 * @param {string} location
 * @param {string | undefined} after
 * @param {AbortSignal} signal
 */
async function readFolders(location, after, signal) {
  const [bucket, prefix] = splitLocation(location);
  if (!bucket) return { entries: (await listBuckets()).map(({ name }) => ({ key: `${name}/`, folder: true, size: 0, modified: "" })), next: undefined };
  const { entries, next } = await listObjects(bucket, { prefix, after, signal });
  return { entries: entries.filter(({ folder }) => folder).map((entry) => ({ ...entry, key: `${bucket}/${entry.key}` })), next, pause: true };
}

/** @param {{ start: string }} props */
export function FolderPicker({ start }) {
  const [typed, setTyped] = useState(start);
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  const open = typed.slice(0, typed.lastIndexOf("/") + 1);
  const { entries, error, state, next, more } = useListing((after, signal) => readFolders(open, after, signal), [open]);
  const enter = (/** @type {string} */ folder) => {
    list.current?.focus();
    setTyped(folder);
  };
  return html`<${Field} label="Destination" hint="Choose a folder, or type BUCKET/FOLDER/. Missing folders are created.">
      <input name="destination" value=${typed} onInput=${(/** @type {any} */ event) => setTyped(event.target.value)} required autofocus autocomplete="off" autocapitalize="none" spellcheck=${false} />
    <//>
    <div class="picker" role="group" aria-label="Folders" tabindex="-1" ref=${list}>
      ${open && html`<button type="button" onClick=${() => enter(parentFolder(open))}><${Icon} name="up" />${parentFolder(open) ? "Parent folder" : "All buckets"}</button>`}
      ${entries?.map(({ key }) => html`<button type="button" key=${key} onClick=${() => enter(key)}><${Icon} name=${open ? "folder" : "buckets"} />${visible(baseName(key)) || "/"}</button>`)}
      ${state === "idle" && next && html`<button type="button" onClick=${more}><${Icon} name="more" />Show more</button>`}
      <small>${error ? `Cannot list folders: ${visible(error.message)}` : state === "loading" ? "Loading…" : entries?.length === 0 && !next && "No subfolders"}</small>
    </div>`;
}
