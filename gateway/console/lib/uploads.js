// The upload queue. Uploads continue while the user visits other pages.
//
//   up to 16 MiB     one PUT
//   larger           a multipart upload with parts of at least 16 MiB
//
// At most four requests run at a time across all files. Transient failures are retried, so uploads survive a server restart.

import { html, useEffect, useState } from "../vendor/htm-preact.js";
import { Refused } from "./api.js";
import { bytes, counted } from "./format.js";
import { listObjects, s3 } from "./s3.js";
import { Icon } from "./ui.js";

/**
 * @typedef {object} Upload
 * @property {number} id
 * @property {File} file
 * @property {string} bucket
 * @property {string} key
 * @property {number} sent
 * @property {"waiting" | "sending" | "done" | "exists" | "failed"} state
 * @property {string} why the error message
 * @property {boolean} replace whether to overwrite an existing object
 * @property {AbortController} control
 */

const PART = 16 << 20;
const MOST_PARTS = 10000;
const AT_ONCE = 4;
/** Seconds to wait before each retry. */
const WAITS = [1, 2, 4, 8, 15, 30];

/** @type {Upload[]} */
let uploads = [];
let lastId = 0;
/** @type {Set<() => void>} */
const watchers = new Set();
/** @type {Set<(bucket: string, key: string) => void>} */
const arrivals = new Set();

let timer = 0;
/** Renders at most ten times a second. */
function changed() {
  timer ||= setTimeout(() => {
    timer = 0;
    for (const watcher of watchers) watcher();
  }, 100);
}

/**
 * @param {(bucket: string, key: string) => void} listener called for each uploaded object
 * @returns {() => void} unsubscribes
 */
export function whenUploaded(listener) {
  arrivals.add(listener);
  return () => arrivals.delete(listener);
}

// ---- requests, four at a time ----

let running = 0;
/** @type {(() => void)[]} */
const queue = [];

/**
 * @template T
 * @param {() => Promise<T>} work
 * @returns {Promise<T>}
 */
async function inTurn(work) {
  if (running >= AT_ONCE) await new Promise((resolve) => queue.push(() => resolve(undefined)));
  running += 1;
  try {
    return await work();
  } finally {
    running -= 1;
    queue.shift()?.();
  }
}

/**
 * Sends a request, and retries it after transient errors.
 *
 * @param {import("./s3.js").Wanted} wanted
 */
async function send(wanted) {
  for (let turn = 0; ; turn += 1) {
    try {
      return await inTurn(() => s3(wanted));
    } catch (error) {
      const mayPass = error instanceof Refused && (error.status === 0 || error.status >= 500) && error.code !== "NotImplemented";
      if (!mayPass || turn >= WAITS.length) throw error;
      wanted.progress?.(0);
      await new Promise((resolve) => setTimeout(resolve, WAITS[turn] * 1000));
      wanted.signal?.throwIfAborted();
    }
  }
}

// ---- one file ----

/** @param {Upload} upload */
async function sendWhole(upload) {
  const { file, bucket, key, control } = upload;
  await send({
    method: "PUT",
    bucket,
    key,
    body: file,
    signal: control.signal,
    headers: conditions(upload),
    progress: (sent) => {
      upload.sent = sent;
      changed();
    },
  });
}

/** @param {Upload} upload */
function conditions({ file, replace }) {
  const kind = { "content-type": file.type || "application/octet-stream" };
  return /** @type {Record<string, string>} */ (replace ? kind : { ...kind, "if-none-match": "*" });
}

