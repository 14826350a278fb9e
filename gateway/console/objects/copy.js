// Copies and moves objects on the server.
//
// Always true:
// * a source is deleted only after its copy has succeeded, and only if its ETag and modification time are still those of the copied object;
// * an existing object is overwritten only with `replace`, and never if it is one of the sources;
// * a copy keeps the source's encryption and storage class, which S3 would otherwise reset, but another bucket's default encryption takes precedence.
//
// Elsewhere: the dialogs (`transfer`).

import { Refused, path } from "../lib/api.js";
import { parentFolder, withoutTenant } from "../lib/format.js";
import { confirmedETag, inTurn, writeInParts } from "../lib/multipart.js";
import { folderExists, hasDotSegment, isConfigured, readHead, readTags, s3 } from "../lib/s3.js";
import { objectKeys } from "./selection.js";

/** @typedef {import("./selection.js").Item} Item */
/** @typedef {{ bucket: string, key: string, version?: string }} ObjectName */

/**
 * @typedef {object} Plan Each key's leading `from` is replaced with `to`.
 * @property {string} bucket
 * @property {Item[]} items
 * @property {string} from
 * @property {string} toBucket
 * @property {string} to
 * @property {boolean} move
 * @property {boolean} [replace]
 */

/** @typedef {{ done: number, conflicts: string[], conflictCount: number, failures: string[] }} Outcome `conflicts` are the first source keys whose destination exists. */

export const USER_PREFIX = "x-amz-meta-";
export const SYSTEM_HEADERS = ["Content-Type", "Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Expires"];

/** Larger objects must be copied in parts. */
export const COPY_LIMIT = 5 * 2 ** 30;
const PART_SIZE = 256 << 20;
const KEPT_CONFLICTS = 10_000;
const AT_ONCE = 6;
/** After this many failures, the remaining objects would most likely fail too. */
const FAILURE_LIMIT = 100;
const KEPT_HEADERS = /^x-amz-(storage-class|website-redirect-location|server-side-encryption(-aws-kms-key-id|-context|-bucket-key-enabled)?)$/;

/**
 * @param {Record<string, string>} headers
 * @param {(name: string) => boolean} isWanted
 */
export function pickHeaders(headers, isWanted) {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => isWanted(name)));
}

/** @param {string} name of a header */
export function isMetadata(name) {
  return name.startsWith(USER_PREFIX) || SYSTEM_HEADERS.some((header) => header.toLowerCase() === name);
}

/**
 * @param {ObjectName} source
 * @param {Record<string, string>} head the source's headers. The copy fails if the source no longer has this ETag.
 * @param {ObjectName & { query?: Record<string, string> }} destination only a copy in one request takes a query
 * @param {Record<string, string>} [extraHeaders]
 * @param {AbortSignal} [signal] stops a copy in parts
 */
export async function copyObject({ bucket, key, version }, head, destination, extraHeaders, signal) {
  const size = Number(head["content-length"]);
  const headers = { ...pickHeaders(head, (name) => KEPT_HEADERS.test(name)), ...extraHeaders };
  const source = {
    "x-amz-copy-source": `/${encodeURIComponent(bucket)}/${key.split("/").map(encodeURIComponent).join("/")}${version ? path`?versionId=${version}` : ""}`,
    "x-amz-copy-source-if-match": head.etag,
  };
  if (!(size > COPY_LIMIT)) return void confirmedETag(await s3({ method: "PUT", ...destination, headers: { ...headers, ...source } }));
  // A multipart upload inherits nothing from the source.
  const { "x-amz-metadata-directive": directive, ...attributes } = headers;
  if (directive !== "REPLACE") Object.assign(attributes, pickHeaders(head, isMetadata));
  const tags = await readTags(bucket, key, version);
  if (tags.length > 0) attributes["x-amz-tagging"] = tags.map(([name, value]) => path`${name}=${value}`).join("&");
  /** @type {import("../lib/multipart.js").MultipartUpload["sendPart"]} */
  const sendPart = (part, start, end) =>
    inTurn(async () => {
      if (signal?.aborted) throw new Error("The copy was stopped.");
      return confirmedETag(await s3({ ...part, headers: { ...source, "x-amz-copy-source-range": `bytes=${start}-${end - 1}` } }));
    });
  await writeInParts({ target: destination, headers: attributes, size, minPartSize: PART_SIZE, send: s3, sendPart });
  // The copy can take hours, and no condition covers tags.
  if (JSON.stringify(await readTags(bucket, key, version)) !== JSON.stringify(tags)) throw new Error("The object's tags changed while it was copied. The copy has the old tags.");
}

/**
 * @param {Plan} plan
 * @param {string} key
 */
export function destinationKey({ from, to }, key) {
  return to + key.slice(from.length);
}

