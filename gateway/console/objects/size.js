// The dialog that measures a folder, and aborts its incomplete multipart uploads. Closing it stops either.
//
// Always true:
// * only one page of a listing is in memory at a time;
// * an upload that began after the measurement is never aborted.

import { html, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { Refused } from "../lib/api.js";
import { Confirm, Dialog } from "../lib/dialogs.js";
import { Checkbox } from "../lib/fields.js";
import { bytes, counted, exactTime, visible } from "../lib/format.js";
import { link } from "../lib/route.js";
import { hasDotSegment, listObjects, listUploads, listVersions, s3, uploadSize } from "../lib/s3.js";
import { Failure, Properties, tell, useUnmountSignal } from "../lib/ui.js";

/** @typedef {{ bucket: string, prefix: string, may: (action: string) => boolean }} Folder */
/** @typedef {ReturnType<typeof emptyTotals>} Totals */

const DAY_MS = 86_400_000;
const AT_ONCE = 4;
const SHOWN_SUBFOLDERS = 8;
/** Far more than are shown, because incomplete uploads are added last. */
const KEPT_SUBFOLDERS = 1000;

function emptyTotals() {
  return {
    current: { count: 0, size: 0 },
    noncurrent: { count: 0, size: 0, markers: 0 },
    /** `newest` is when the last one began, and `recent` counts those that began after `dayAgo`. */
    uploads: { count: 0, size: 0, unmeasured: 0, newest: 0, recent: 0, dayAgo: Date.now() - DAY_MS },
    /** @type {Map<string, number>} the bytes in each subfolder */
    subfolders: new Map(),
  };
}

/** @param {Totals["subfolders"]} subfolders */
function largestFirst(subfolders) {
  return [...subfolders].sort(([, one], [, other]) => other - one);
}

/**
 * @template {{ next: unknown }} Page
 * @param {(after: any) => Promise<Page>} read
 */
async function* pages(read) {
  let after;
  do {
    const page = await read(after);
    yield page;
    after = page.next;
  } while (after);
}

/**
 * @param {Folder} folder
 * @param {AbortSignal} signal
 * @param {(upload: import("../lib/s3.js").Upload) => Promise<void>} visit
 */
async function forEachUpload({ bucket, prefix }, signal, visit) {
  for await (const { uploads } of pages((after) => listUploads(bucket, { prefix, after, signal }))) {
    while (uploads.length > 0) await Promise.all(uploads.splice(0, AT_ONCE).map(visit));
  }
}

/**
 * @param {Folder} folder
 * @param {Totals} totals updated before each call of `progress`
 * @param {() => void} progress
 * @param {AbortSignal} signal
 */
async function measure(folder, { current, noncurrent, uploads, subfolders }, progress, signal) {
  const { bucket, prefix, may } = folder;
  const add = (/** @type {{ count: number, size: number }} */ total, /** @type {string} */ key, /** @type {number} */ size) => {
    total.count += 1;
    total.size += size;
    const name = key.slice(prefix.length, key.indexOf("/", prefix.length) + 1);
    if (!name) return;
    if (subfolders.size > 2 * KEPT_SUBFOLDERS && !subfolders.has(name)) for (const [small] of largestFirst(subfolders).slice(KEPT_SUBFOLDERS)) subfolders.delete(small);
    subfolders.set(name, (subfolders.get(name) ?? 0) + size);
  };
  if (may("ListBucketVersions")) {
    for await (const { versions } of pages((after) => listVersions(bucket, { prefix, after, signal }))) {
      for (const { key, marker, latest, size } of versions) {
        if (marker) noncurrent.markers += 1;
        else add(latest ? current : noncurrent, key, size);
      }
      progress();
    }
  } else {
    for await (const { entries } of pages((after) => listObjects(bucket, { prefix, after, folders: false, signal }))) {
      for (const { key, size } of entries) add(current, key, size);
      progress();
    }
  }
  if (!may("ListBucketMultipartUploads")) return;
  await forEachUpload(folder, signal, async (upload) => {
    try {
      add(uploads, upload.key, await uploadSize(bucket, upload, signal));
    } catch (error) {
      // It has been completed or aborted since it was listed.
      if (error instanceof Refused && error.code === "NoSuchUpload") return;
      if (!hasDotSegment(upload.key) && !(error instanceof Refused && error.code === "AccessDenied")) throw error;
      uploads.unmeasured += 1;
      add(uploads, upload.key, 0);
    }
    uploads.newest = Math.max(uploads.newest, upload.began);
    if (upload.began > uploads.dayAgo) uploads.recent += 1;
    progress();
  });
}

/** @param {Folder & { uploads: Totals["uploads"], close: () => void }} props */
function AbortUploads({ uploads, close, ...folder }) {
  const hasBoth = uploads.recent > 0 && uploads.recent < uploads.count;
  const [keepsRecent, setKeepsRecent] = useState(hasBoth);
  const [count, setCount] = useState(0);
  const signal = useUnmountSignal();
  const work = async () => {
    const until = keepsRecent ? uploads.dayAgo : uploads.newest;
    let [aborted, failed, cause] = [0, 0, ""];
    await forEachUpload(folder, signal, async ({ key, id, began }) => {
      if (began > until) return;
      try {
        await s3({ method: "DELETE", bucket: folder.bucket, key, query: { uploadId: id }, signal });
        setCount((aborted += 1));
      } catch (error) {
        if (signal.aborted || (error instanceof Refused && error.status === 0)) throw error;
        if (error instanceof Refused && error.code === "NoSuchUpload") return;
        failed += 1;
        cause ||= `"${key}": ${/** @type {Error} */ (error).message}`;
      }
    });
    if (failed > 0) throw new Error(`Failed to abort ${counted(failed, "upload")}. ${cause}`);
    tell(`Aborted ${counted(aborted, "upload")}.`);
  };
  return html`<${Confirm} title=${`Abort ${counted(uploads.count - (keepsRecent ? uploads.recent : 0), "incomplete upload")}?`} action="Abort" close=${close} work=${work}>
    <p>Their parts are deleted, and an upload that is still running fails. Objects are not affected. The newest upload began on ${exactTime(uploads.newest)}.</p>
    ${hasBoth && html`<${Checkbox} name="keep" label=${`Keep the ${counted(uploads.recent, "upload")} of the last 24 hours`} checked onChange=${(/** @type {any} */ event) => setKeepsRecent(event.target.checked)} />`}
    ${count > 0 && html`<p role="status">${counted(count, "upload")} aborted so far</p>`}
  <//>`;
}

/** @param {Folder & { subfolders: Totals["subfolders"] }} props */
function LargestSubfolders({ bucket, prefix, subfolders }) {
  if (subfolders.size === 0) return null;
  const row = (/** @type {[string, number]} */ [name, size]) =>
    html`<tr key=${name}><th scope="row"><a href=${link("buckets", `${bucket}/${prefix}${name}`)}>${visible(name)}</a></th><td class="number">${bytes(size)}</td></tr>`;
  return html`<table class="list wrapping">
    <thead><tr><th>Largest subfolders</th><th class="number">Total</th></tr></thead>
    <tbody>${largestFirst(subfolders).slice(0, SHOWN_SUBFOLDERS).map(row)}</tbody>
  </table>`;
}

/** @param {Folder & { close: () => void }} props */
export function FolderSize({ close, ...folder }) {
  const [totals, setTotals] = useState(emptyTotals);
  const [state, setState] = useState(/** @type {"running" | "stopped" | "done" | Error} */ ("running"));
  const [aborts, setAborts] = useState(false);
  const control = useRef(new AbortController());
  const closed = useUnmountSignal();
  const end = (/** @type {typeof state} */ outcome) => {
    control.current.abort();
    setState(outcome);
  };
  const start = () => {
    const signal = AbortSignal.any([closed, (control.current = new AbortController()).signal]);
    const found = emptyTotals();
    const progress = () => signal.aborted || setTotals({ ...found });
    progress();
    setAborts(false);
    setState("running");
    measure(folder, found, progress, signal).then(() => signal.aborted || end("done"), (error) => signal.aborted || end(error));
  };
  useLayoutEffect(start, []);
  const { current, noncurrent, uploads } = totals;
  if (aborts) return html`<${AbortUploads} ...${folder} uploads=${uploads} close=${start} />`;

  const [hasVersions, hasUploads] = [folder.may("ListBucketVersions"), folder.may("ListBucketMultipartUploads")];
  const denied = "You do not have permission to list these.";
  const markers = noncurrent.markers > 0 ? `, and ${counted(noncurrent.markers, "delete marker")}` : "";
  const unmeasured = uploads.unmeasured > 0 ? `, including ${uploads.unmeasured} of unknown size` : "";
  const isExact = state === "done" && hasVersions && hasUploads && !unmeasured;
  const items = [
    ["Current objects", `${bytes(current.size)} in ${counted(current.count, "object")}`],
    ["Old versions", hasVersions ? `${bytes(noncurrent.size)} in ${counted(noncurrent.count, "version")}${markers}` : denied],
    ["Incomplete uploads", hasUploads ? `${bytes(uploads.size)} in ${counted(uploads.count, "upload")}${unmeasured}` : denied],
    ["Total", html`<b>${isExact ? "" : "At least "}${bytes(current.size + noncurrent.size + uploads.size)}</b>`],
  ];
  const status = state === "running" ? "Counting…" : state === "done" ? "Includes all subfolders." : "Stopped before everything was counted.";
  return html`<${Dialog} title=${`Size of ${folder.bucket}/${folder.prefix}`} close=${close}>
    <p class="soft" role="status">${status}</p>
    ${state instanceof Error && html`<${Failure} error=${state} />`}
    <${Properties} items=${items} />
    <${LargestSubfolders} ...${folder} subfolders=${totals.subfolders} />
    <footer>
      ${state === "done" && uploads.count > 0 && folder.may("AbortMultipartUpload") && html`<button class="button danger aside" onClick=${() => setAborts(true)}>Abort uploads</button>`}
      <button class="button" onClick=${state === "running" ? () => end("stopped") : start}>${state === "running" ? "Stop" : "Count again"}</button>
    </footer>
  <//>`;
}
