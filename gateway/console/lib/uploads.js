// The upload queue. Uploads continue while the user visits other pages.
//
//   up to 16 MiB     one PUT
//   larger           a multipart upload with parts of at least 16 MiB
//
// Small files are signed in batches and report no progress. Transient failures are retried, so uploads survive a server restart.

import { html, useEffect, useState } from "../vendor/htm-preact.js";
import { Refused, request } from "./api.js";
import { baseName, bytes, counted, visible } from "./format.js";
import { Icon } from "./icons.js";
import { inTurn, writeInParts } from "./multipart.js";
import { checksum, hasDotSegment, s3 } from "./s3.js";
import { ShortName } from "./ui.js";

/**
 * @typedef {object} Upload
 * @property {number} id
 * @property {File} file
 * @property {string} bucket
 * @property {string} key
 * @property {number} sent
 * @property {"waiting" | "sending" | "done" | "exists" | "failed" | "unreadable"} state
 * @property {string} why the error message
 * @property {boolean} replace whether to overwrite an existing object
 * @property {AbortController} control
 * @property {Promise<string | undefined>} [url] presigned in a batch
 */

const PART = 16 << 20;
/** Twice the six connections that browsers open to a server, so that none of them is idle. */
const AT_ONCE = 12;
const SMALL = 256 << 10;
/** The limits of one request to sign URLs. */
const SIGN_COUNT = 100;
const SIGN_BYTES = 60_000;
/** How much of a text file is read to recognize UTF-8. */
const CHARSET_SAMPLE = 4 << 20;
/** The errors of a file that has changed or disappeared since the user chose it. */
const UNREADABLE = ["NotReadableError", "NotFoundError"];
/** Seconds to wait before each retry. */
const WAITS = [1, 2, 4, 8, 15, 30];

/** @type {Upload[]} */
let uploads = [];
let lastId = 0;
/** No upload before this index is waiting. */
let firstWaiting = 0;
let sending = 0;
/** @type {Set<string>} buckets with a default retention, which require a checksum */
const needChecksum = new Set();
/** @type {Set<() => void>} */
const watchers = new Set();
/** @type {Set<(bucket: string, key: string) => void>} */
const arrivals = new Set();

let timer = 0;
/** Renders at most four times a second. */
function changed() {
  timer ||= setTimeout(() => {
    timer = 0;
    for (const watcher of watchers) watcher();
  }, 250);
}

/**
 * @param {(bucket: string, key: string) => void} listener called for each uploaded object
 * @returns {() => void} unsubscribes
 */
export function whenUploaded(listener) {
  arrivals.add(listener);
  return () => arrivals.delete(listener);
}

// ---- requests ----

/**
 * Sends a request, and retries it after transient errors.
 *
 * @param {import("./s3.js").Wanted} wanted
 */
