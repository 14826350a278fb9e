// Reads and writes a bucket's S3 configuration documents as JSON.
//
// Always true: a document with an element that its schema lacks fails to load, so it cannot be saved without that element.

import { Refused } from "../lib/api.js";
import { checksum, root, s3 } from "../lib/s3.js";
import { fromXml, toXml } from "../lib/schema.js";
import { useLoad } from "../lib/ui.js";

/** @typedef {import("../lib/schema.js").Schema} Schema */
/** @typedef {{ resource: string, root: string, fields: Record<string, Schema> }} Kind a sub-resource, its root element and that element's children */
/** @typedef {ReturnType<typeof useConfiguration>} Configuration */

/**
 * @param {string} element
 * @param {Record<string, Schema>} [fields] by default, the items are strings
 * @returns {Schema}
 */
export function listOf(element, fields) {
  return { element, of: fields ? { fields } : "string" };
}

/**
 * @param {...string} names
 * @returns {Record<string, Schema>}
 */
export function stringFields(...names) {
  return Object.fromEntries(names.map((name) => [name, "string"]));
}

/**
 * @param {string} bucket
 * @param {Kind} kind
 * @returns {Promise<any>} `null` if the bucket has no such document
 */
export async function readConfiguration(bucket, { resource, fields }) {
  try {
    return fromXml(root(await s3({ bucket, query: { [resource]: "" } })), { fields });
  } catch (error) {
    if (error instanceof Refused && error.status === 404 && error.code !== "NoSuchBucket") return null;
    throw error;
  }
}

/**
 * @param {string} bucket
 * @param {Kind} kind
 * @param {object | null} value `null` deletes the document
 */
export async function writeConfiguration(bucket, kind, value) {
  const query = { [kind.resource]: "" };
  const body = value && toXml(kind.root, { fields: kind.fields }, value);
  await s3(body ? { method: "PUT", bucket, query, body, headers: await checksum(body) } : { method: "DELETE", bucket, query });
}

/**
 * @param {string} bucket
 * @param {Kind} kind
 */
export function useConfiguration(bucket, kind) {
  const loaded = useLoad(() => readConfiguration(bucket, kind), [bucket]);
  /** @param {object | null} value `null` deletes the document */
  const save = async (value) => {
    checkUnchanged(await readConfiguration(bucket, kind), loaded.data);
    await writeConfiguration(bucket, kind, value);
    await loaded.reload();
  };
  return { ...loaded, save };
}

/**
 * Call this before saving: S3 replaces a whole document, and has no conditional write for it.
 *
 * @param {unknown} current
 * @param {unknown} shown
 */
export function checkUnchanged(current, shown) {
  if (JSON.stringify(current) !== JSON.stringify(shown)) throw new Error("This setting has changed since you opened the page. Reload the page and try again.");
}
