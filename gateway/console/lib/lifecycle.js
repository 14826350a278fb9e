// Lifecycle rules as JSON, in the form of `aws s3api put-bucket-lifecycle-configuration`, and as S3's XML.

import { Refused } from "./api.js";
import { checksum, root, s3 } from "./s3.js";
import { fromXml, isObject, parseJson, toXml } from "./schema.js";

/** @typedef {import("./schema.js").Schema} Schema */

/** @type {Schema} */
const TAG = { fields: { Key: "string", Value: "string" } };

/** @type {Record<string, Schema>} */
const CONDITIONS = { Prefix: "string", ObjectSizeGreaterThan: "integer", ObjectSizeLessThan: "integer" };

/** @type {Schema} */
const RULE = {
  fields: {
    ID: "string",
    Status: "string",
    Prefix: "string",
    Filter: { fields: { ...CONDITIONS, Tag: TAG, And: { fields: { ...CONDITIONS, Tags: { element: "Tag", of: TAG } } } } },
    Expiration: { fields: { Days: "integer", Date: "string", ExpiredObjectDeleteMarker: "boolean", ExpiredObjectAllVersions: "boolean" } },
    DelMarkerExpiration: { fields: { Days: "integer" } },
    NoncurrentVersionExpiration: { fields: { NoncurrentDays: "integer", NewerNoncurrentVersions: "integer" } },
    AbortIncompleteMultipartUpload: { fields: { DaysAfterInitiation: "integer" } },
    // Valid in S3. The server responds that it does not support them.
    Transitions: { element: "Transition", of: { fields: { Days: "integer", Date: "string", StorageClass: "string" } } },
    NoncurrentVersionTransitions: {
      element: "NoncurrentVersionTransition",
      of: { fields: { NoncurrentDays: "integer", NewerNoncurrentVersions: "integer", StorageClass: "string" } },
    },
  },
};

/** @type {Schema} */
const CONFIGURATION = { fields: { Rules: { element: "Rule", of: RULE } } };

/**
 * @typedef {object} Rule
 * @property {string} [ID]
 * @property {string} Status
 * @property {any} [Filter]
 * @property {string} [Prefix]
 * @property {any} [Expiration]
 * @property {any} [DelMarkerExpiration]
 * @property {any} [NoncurrentVersionExpiration]
 * @property {any} [AbortIncompleteMultipartUpload]
 */

/**
 * @param {string} bucket
 * @returns {Promise<Rule[]>}
 */
export async function readRules(bucket) {
  try {
    return fromXml(root(await s3({ bucket, query: { lifecycle: "" } })), CONFIGURATION).Rules ?? [];
  } catch (error) {
    if (error instanceof Refused && error.status === 404) return [];
    throw error;
  }
}

/**
 * @param {string} bucket
 * @param {Rule[]} rules
 */
export async function writeRules(bucket, rules) {
  const query = { lifecycle: "" };
  if (rules.length === 0) {
    await s3({ method: "DELETE", bucket, query });
    return;
  }
  const body = toXml("LifecycleConfiguration", CONFIGURATION, { Rules: rules });
  await s3({ method: "PUT", bucket, query, body, headers: await checksum(body) });
}

/**
 * Returns the rules of a document from the editor, or throws an error that says what is wrong with it.
 *
 * @param {string} text
 * @returns {Rule[]}
 */
export function parseRules(text) {
  const document = parseJson(text);
  if (!isObject(document) || !("Rules" in document)) throw new Error('The document has no "Rules". To delete rules, use the delete buttons in the rule list.');
  toXml("LifecycleConfiguration", CONFIGURATION, document);
  if (document.Rules.length === 0) throw new Error('The list of "Rules" is empty. To delete rules, use the delete buttons in the rule list.');
  return document.Rules;
}

/**
 * Describes each filter that narrows a rule. Empty if the rule applies to the whole bucket.
 *
 * @param {Rule} rule
 * @returns {string[]}
 */
export function filters(rule) {
  const described = [];
  for (const filter of [{ Prefix: rule.Prefix }, rule.Filter ?? {}, rule.Filter?.And ?? {}]) {
    if (filter.Prefix) described.push(`prefix "${filter.Prefix}"`);
    for (const { Key, Value = "" } of filter.Tag ? [filter.Tag] : (filter.Tags ?? [])) described.push(`tag "${Key}" = "${Value}"`);
    if (filter.ObjectSizeGreaterThan !== undefined) described.push(`size over ${count(filter.ObjectSizeGreaterThan, "byte")}`);
    if (filter.ObjectSizeLessThan !== undefined) described.push(`size under ${count(filter.ObjectSizeLessThan, "byte")}`);
  }
  return described;
}

/**
 * The enabled rules for the whole bucket that are new or changed. Saving them needs a confirmation.
 *
 * @param {Rule[]} rules
 * @param {Rule[]} stored
 */
export function newWholeBucketRules(rules, stored) {
  const xml = (/** @type {Rule} */ rule) => toXml("Rule", RULE, rule);
  const unchanged = new Set(stored.map(xml));
  // A minimum size of 0 spares only empty objects.
  const isWholeBucket = (/** @type {Rule} */ rule) => filters(rule).every((filter) => filter === `size over ${count(0, "byte")}`);
  return rules.filter((rule) => rule.Status === "Enabled" && isWholeBucket(rule) && !unchanged.has(xml(rule)));
}

/**
 * @param {number} amount
 * @param {string} unit in the singular
 */
function count(amount, unit) {
  return `${amount.toLocaleString("en-US")} ${unit}${amount === 1 ? "" : "s"}`;
}

/**
 * A sentence that names all filters and actions of a rule.
 *
 * @param {Rule} rule
 */
export function summary(rule) {
  const actions = [];
  const { Expiration: current, NoncurrentVersionExpiration: older, AbortIncompleteMultipartUpload: uploads } = rule;
  if (current?.Days) actions.push(`objects${current.ExpiredObjectAllVersions ? " and all their versions" : ""} are deleted after ${count(current.Days, "day")}`);
  if (current?.Date) actions.push(`objects are deleted starting on ${current.Date.slice(0, 10)}`);
  if (current?.ExpiredObjectDeleteMarker) actions.push("expired delete markers are removed");
  if (rule.DelMarkerExpiration?.Days) actions.push(`all versions of deleted objects are removed after ${count(rule.DelMarkerExpiration.Days, "day")}`);
  const kept = older?.NewerNoncurrentVersions ? ` (except the newest ${older.NewerNoncurrentVersions})` : "";
  if (older?.NoncurrentDays) actions.push(`noncurrent versions${kept} are deleted after ${count(older.NoncurrentDays, "day")}`);
  else if (kept) actions.push(`noncurrent versions${kept} are deleted`);
  if (uploads?.DaysAfterInitiation) actions.push(`incomplete multipart uploads are aborted after ${count(uploads.DaysAfterInitiation, "day")}`);
  const scope = filters(rule).join(" and ");
  return `${scope ? `With ${scope}` : "Whole bucket"}: ${actions.join(", ") || "no action"}.`;
}
