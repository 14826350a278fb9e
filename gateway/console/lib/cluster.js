// Reads the status of this server and its cluster.

import { Refused, ask } from "./api.js";

/** @typedef {{ id: number, state: string, zone: string, address: string, up: boolean, disk?: { capacity_bytes: number, used_bytes: number, free_bytes: number }, disk_full: boolean, disk_stalled: boolean, maintenance: boolean, trouble?: string, clock_error_ms?: number, groups: number[] }} Node */
/** @typedef {{ id: number, leader?: number, quorum: boolean, placed: number[], members: Record<string, string>, settled: boolean, missing_copies: Record<string, number>, trouble?: Record<string, string> }} Group */
/** @typedef {{ this: number, quorum: boolean, nodes: Node[], groups: Group[], copies: number, replicas: number, waiting: string[] }} Cluster */

/**
 * @typedef {object} Summary
 * @property {{ text: string, state: string, problems: (import("./findings.js").Finding & { topic: string })[] }} health
 * @property {{ text: string, usable_bytes: number | null, used_bytes: number | null, free_bytes: number | null }} space
 * @property {{ text: string }} tolerance
 * @property {{ text: string }} backup
 * @property {{ text: string }[] | null} [standbys]
 * @property {{ text: string }} [rebuild]
 */

/** @returns {Promise<{ status: any, cluster: Cluster | null }>} */
export async function readClusterStatus() {
  const alone = (/** @type {unknown} */ error) => {
    if (error instanceof Refused && error.code === "NotInCluster") return null;
    throw error;
  };
  const [status, cluster] = await Promise.all([ask("GET", "/admin/v1/status"), ask("GET", "/admin/v1/cluster?partial=true").catch(alone)]);
  return { status, cluster };
}

/** @param {Cluster} cluster */
export function presentNodes({ nodes }) {
  return nodes.filter(({ state }) => state !== "gone");
}

/** The IDs of the nodes that are offline. @param {Cluster} cluster */
export function offlineNodes(cluster) {
  return presentNodes(cluster).filter(({ up }) => !up).map(({ id }) => id);
}

/** @returns {Promise<Summary>} */
export function readSummary() {
  return ask("GET", "/admin/v1/summary?passive=true").catch((error) => {
    const unknown = { text: "unknown", usable_bytes: null, used_bytes: null, free_bytes: null };
    return { health: { text: `Health is unknown: ${error.message}`, state: "warning", problems: [] }, space: unknown, tolerance: unknown, backup: unknown };
  });
}

/** @param {string} text a phrase of the summary */
export function capitalized(text) {
  return text.startsWith("minikv") ? text : text.charAt(0).toUpperCase() + text.slice(1);
}
