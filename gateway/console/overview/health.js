// Lists the problems in the server's summary, and notices about single tenants, buckets and requests.
//
// Always true: only the server decides whether the store is healthy. A notice does not change that answer.

import { capitalized } from "../lib/cluster.js";
import { counted, duration } from "../lib/format.js";
import { link } from "../lib/route.js";

/** @typedef {import("../lib/findings.js").Finding} Finding */
/** @typedef {import("../lib/cluster.js").Summary} Summary */

/**
 * @typedef {object} Reports Those that the user may not read are missing.
 * @property {any} status
 * @property {Summary} summary
 * @property {import("../lib/cluster.js").Cluster | null} cluster
 * @property {import("../pages/usage.js").Tenant[]} [tenants]
 * @property {import("../pages/drives.js").Erasure} [erasure]
 * @property {import("./traffic.js").Sample[]} [samples]
 * @property {import("../lib/replication-status.js").Destination[]} [replication]
 */

const NEARLY_FULL = 0.9;
const LAG_LIMIT_MS = 15 * 60_000;
/** @type {Record<string, [string, string]>} */
const PAGES = { cluster: ["Open Cluster", link("cluster")], drives: ["Open Drives", link("drives")] };
/** @type {typeof PAGES} */
const ROOT_PAGES = { ...PAGES, events: ["Open Event targets", link("webhooks")], replication: ["Open Replication", link("replication")] };

/** @type {(what: string, fix: string, link?: [string, string]) => Finding} */
const warning = (what, fix, link) => ({ severity: "warning", what, fix, link });

/**
 * @param {Summary} summary
 * @param {boolean} isRoot
 * @param {string} [ownTopic] of the open page, which needs no link
 * @returns {Finding[]}
 */
export function listProblems({ health }, isRoot, ownTopic) {
  return health.problems.map(({ topic, severity, what, fix }) => ({ severity, what: `${capitalized(what)}.`, fix: fix && `${capitalized(fix)}.`, link: topic === ownTopic ? undefined : (isRoot ? ROOT_PAGES : PAGES)[topic] }));
}

/**
 * @param {string} kind
 * @param {import("../lib/quota.js").Quota} quota
 */
function* ofQuota(kind, quota) {
  // A limit of 0 is a deliberate freeze.
  const used = Math.max(quota.bytes / (quota.limit_bytes || Infinity), quota.objects / (quota.limit_objects || Infinity));
  if (used >= NEARLY_FULL) yield warning(`${kind} "${quota.name}" has used ${Math.floor(used * 100)}% of its quota.`, "Raise the quota, or delete objects and noncurrent versions.", ["Open Usage", link("usage")]);
}

/**
 * @param {Reports} reports
 * @param {number} now in milliseconds since 1970
 */
export function* findNotices({ tenants = [], samples = [], replication = [] }, now) {
  const newest = samples.at(-1)?.at ?? 0;
  const failed = samples.filter(({ at }) => at > newest - 300).reduce((sum, sample) => sum + sample.server_errors, 0);
  if (failed > 0) yield warning(`${counted(failed, "request")} failed with a server error in the last 5 minutes.`, "Look for the cause in the server's log.");
  const sites = ROOT_PAGES.replication;
  for (const line of replication) {
    const subject = `Replication of "${line.bucket}" to ${line.site}/${line.destination}`;
    const [cause, lag] = [line.error ?? line.resync?.error, now - Date.parse(line.waiting_since ?? "")];
    if (cause) yield warning(`${subject} is failing: ${cause}`, "Check the site's endpoint and credentials.", sites);
    else if (lag > LAG_LIMIT_MS) yield warning(`${subject} is ${duration(lag / 1000)} behind.`, "Check the bandwidth to the site.", sites);
    if (line.failed > 0) yield warning(`${subject} is missing ${counted(line.failed, "rejected version")}.`, "Correct the cause, then resync the bucket.", sites);
  }
  for (const tenant of tenants) {
    yield* ofQuota("Tenant", tenant);
    for (const bucket of tenant.buckets) yield* ofQuota("Bucket", bucket);
  }
}