/** Returns a function that tells whether a destination key is among the sources. @param {Plan} plan */
function sourceTest({ bucket, toBucket, items }) {
  const keys = new Set(items.map(({ key }) => key));
  const folders = new Set(items.filter(({ folder }) => folder).map(({ key }) => key));
  /** @type {(key: string) => boolean} */
  const isInFolder = (key) => folders.has(key) || (key !== "" && isInFolder(parentFolder(key)));
  return (/** @type {string} */ key) => bucket === toBucket && (keys.has(key) || isInFolder(key));
}

/** Throws if a plan makes no sense. @param {Plan} plan */
export function checkPlan(plan) {
  if (plan.bucket === plan.toBucket && plan.from === plan.to) throw new Error("The destination is the same as the source.");
  // A move between two names of one bucket could delete its own copies.
  const mayBeSame = plan.bucket !== plan.toBucket && (withoutTenant(plan.bucket) === plan.toBucket || withoutTenant(plan.toBucket) === plan.bucket);
  if (plan.move && mayBeSame) throw new Error(`${plan.bucket} and ${plan.toBucket} may be the same bucket. Copy the objects instead.`);
  if (hasDotSegment(plan.to)) throw new Error('The destination cannot contain "." or ".." as a name.');
  if (sourceTest(plan)(plan.to)) throw new Error(`A folder cannot be ${plan.move ? "moved" : "copied"} into itself.`);
}

/** The first existing folder that a plan would mix a selected folder into, if any. @param {Plan} plan */
export async function findMerge(plan) {
  for (const { key } of plan.items.filter(({ folder }) => folder)) {
    const destination = destinationKey(plan, key);
    // A folder above the source exists because it contains the source.
    const isAbove = plan.bucket === plan.toBucket && key.startsWith(destination);
    if (!isAbove && (await folderExists(plan.toBucket, destination))) return `${plan.toBucket}/${destination}`;
  }
  return undefined;
}

/** @param {unknown} error */
export function isPreconditionFailure(error) {
  return error instanceof Refused && error.status === 412;
}

/**
 * @param {Plan} plan
 * @param {string} key
 * @param {boolean} hasOwnEncryption whether the destination is another bucket with default encryption
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>} false if the destination exists
 */
async function transferObject(plan, key, hasOwnEncryption, signal) {
  const { bucket } = plan;
  const head = pickHeaders(await readHead(bucket, key), (name) => !(hasOwnEncryption && name.startsWith("x-amz-server-side-encryption")));
  const destination = { bucket: plan.toBucket, key: destinationKey(plan, key) };
  try {
    // A folder's placeholder has no counterpart at the top of a bucket.
    if (destination.key) await copyObject({ bucket, key }, head, destination, plan.replace ? {} : { "if-none-match": "*" }, signal);
    else if (head["content-length"] !== "0") throw new Error("Its key at the destination would be empty.");
  } catch (error) {
    if (!isPreconditionFailure(error)) throw error;
    if (plan.replace || (await readHead(bucket, key)).etag !== head.etag) throw new Error("The object changed before it could be copied.", { cause: error });
    return false;
  }
  if (!plan.move) return true;
  try {
    await s3({ method: "DELETE", bucket, key, headers: { "if-match": head.etag, "x-amz-if-match-last-modified-time": head["last-modified"] } });
  } catch (error) {
    if (isPreconditionFailure(error)) throw new Error("The object changed after it was copied, so it was not deleted.", { cause: error });
    throw new Error(`The object was copied, but deleting it failed: ${/** @type {Error} */ (error).message}`, { cause: error });
  }
  return true;
}

/**
 * @param {Plan} plan
 * @param {Outcome} outcome updated after each object
 * @param {AbortSignal} signal stops after the objects that are in progress
 */
export async function runPlan(plan, outcome, signal) {
  const isSource = sourceTest(plan);
  const hasOwnEncryption = plan.toBucket !== plan.bucket && (await isConfigured(plan.toBucket, "encryption", "SSEAlgorithm"));
  const failureLimit = outcome.failures.length + FAILURE_LIMIT;
  for await (const keys of objectKeys(plan.bucket, plan.items)) {
    let next = 0;
    const worker = async () => {
      while (next < keys.length && !signal.aborted && outcome.failures.length < failureLimit) {
        const key = keys[next++];
        try {
          if (isSource(destinationKey(plan, key))) throw new Error("Its destination is part of the selection.");
          if (await transferObject(plan, key, hasOwnEncryption, signal)) outcome.done += 1;
          else if (++outcome.conflictCount <= KEPT_CONFLICTS) outcome.conflicts.push(key);
        } catch (error) {
          outcome.failures.push(`${key}: ${/** @type {Error} */ (error).message}`);
        }
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, worker));
    if (next < keys.length) throw new Error(`Stopped${signal.aborted ? "" : ` after ${FAILURE_LIMIT} failures`}. The remaining objects are unchanged.`);
  }
}