/** @param {Upload} upload */
async function sendParts(upload) {
  const { file, bucket, key, control } = upload;
  const { signal } = control;
  if (!upload.replace) {
    // Check for an existing object before sending gigabytes. Completing the upload checks again.
    const found = await listObjects(bucket, { prefix: key, folders: false, limit: 1, signal }).catch((error) => {
      // A write-only user cannot list, and sees the conflict on completion.
      if (error instanceof Refused && error.status === 403) return { entries: [] };
      throw error;
    });
    if (found.entries[0]?.key === key) throw new Refused("PreconditionFailed", "", 412);
  }
  const kind = { "content-type": file.type || "application/octet-stream" };
  const begun = await send({ method: "POST", bucket, key, query: { uploads: "" }, headers: kind, signal });
  const id = begun.responseXML?.querySelector("UploadId")?.textContent ?? "";
  const size = Math.max(PART, Math.ceil(file.size / MOST_PARTS));
  const parts = Array.from({ length: Math.ceil(file.size / size) }, (_, number) => ({ number: number + 1, sent: 0, etag: "" }));
  try {
    let next = 0;
    const worker = async () => {
      while (next < parts.length) {
        const part = parts[next++];
        const request = await send({
          method: "PUT",
          bucket,
          key,
          query: { partNumber: String(part.number), uploadId: id },
          body: file.slice((part.number - 1) * size, part.number * size),
          signal,
          progress: (sent) => {
            part.sent = sent;
            upload.sent = parts.reduce((sum, one) => sum + one.sent, 0);
            changed();
          },
        });
        part.etag = request.getResponseHeader("etag") ?? "";
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, worker));
    const named = parts.map(({ number, etag }) => `<Part><PartNumber>${number}</PartNumber><ETag>${etag}</ETag></Part>`);
    const body = `<CompleteMultipartUpload>${named.join("")}</CompleteMultipartUpload>`;
    const headers = /** @type {Record<string, string>} */ (upload.replace ? {} : { "if-none-match": "*" });
    await send({ method: "POST", bucket, key, query: { uploadId: id }, headers, body, signal });
  } catch (error) {
    control.abort();
    s3({ method: "DELETE", bucket, key, query: { uploadId: id } }).catch(() => {
      // The server removes incomplete uploads after a few days.
    });
    throw error;
  }
}

/** @param {Upload} upload */
async function run(upload) {
  upload.state = "sending";
  changed();
  try {
    await (upload.file.size > PART ? sendParts(upload) : sendWhole(upload));
    upload.state = "done";
    upload.sent = upload.file.size;
    for (const listener of arrivals) listener(upload.bucket, upload.key);
  } catch (error) {
    const exists = error instanceof Refused && error.status === 412;
    upload.state = exists ? "exists" : "failed";
    upload.why = /** @type {Error} */ (error).message;
  }
  changed();
  start();
}

/** Starts no more files than concurrent requests, so that the browser does not open thousands of files. */
function start() {
  const sending = uploads.filter(({ state }) => state === "sending").length;
  const waiting = uploads.filter(({ state }) => state === "waiting");
  for (const upload of waiting.slice(0, Math.max(0, AT_ONCE - sending))) run(upload);
}

/**
 * @param {string} bucket
 * @param {{ key: string, file: File }[]} files
 */
export function upload(bucket, files) {
  const added = files.map(({ key, file }) => ({
    id: ++lastId,
    file,
    bucket,
    key,
    sent: 0,
    state: /** @type {const} */ ("waiting"),
    why: "",
    replace: false,
    control: new AbortController(),
  }));
  // Clear the list if all earlier uploads have completed.
  const isOver = uploads.every(({ state }) => state === "done");
  uploads = [...(isOver ? [] : uploads), ...added];
  changed();
  start();
}

/**
 * Collects the dropped files, including those in folders.
 *
 * @param {DataTransfer} dropped
 * @returns {Promise<{ name: string, file: File }[]>} names include the folder path
 */
