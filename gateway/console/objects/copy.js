// Copies and moves objects on the server.
//
// Always true:
// * a source is deleted only after its copy has succeeded, and only if its ETag and modification time are still those of the copied object;
// * an existing object is overwritten only with `replace`, and never if it is one of the sources;
// * a copy keeps the source's encryption and storage class, which S3 would otherwise reset.
//
// Elsewhere: the dialogs (`transfer`).

import { Refused, path } from "../lib/api.js";
import { parentFolder } from "../lib/format.js";
import { hasDotSegment, readHead, root, s3 } from "../lib/s3.js";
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

/** @typedef {{ done: number, conflicts: string[], failures: string[] }} Outcome `conflicts` are the source keys whose destination exists. */

const COPY_LIMIT = 5 * 2 ** 30;
const AT_ONCE = 6;
/** After this many failures, the remaining objects would most likely fail too. */
const FAILURE_LIMIT = 100;
const KEPT_HEADERS = /^x-amz-(storage-class|website-redirect-location|server-side-encryption(-aws-kms-key-id|-context|-bucket-key-enabled)?)$/;

/**
 * @param {ObjectName} source
 * @param {Record<string, string>} head the source's headers. The copy fails if the source no longer has this ETag.
 * @param {ObjectName} destination
 * @param {Record<string, string>} [extraHeaders]
 */
export async function copyObject({ bucket, key, version }, head, destination, extraHeaders) {
  if (Number(head["content-length"]) > COPY_LIMIT) throw new Error("The console cannot copy objects larger than 5 GiB. Use an S3 client.");
  const headers = {
    ...Object.fromEntries(Object.entries(head).filter(([name]) => KEPT_HEADERS.test(name))),
    "x-amz-copy-source": `/${bucket}/${key.split("/").map(encodeURIComponent).join("/")}${version ? path`?versionId=${version}` : ""}`,
    "x-amz-copy-source-if-match": head.etag,
    ...extraHeaders,
  };
  const response = await s3({ method: "PUT", ...destination, headers });
  // S3 allows an error document in a response with status 200.
  if (root(response).localName !== "CopyObjectResult") throw new Error("The server did not confirm the copy.");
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
  if (hasDotSegment(plan.to)) throw new Error('The destination cannot contain "." or ".." as a name.');
  if (sourceTest(plan)(plan.to)) throw new Error(`A folder cannot be ${plan.move ? "moved" : "copied"} into itself.`);
}

/** @param {unknown} error */
export function isPreconditionFailure(error) {
  return error instanceof Refused && error.status === 412;
}

/**
 * @param {Plan} plan
 * @param {string} key
 * @returns {Promise<boolean>} false if the destination exists
 */
async function transferObject(plan, key) {
  const { bucket } = plan;
  const head = await readHead(bucket, key);
  try {
    await copyObject({ bucket, key }, head, { bucket: plan.toBucket, key: destinationKey(plan, key) }, plan.replace ? {} : { "if-none-match": "*" });
  } catch (error) {
    if (!isPreconditionFailure(error)) throw error;
    if (plan.replace || (await readHead(bucket, key)).etag !== head.etag) throw new Error("The object changed before it could be copied.");
    return false;
  }
  if (!plan.move) return true;
  try {
    await s3({ method: "DELETE", bucket, key, headers: { "if-match": head.etag, "x-amz-if-match-last-modified-time": head["last-modified"] } });
  } catch (error) {
    if (isPreconditionFailure(error)) throw new Error("The object changed after it was copied, so it was not deleted.");
    throw new Error(`The object was copied, but deleting it failed: ${/** @type {Error} */ (error).message}`);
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
  const failureLimit = outcome.failures.length + FAILURE_LIMIT;
  for await (const keys of objectKeys(plan.bucket, plan.items)) {
    let next = 0;
    const worker = async () => {
      while (next < keys.length && !signal.aborted && outcome.failures.length < failureLimit) {
        const key = keys[next++];
        try {
          if (isSource(destinationKey(plan, key))) throw new Error("Its destination is part of the selection.");
          if (await transferObject(plan, key)) outcome.done += 1;
          else outcome.conflicts.push(key);
        } catch (error) {
          outcome.failures.push(`${key}: ${/** @type {Error} */ (error).message}`);
        }
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, worker));
    if (next < keys.length) throw new Error(`Stopped${signal.aborted ? "" : ` after ${FAILURE_LIMIT} failures`}. The remaining objects are unchanged.`);
  }
}
