// Describes audit records, and exports them.
//
// Always true: no text in an exported file can become a spreadsheet formula, whether the file is split at commas, semicolons or tabs.

import { ask } from "./api.js";
import { FORMULA_START, csvLine, saveFile } from "./csv.js";
import { localInputTime } from "./format.js";

// The search accepts these labels and those of `recordAction`: gateway/service/src/tenancy/audit/search.rs.

/** @param {any} record */
export function recordUser({ userIdentity: of = {} }) {
  const label = { Root: "root", AWSService: "minikv", AWSAccount: of.accountId }[String(of.type)];
  return of.userName ?? label ?? of.accessKeyId ?? "Anonymous";
}

/** @type {Record<string, string>} */
const CONSOLE_ACTIONS = { "POST session": "Sign in", "POST providers": "Sign in", "DELETE session": "Sign out", "POST links": "Create presigned URL", "POST archives": "Download ZIP" };

/** The console's own routes get readable names. @param {any} record */
export function recordAction({ eventName: name }) {
  const [, method, route] = /^(\w+) \/console\/v1\/([^/]*)/.exec(name) ?? [];
  return CONSOLE_ACTIONS[`${method} ${route}`] ?? name;
}

/** The request parameters that name the target of an admin call, and their labels. */
const TARGET = {
  userName: "user",
  groupName: "group",
  providerName: "provider",
  accessKeyId: "key",
  policyNames: "policy",
  tenantName: "tenant",
  siteName: "site",
  targetName: "target",
  nodeId: "node",
  drivePath: "drive",
};

/** @param {any} record */
export function recordResource({ requestParameters: on = {} }) {
  const object = on.bucketName ? [`${on.bucketName}${on.key ? `/${on.key}` : ""}`] : [];
  const named = Object.entries(TARGET).filter(([field]) => on[field]);
  return [...object, ...named.map(([field, label]) => `${label}=${on[field]}`)].join(" ");
}

/** @type {Record<string, (record: any) => string | undefined>} */
const COLUMNS = {
  Time: (record) => record.eventTime,
  User: recordUser,
  "Access key": (record) => record.userIdentity?.accessKeyId,
  Action: (record) => record.eventName,
  Resource: recordResource,
  Bucket: (record) => record.requestParameters?.bucketName,
  Key: (record) => record.requestParameters?.key,
  Error: (record) => record.errorCode,
  "Source IP": (record) => record.sourceIPAddress,
  "User agent": (record) => record.userAgent,
  "Request ID": (record) => record.requestID,
};

/** Uses Unicode escapes, so a JSON parser reads the original text. @param {unknown} record */
function jsonLine(record) {
  const escape = (/** @type {string} */ _, /** @type {string} */ before, /** @type {string} */ sign) => `${before}\\u${sign.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(record).replace(/"(?:[^"\\]|\\.)*"/g, (string) => string.replace(FORMULA_START, escape));
}

/** @type {Record<"csv" | "json", { start: string, line: (record: any, at: number) => string, end: string }>} */
const FORMATS = {
  // Excel needs the byte order mark to recognize UTF-8.
  csv: { start: `\ufeff${csvLine(Object.keys(COLUMNS))}`, line: (record) => csvLine(Object.values(COLUMNS).map((cell) => cell(record))), end: "" },
  json: { start: "[", line: (record, at) => `${at > 0 ? "," : ""}\n${jsonLine(record)}`, end: "\n]\n" },
};

/**
 * The newest matching records, newest first.
 *
 * @param {Record<string, string>} filters
 * @param {number} count
 * @param {AbortSignal} signal
 */
export async function newestRecords(filters, count, signal) {
  /** @type {any[]} */
  const found = [];
  for (let after = "end"; after; ) {
    const { records, next } = await ask("GET", `/admin/v1/audit?${new URLSearchParams({ ...filters, after, last: String(count - found.length) })}`, undefined, signal);
    found.push(...records.reverse());
    after = next;
  }
  return found;
}

/**
 * Saves all matching records as a file, oldest first.
 *
 * @param {Record<string, string>} filters
 * @param {keyof typeof FORMATS} format
 * @param {(count: number) => void} progress
 * @param {AbortSignal} signal
 * @returns {Promise<number>} the number of records
 */
export async function exportRecords(filters, format, progress, signal) {
  const { start, line, end } = FORMATS[format];
  // The browser can keep blobs on disk, unlike strings.
  const parts = [new Blob([start])];
  const query = new URLSearchParams(filters);
  let count = 0;
  for (;;) {
    const { records, next } = await ask("GET", `/admin/v1/audit?${query}`, undefined, signal);
    parts.push(new Blob([records.map((/** @type {unknown} */ record) => line(record, count++)).join("")]));
    progress(count);
    if (!next) break;
    query.set("after", next);
  }
  saveFile(`audit-${localInputTime(Date.now()).slice(0, 10)}.${format}`, [...parts, end]);
  return count;
}
