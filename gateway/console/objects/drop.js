// Accepts files and folders that are dropped anywhere in the window.

import { html, useLayoutEffect, useState } from "../vendor/htm-preact.js";
import { visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { tellError } from "../lib/ui.js";

/** @typedef {{ name: string, file: File }} NamedFile */

/**
 * Collects the dropped files, including those in folders. An empty folder becomes an empty file whose name ends with a slash.
 *
 * @param {DataTransfer} dropped
 * @returns {Promise<NamedFile[]>} names include the folder path
 */
async function droppedFiles(dropped) {
  const entries = [...dropped.items].map((item) => item.webkitGetAsEntry()).filter((entry) => entry !== null);
  /** @type {NamedFile[]} */
  const found = [];
  const walk = async (/** @type {FileSystemEntry} */ entry) => {
    const name = entry.fullPath.replace(/^\//, "");
    if (entry.isFile) {
      const file = await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject));
      found.push({ name, file });
      return;
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    const before = found.length;
    for (;;) {
      /** @type {FileSystemEntry[]} */
      const some = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
      if (some.length === 0) break;
      for (const one of some) await walk(one);
    }
    if (found.length === before) found.push({ name: `${name}/`, file: new File([], "") });
  };
  for (const entry of entries) await walk(/** @type {FileSystemEntry} */ (entry));
  return found;
}

/** @param {{ destination: string, add: false | ((files: NamedFile[]) => void) }} props `add` is false if the user may not upload */
export function DropZone({ destination, add }) {
  const [isOver, setOver] = useState(false);
  useLayoutEffect(() => {
    const handle = (/** @type {DragEvent} */ event) => {
      const { type, dataTransfer, relatedTarget } = event;
      if (!dataTransfer?.types.includes("Files")) return;
      // Otherwise the browser would open the file.
      event.preventDefault();
      setOver(type === "dragover" || (type === "dragleave" && relatedTarget !== null));
      if (type === "drop" && add) droppedFiles(dataTransfer).then(add, tellError);
    };
    const control = new AbortController();
    for (const type of /** @type {const} */ (["dragover", "dragleave", "drop"])) addEventListener(type, handle, { signal: control.signal });
    return () => control.abort();
  }, [add]);
  return isOver && html`<div class="drop"><${Icon} name="upload" />${add ? "Drop to upload to" : "You do not have permission to upload to"} ${visible(destination)}</div>`;
}
