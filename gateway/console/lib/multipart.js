// The requests of a multipart upload. The caller sends the parts, from a file (`uploads`) or from another object (`objects/copy`).
//
// Always true: after a failure, no further part is started and the upload is aborted.

import { Refused } from "./api.js";
import { listObjects, root, s3 } from "./s3.js";

/** @typedef {import("./s3.js").Wanted} Wanted */

/**
 * @typedef {object} MultipartUpload
 * @property {{ bucket: string, key: string, signal?: AbortSignal }} target
 * @property {Record<string, string>} headers those of the equivalent PUT, including its conditions
 * @property {number} size
 * @property {number} minPartSize
 * @property {(wanted: Wanted) => Promise<XMLHttpRequest>} send
 * @property {(part: Wanted, start: number, end: number) => Promise<string>} sendPart returns the part's ETag
 */

const MAX_PARTS = 10000;
/** Leaves two of the browser's six connections free for browsing. */
const AT_ONCE = 4;

let running = 0;
/** @type {(() => void)[]} */
const queue = [];

/**
 * Limits the number of concurrent long requests.
 *
 * @template T
 * @param {() => Promise<T>} work
 * @returns {Promise<T>}
 */
export async function inTurn(work) {
  while (running >= AT_ONCE) await new Promise((resolve) => queue.push(() => resolve(undefined)));
  running += 1;
  try {
    return await work();
  } finally {
    running -= 1;
    queue.shift()?.();
  }
}

/** Detects an existing object before gigabytes are sent. Completing the upload checks again. @param {MultipartUpload["target"]} target */
async function checkAbsent({ bucket, key, signal }) {
  const found = await listObjects(bucket, { prefix: key, folders: false, limit: 1, signal }).catch((error) => {
    // A write-only user cannot list, and sees the conflict on completion.
    if (error instanceof Refused && error.status === 403) return { entries: [] };
    throw error;
  });
  if (found.entries[0]?.key === key) throw new Refused("PreconditionFailed", "", 412);
}

/** S3 allows an error document in a response with status 200. @param {XMLHttpRequest} response */
export function confirmedETag(response) {
  const etag = root(response).querySelector("ETag")?.textContent;
  if (!etag) throw new Error(root(response).querySelector("Message")?.textContent ?? "The server did not confirm the write.");
  return etag;
}

/** @param {MultipartUpload} upload */
export async function writeInParts({ target, headers, size, minPartSize, send, sendPart }) {
  const [conditions, attributes] = [true, false].map((wanted) => Object.fromEntries(Object.entries(headers).filter(([name]) => name.startsWith("if-") === wanted)));
  if ("if-none-match" in conditions) await checkAbsent(target);
  const created = await send({ ...target, method: "POST", query: { uploads: "" }, headers: attributes });
  const uploadId = root(created).querySelector("UploadId")?.textContent ?? "";
  const partSize = Math.max(minPartSize, Math.ceil(size / MAX_PARTS));
  const failed = new AbortController();
  const signal = AbortSignal.any([failed.signal, target.signal ?? failed.signal]);
  /** @type {string[]} */
  const etags = [];
  let next = 0;
  const worker = async () => {
    while (next * partSize < size) {
      const index = next++;
      const part = { ...target, method: "PUT", query: { partNumber: String(index + 1), uploadId }, signal };
      etags[index] = await sendPart(part, index * partSize, Math.min(size, (index + 1) * partSize));
    }
  };
  try {
    await Promise.all(Array.from({ length: AT_ONCE }, worker));
    const parts = etags.map((etag, index) => `<Part><PartNumber>${index + 1}</PartNumber><ETag>${etag}</ETag></Part>`);
    const body = `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`;
    confirmedETag(await send({ ...target, method: "POST", query: { uploadId }, headers: conditions, body }));
  } catch (error) {
    failed.abort();
    s3({ ...target, method: "DELETE", query: { uploadId }, signal: undefined }).catch(() => {
      // The server removes incomplete uploads after a few days.
    });
    throw error;
  }
}
