// Decides what needs attention, and sums it up in one sentence. These are pure functions of the admin API's responses.

import { describeOutage, isAvailable, offlineNodes, presentNodes } from "../lib/cluster.js";
import { counted, duration, exactTime } from "../lib/format.js";
import { link } from "../lib/route.js";

/** @typedef {import("../lib/findings.js").Finding} Finding */
/** @typedef {import("../lib/cluster.js").Cluster} Cluster */

/**
 * @typedef {object} Reports Those that the user may not read are missing.
 * @property {any} status
 * @property {Cluster | null} cluster
 * @property {import("../pages/usage.js").Tenant[]} [tenants]
 * @property {import("../pages/drives.js").Erasure} [erasure]
 * @property {import("./traffic.js").Sample[]} [samples]
 * @property {any[]} [targets]
 * @property {import("../lib/replication-status.js").Destination[]} [replication]
 */

const NEARLY_FULL = 0.9;
const LAG_LIMIT_MS = 15 * 60_000;
const DAY_MS = 86_400_000;
const FREE_SPACE = "Delete objects and noncurrent versions, or add capacity.";
const READ_LOG = "Look for the cause in the server's log and in `minikv status`.";

/** @type {(what: string, fix: string, link?: [string, string]) => Finding} */
const error = (what, fix, link) => ({ severity: "error", what, fix, link });
/** @type {typeof error} */
const warning = (what, fix, link) => ({ severity: "warning", what, fix, link });

/**
 * @param {string} owner
 * @param {{ capacity_bytes: number, free_bytes: number } | undefined} disk
 * @param {boolean} isFull
 */
function* ofDisk(owner, disk, isFull) {
  const used = disk ? 1 - disk.free_bytes / disk.capacity_bytes : 0;
  if (isFull) yield error(`The disk of ${owner} is full and accepts no new data.`, FREE_SPACE);
  else if (used >= NEARLY_FULL) yield warning(`The disk of ${owner} is ${Math.floor(used * 100)}% full.`, FREE_SPACE);
}

/**
 * The drive report's finding about an offline node. It lists the effects after a semicolon.
 *
 * @param {Reports["erasure"]} erasure
 * @param {number} node
 */
function driveOutage(erasure, node) {
  return erasure?.findings.find(({ what }) => what.startsWith(`node ${node}, which has `));
}

/** @param {Reports} reports */
function* ofServer({ status, cluster, erasure, samples = [] }) {
  // Without a quorum, readiness, jobs and requests all fail. `ofCluster` reports the cause.
  const lacksQuorum = cluster && !isAvailable(cluster);
  for (const { name, ok, why } of status.checks) {
    if (ok || name === "room" || (lacksQuorum && name === "cluster" && why?.includes("majority"))) continue;
    if (name === "clock") yield warning(`This server has a clock problem: ${why}.`, "Run `minikv clock status`.");
    else yield error(`This server is not ready: ${why ?? name}`, READ_LOG);
  }
  if (!cluster) yield* ofDisk("this server", status.disk, !status.room);
  if (status.damage.length > 0) yield error(`This server has ${counted(status.damage.length, "damaged item")}.`, "Run `minikv repair`.", ["Show details", link("cluster")]);
  for (const job of status.failing_jobs ?? []) {
    if (lacksQuorum || (job.name === "pack" && erasure?.packing_blocked)) continue;
    yield warning(`Background job ${job.name}${job.scope ? ` (${job.scope})` : ""} has been failing for ${duration(job.failing_seconds)}: ${job.error}`, READ_LOG);
  }
  for (const line of status.lifecycle?.trouble ?? []) yield warning(`Lifecycle rules cannot be read: ${line}`, "Save the bucket's lifecycle rules again.");
  if (status.cluster_version?.upgrade_pending) yield warning("An upgrade of the cluster version is pending.", "When all nodes run the new release, run `minikv cluster upgrade`. You cannot roll back afterward.");
  const merged = cluster ? offlineNodes(cluster).map((node) => driveOutage(erasure, node)) : [];
  const ofDrives = erasure?.findings.filter((finding) => !merged.includes(finding)) ?? [];
  for (const { severity, what, fix } of ofDrives) yield { ...warning(what, fix ?? "Check the drives.", ["Open Drives", link("drives")]), severity };
  const newest = samples.at(-1)?.at ?? 0;
  const failed = samples.filter(({ at }) => at > newest - 300).reduce((sum, sample) => sum + sample.server_errors, 0);
  if (failed > 0 && !lacksQuorum) yield warning(`${counted(failed, "request")} failed with a server error in the last 5 minutes.`, READ_LOG);
}