export async function droppedFiles(dropped) {
  const entries = [...dropped.items].map((item) => item.webkitGetAsEntry()).filter((entry) => entry !== null);
  /** @type {{ name: string, file: File }[]} */
  const found = [];
  const walk = async (/** @type {FileSystemEntry} */ entry) => {
    if (entry.isFile) {
      const file = await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject));
      found.push({ name: entry.fullPath.replace(/^\//, ""), file });
      return;
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    for (;;) {
      /** @type {FileSystemEntry[]} */
      const some = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
      if (some.length === 0) return;
      for (const one of some) await walk(one);
    }
  };
  for (const entry of entries) await walk(/** @type {FileSystemEntry} */ (entry));
  return found;
}

// ---- upload panel ----

/** @param {Upload[]} some */
function again(some) {
  for (const upload of some) {
    upload.replace ||= upload.state === "exists";
    upload.state = "waiting";
    upload.sent = 0;
    upload.control = new AbortController();
  }
  changed();
  start();
}

/** @param {Upload[]} some */
function forget(some) {
  uploads = uploads.filter((upload) => !some.includes(upload));
  for (const { control } of some) control.abort();
  changed();
  start();
}

/** @param {{ upload: Upload }} props */
function Line({ upload }) {
  const { state, file, key, sent, why } = upload;
  const said = {
    waiting: "Pending",
    sending: `${bytes(sent)} of ${bytes(file.size)}`,
    done: bytes(file.size),
    exists: "Already exists",
    failed: why,
  }[state];
  return html`<li>
    <div>
      <span class="name" title=${key}>${key.split("/").pop()}</span>
      <small class=${state === "failed" ? "bad" : ""}>${said}</small>
      ${state === "sending" && html`<progress max=${file.size || 1} value=${sent} aria-label=${key}></progress>`}
    </div>
    ${state === "exists" && html`<button class="button" onClick=${() => again([upload])}>Replace</button>`}
    ${state === "failed" && html`<button class="button" onClick=${() => again([upload])}>Retry</button>`}
    ${state === "done"
      ? html`<${Icon} name="check" />`
      : html`<button class="quiet" aria-label=${`Cancel ${key}`} onClick=${() => forget([upload])}><${Icon} name="close" /></button>`}
  </li>`;
}

/** The maximum number of rows shown. Uploads that need attention come first. */
const SHOWN = 100;
const ORDER = ["exists", "failed", "sending", "waiting", "done"];

export function Uploads() {
  const [, draw] = useState(0);
  useEffect(() => {
    const watcher = () => draw((count) => count + 1);
    watchers.add(watcher);
    const stay = (/** @type {BeforeUnloadEvent} */ event) => {
      if (uploads.some(({ state }) => state === "sending" || state === "waiting")) event.preventDefault();
    };
    addEventListener("beforeunload", stay);
    return () => {
      watchers.delete(watcher);
      removeEventListener("beforeunload", stay);
    };
  }, []);
  if (uploads.length === 0) return null;
  const of = (/** @type {string} */ state) => uploads.filter((upload) => upload.state === state);
  const open = of("waiting").length + of("sending").length;
  const [all, sent] = [uploads.reduce((sum, { file }) => sum + file.size, 0), uploads.reduce((sum, one) => sum + one.sent, 0)];
  const exist = of("exists");
  const title = open ? `Uploading ${counted(open, "file")}` : exist.length || of("failed").length ? "Uploads need attention" : `${counted(uploads.length, "file")} uploaded`;
  const sorted = [...uploads].sort((one, other) => ORDER.indexOf(one.state) - ORDER.indexOf(other.state));
  return html`<section class="uploads" aria-label="Uploads">
    <header>
      <h2 role="status">${title}</h2>
      ${exist.length > 1 && html`<button class="button" onClick=${() => again(exist)}>Replace all ${exist.length}</button>`}
      <button class="quiet" aria-label=${open ? "Cancel all uploads" : "Close"} onClick=${() => forget(uploads)}><${Icon} name="close" /></button>
    </header>
    ${open > 0 && html`<progress max=${all || 1} value=${sent} aria-label="All uploads"></progress>`}
    <ul>
      ${sorted.slice(0, SHOWN).map((upload) => html`<${Line} key=${upload.id} upload=${upload} />`)}
    </ul>
    ${sorted.length > SHOWN && html`<p class="soft">and ${counted(sorted.length - SHOWN, "more file")}</p>`}
  </section>`;
}
