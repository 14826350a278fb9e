// The selected entries of a folder, and the objects that they stand for.
//
// Always true: entries that have not been loaded are selected only through `selectFolder`, which the user requests separately.

import { html, useMemo, useRef, useState } from "../vendor/htm-preact.js";
import { counted, number } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { listObjects } from "../lib/s3.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */
/** @typedef {Pick<Entry, "key" | "folder" | "version">} Item an object, or a folder with everything in it */
/** @typedef {ReturnType<typeof useSelection>} Selection */

/**
 * @param {Entry[]} entries
 * @param {string} prefix
 */
export function useSelection(entries, prefix) {
  const [keys, setKeys] = useState(/** @type {Set<string> | "folder"} */ (new Set()));
  const anchor = useRef("");
  const isFolder = keys === "folder";
  const listed = useMemo(() => (isFolder ? entries : entries.filter(({ key }) => keys.has(key))), [entries, keys]);
  const isAll = listed.length > 0 && listed.length === entries.length;
  return {
    /** @type {Item[]} */
    items: isFolder ? [{ key: prefix, folder: true }] : listed,
    isAll,
    isFolder,
    has: (/** @type {string} */ key) => isFolder || keys.has(key),
    clear: () => setKeys(new Set()),
    selectFolder: () => setKeys("folder"),
    toggleAll: () => setKeys(new Set(isAll ? [] : entries.map(({ key }) => key))),
    /**
     * @param {number} at
     * @param {boolean} isRange also change the entries up to the one that was toggled last
     */
    toggle(at, isRange) {
      const next = new Set(listed.map(({ key }) => key));
      const last = isRange ? entries.findIndex(({ key }) => key === anchor.current) : -1;
      const range = last < 0 ? [entries[at]] : entries.slice(Math.min(at, last), Math.max(at, last) + 1);
      const change = next.has(entries[at].key) ? "delete" : "add";
      for (const { key } of range) next[change](key);
      anchor.current = entries[at].key;
      setKeys(next);
    },
  };
}

/** @param {{ selection: Selection, offersFolder: boolean, children: unknown }} props the children are the actions */
export function SelectionBar({ selection, offersFolder, children }) {
  const { items, isFolder, isAll } = selection;
  return html`<div class="selection" role="group" aria-label="Selection">
    <span class="summary">
      <button class="quiet" aria-label="Clear selection" onClick=${selection.clear}><${Icon} name="close" /></button>
      <span class="chosen" role="status">${isFolder ? "Whole folder" : number(items.length)} selected</span>
      ${isAll && !isFolder && offersFolder && html`<button class="plain" onClick=${selection.selectFolder}>Select the whole folder</button>`}
    </span>
    ${children}
  </div>`;
}

/**
 * Names the items in a dialog's title.
 *
 * @param {string} bucket
 * @param {string} prefix
 * @param {Item[]} items
 */
export function describeItems(bucket, prefix, items) {
  if (items.length !== 1) return counted(items.length, "item");
  return items[0].key === prefix ? `everything in ${bucket}/${prefix}` : items[0].key.slice(prefix.length);
}

/**
 * Yields the keys of the items' objects, up to 1,000 at a time.
 *
 * @param {string} bucket
 * @param {Item[]} items
 */
export async function* objectKeys(bucket, items) {
  const objects = items.filter(({ folder }) => !folder).map(({ key }) => key);
  for (let at = 0; at < objects.length; at += 1000) yield objects.slice(at, at + 1000);
  for (const { key: prefix } of items.filter(({ folder }) => folder)) {
    /** @type {string | undefined} */
    let after;
    do {
      const page = await listObjects(bucket, { prefix, after, folders: false });
      if (page.entries.length > 0) yield page.entries.map(({ key }) => key);
      after = page.next;
    } while (after);
  }
}