/**
 * @param {number} id
 * @param {string} address
 * @param {Finding | undefined} ofDrives
 * @returns {Finding}
 */
function ofOfflineNode(id, address, ofDrives) {
  const effects = ofDrives?.what.split("; ").slice(1) ?? [];
  const sentences = [`Node ${id} (${address}) is offline`, ...effects].map((text) => `${text[0].toUpperCase()}${text.slice(1)}.`);
  const fix = `Start it. If its data is lost, run \`minikv server --join TOKEN@HOST:9002 --replace ${id}\` with an empty directory.`;
  return { severity: ofDrives?.severity ?? "warning", what: sentences.join(" "), fix };
}

/**
 * @param {Cluster} cluster
 * @param {Reports["erasure"]} erasure
 */
function* ofCluster(cluster, erasure) {
  /** @type {[string, string]} */
  const page = ["Open Cluster", link("cluster")];
  if (!isAvailable(cluster)) yield error("Some Raft groups have no quorum.", "Start the offline nodes. If they are lost permanently, see `minikv cluster recover --help`.", page);
  for (const { id, up, address, disk, disk_full, disk_stalled, clock_error_ms, maintenance } of presentNodes(cluster)) {
    if (!up) yield { ...ofOfflineNode(id, address, driveOutage(erasure, id)), link: page };
    else if (maintenance) yield warning(`Node ${id} is in maintenance.`, `When the work is done, run \`minikv cluster maintenance ${id} --end\`.`);
    if (disk_stalled) yield error(`The disk of node ${id} is stalled.`, "Check the disk and the kernel log on that node.");
    if (clock_error_ms) yield warning(`The clock of node ${id} is off by ${duration(Math.abs(clock_error_ms) / 1000)}.`, "Synchronize it with NTP.");
    const troubles = cluster.groups.flatMap(({ trouble }) => trouble?.[id] ?? []);
    if (up && troubles.length > 0) yield warning(`Node ${id} does not serve ${counted(troubles.length, "group")}: ${troubles[0]}`, "Run `minikv status` on that node.", page);
    yield* ofDisk(`node ${id}`, disk, disk_full);
  }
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
 * @param {number} now
 */
function* ofDeliveries({ targets = [], replication = [] }, now) {
  /** @type {[string, string][]} */
  const [webhooks, sites] = [["Open Event targets", link("webhooks")], ["Open Replication", link("replication")]];
  for (const { name, error: cause, last_gap: gap } of targets) {
    if (cause) yield warning(`Target "${name}" is failing: ${cause}`, "Check its URL and credentials. Events are retried until it responds.", webhooks);
    if (now - Date.parse(gap) < DAY_MS) yield warning(`Target "${name}" lost events on ${exactTime(gap)}.`, "Have the receiver list the buckets to catch up.", webhooks);
  }
  for (const line of replication) {
    const subject = `Replication of "${line.bucket}" to ${line.site}/${line.destination}`;
    const [cause, lag] = [line.error ?? line.resync?.error, now - Date.parse(line.waiting_since ?? "")];
    if (cause) yield warning(`${subject} is failing: ${cause}`, "Check the site's endpoint and credentials.", sites);
    else if (lag > LAG_LIMIT_MS) yield warning(`${subject} is ${duration(lag / 1000)} behind.`, "Check the bandwidth to the site.", sites);
    if (line.failed > 0) yield warning(`${subject} is missing ${counted(line.failed, "rejected version")}.`, "Correct the cause, then resync the bucket.", sites);
  }
}

/**
 * @param {Reports} reports
 * @param {number} now in milliseconds since 1970
 * @returns {Finding[]} errors first
 */
export function findProblems(reports, now) {
  const quotas = (reports.tenants ?? []).flatMap((tenant) => [...ofQuota("Tenant", tenant), ...tenant.buckets.flatMap((bucket) => [...ofQuota("Bucket", bucket)])]);
  const all = [...(reports.cluster ? ofCluster(reports.cluster, reports.erasure) : []), ...ofServer(reports), ...ofDeliveries(reports, now), ...quotas];
  return all.sort((one, other) => Number(other.severity === "error") - Number(one.severity === "error"));
}

/**
 * @param {Reports} reports
 * @param {Finding[]} findings
 */
export function describeHealth({ status, cluster }, findings) {
  const outage = cluster && describeOutage(cluster);
  if (outage) return outage;
  if (!status.ready) return "This server is not ready to serve requests.";
  const nodes = cluster ? presentNodes(cluster).length : 1;
  const online = nodes > 1 ? `All ${nodes} nodes are online` : "The server is online";
  return findings.length > 0 ? `${online}, but ${counted(findings.length, "problem needs", "problems need")} attention.` : `${online} and healthy.`;
}
