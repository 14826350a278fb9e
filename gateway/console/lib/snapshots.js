// Requests for a bucket's snapshots.

import { ask, path } from "./api.js";

/** @typedef {{ name: string, id: string, created: string, scheduled: boolean }} BucketSnapshot */

/**
 * @param {string} bucket
 * @param {string} [prefix] a folder whose versions the user may list
 * @returns {Promise<{ snapshots: BucketSnapshot[], schedule?: { every: string, keep: number } }>} oldest first
 */
export function readSnapshots(bucket, prefix = "") {
  return ask("GET", path`/admin/v1/buckets/${bucket}/snapshots?prefix=${prefix}`);
}

/**
 * The ID makes the request fail if another snapshot has taken the name.
 *
 * @param {string} bucket
 * @param {BucketSnapshot} snapshot
 * @param {"objects" | "rewind"} operation
 */
export function snapshotUrl(bucket, { name, id }, operation) {
  return path`/admin/v1/buckets/${bucket}/snapshots/${name}/${operation}?id=${id}`;
}