async function send(wanted) {
  for (let turn = 0; ; turn += 1) {
    try {
      return await (wanted.progress ? inTurn(() => s3(wanted)) : s3(wanted));
    } catch (error) {
      // Browsers report a file that they cannot read as a failed connection. Reading it throws the real error.
      if (error instanceof Refused && error.status === 0 && wanted.body instanceof Blob) await wanted.body.slice(0, 1).arrayBuffer();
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
function canSignAhead({ file, bucket, key }) {
  return file.size <= SMALL && !needChecksum.has(bucket) && !hasDotSegment(key);
}

/** Signs an upload together with the small files that follow it. @param {Upload} first */
function signAhead(first) {
  const following = uploads.slice(firstWaiting, firstWaiting + SIGN_COUNT - 1).filter((one) => one.state === "waiting" && !one.url && canSignAhead(one));
  const wanted = (/** @type {Upload} */ { bucket, key }) => ({ method: "PUT", bucket, key });
  let size = 0;
  const batch = [first, ...following].filter((one) => (size += new TextEncoder().encode(JSON.stringify(wanted(one))).length) <= SIGN_BYTES);
  const signed = request("POST", "/console/v1/sign", batch.map(wanted)).then((response) => response.json());
  // If the batch fails, each upload signs its own request, with retries, and reports its own error.
  for (const [at, one] of batch.entries()) one.url = signed.then((urls) => urls[at].url).catch(() => undefined);
}

/**
 * @param {Upload} upload
 * @param {boolean} [isRetry]
 * @returns {Promise<void>}
 */
async function sendWhole(upload, isRetry = false) {
  const { file, bucket, key, control } = upload;
  const isBatched = !isRetry && canSignAhead(upload);
  if (isBatched && !upload.url) signAhead(upload);
  const hasChecksum = needChecksum.has(bucket);
  const url = isBatched ? await upload.url : undefined;
  const headers = { ...(await objectHeaders(upload)), ...(hasChecksum && (await checksum(file))) };
  const progress = (/** @type {number} */ sent) => {
    upload.sent = sent;
    changed();
  };
  try {
    await send({ method: "PUT", bucket, key, url, headers, body: file, signal: control.signal, progress: file.size > SMALL ? progress : undefined });
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    const lacksChecksum = !hasChecksum && error.code === "InvalidRequest";
    const mayHaveExpired = url !== undefined && error.status === 403;
    if (lacksChecksum) needChecksum.add(bucket);
    else if (!mayHaveExpired) throw error;
    await sendWhole(upload, true);
  }
}

/**
 * Without a charset, browsers show text in a legacy encoding. Text in ASCII needs none, and other encodings cannot be recognized.
 * A large file whose sample is valid UTF-8 is assumed to continue that way.
 *
 * @param {File} file
 */
async function contentType(file) {
  if (!/^(text\/[^;]*|application\/(json|(x-)?javascript))$/.test(file.type)) return file.type || "application/octet-stream";
  const sample = await file.slice(0, CHARSET_SAMPLE).arrayBuffer();
  const hasMore = file.size > CHARSET_SAMPLE;
  try {
    const isAscii = new TextDecoder("utf-8", { fatal: true }).decode(sample, { stream: hasMore }).length === file.size;
    return isAscii ? file.type : `${file.type}; charset=utf-8`;
  } catch {
    return file.type;
  }
}

/** @param {Upload} upload */
async function objectHeaders({ file, replace }) {
  const kind = { "content-type": await contentType(file) };
  return /** @type {Record<string, string>} */ (replace ? kind : { ...kind, "if-none-match": "*" });
}

/** @param {Upload} upload */
async function sendParts(upload) {
  const { file, bucket, key, control } = upload;
  /** @type {import("./multipart.js").MultipartUpload["sendPart"]} */
  const sendPart = async (part, start, end) => {
    let reported = 0;
    const progress = (/** @type {number} */ sent) => {
      upload.sent += sent - reported;
      reported = sent;
      changed();
    };
    return (await send({ ...part, body: file.slice(start, end), progress })).getResponseHeader("etag") ?? "";
  };
  return writeInParts({ target: { bucket, key, signal: control.signal }, headers: await objectHeaders(upload), size: file.size, minPartSize: PART, send, sendPart });
}

/** @param {Upload} upload */
async function run(upload) {
  upload.state = "sending";
  sending += 1;
  changed();
  try {
    await (upload.file.size > PART ? sendParts(upload) : sendWhole(upload));
    upload.state = "done";
    upload.sent = upload.file.size;
    for (const listener of arrivals) listener(upload.bucket, upload.key);
  } catch (error) {
    if (error instanceof DOMException && UNREADABLE.includes(error.name)) upload.state = "unreadable";
    // There is nothing to replace in an empty folder's placeholder.
    else if (error instanceof Refused && error.status === 412) upload.state = upload.key.endsWith("/") ? "done" : "exists";
    else upload.state = "failed";
    upload.why = /** @type {Error} */ (error).message;
  }
  upload.url = undefined;
  sending -= 1;
  changed();
  start();
  if (sending === 0) for (const watcher of watchers) watcher();
}

/** Starts no more files than concurrent requests, so that the browser does not open thousands of files. */
function start() {
  while (sending < AT_ONCE && firstWaiting < uploads.length) {
    const next = uploads[firstWaiting++];
    if (next.state === "waiting") run(next);
  }
}

export function isUploading() {
  return sending > 0;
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
  firstWaiting = 0;
  changed();
  start();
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
  firstWaiting = 0;
  changed();
  start();
}

/** @param {Upload[]} some */
function forget(some) {
  const removed = new Set(some);
  uploads = uploads.filter((upload) => !removed.has(upload));
  firstWaiting = 0;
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
    failed: visible(why),
    unreadable: "The file has changed or cannot be read. Choose it again.",
  }[state];
  return html`<li>
    <div>
      <${ShortName} text=${visible(baseName(key))} title=${visible(key)} />
      <small class=${state === "failed" || state === "unreadable" ? "bad" : ""}>${said}</small>
      ${state === "sending" && file.size > SMALL && html`<progress max=${file.size || 1} value=${sent} aria-label=${key}></progress>`}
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
/** Of the other uploads only a few are shown, because rendering them would take longer than sending small files. */
const SHOWN_ROUTINE = 4;
const ORDER = ["exists", "failed", "unreadable", "sending", "waiting", "done"];

export function Uploads() {
  const [, draw] = useState(0);
  useEffect(() => {
    const watcher = () => draw((count) => count + 1);
    watchers.add(watcher);
    const stay = (/** @type {BeforeUnloadEvent} */ event) => {
      if (isUploading()) event.preventDefault();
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
  const [exist, failed] = [of("exists"), of("failed")];
  const stuck = exist.length + failed.length + of("unreadable").length;
  const title = open ? `Uploading ${counted(open, "file")}` : stuck ? "Uploads need attention" : `${counted(uploads.length, "file")} uploaded`;
  const sorted = ORDER.flatMap(of);
  const shown = Math.min(SHOWN, stuck + SHOWN_ROUTINE);
  return html`<section class="uploads" aria-label="Uploads">
    <header>
      <h2 role="status">${title}</h2>
      <button class="quiet" aria-label=${open ? "Cancel all uploads" : "Close"} onClick=${() => forget(uploads)}><${Icon} name="close" /></button>
    </header>
    ${(exist.length > 1 || failed.length > 1) &&
    html`<div class="actions">
      ${exist.length > 1 && html`<button key="replace" class="button" onClick=${() => again(exist)}>Replace all ${exist.length}</button>`}
      ${failed.length > 1 && html`<button key="retry" class="button" onClick=${() => again(failed)}>Retry all ${failed.length}</button>`}
    </div>`}
    ${open > 0 && html`<progress max=${all || 1} value=${sent} aria-label="All uploads"></progress>`}
    <ul>
      ${sorted.slice(0, shown).map((upload) => html`<${Line} key=${upload.id} upload=${upload} />`)}
    </ul>
    ${sorted.length > shown && html`<p class="soft">and ${counted(sorted.length - shown, "more file")}</p>`}
  </section>`;
}
