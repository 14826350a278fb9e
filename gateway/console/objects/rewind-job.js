// Runs a restore to a point in time or a snapshot, or its preview, as a series of steps on the server.
//
// Always true: a restore's position and undo time are in local storage before each step, so it can be resumed or undone after a reload.

import { useRef, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { snapshotUrl } from "../lib/snapshots.js";
import { tellError, useLoad, useUnloadWarning, useUnmountSignal } from "../lib/ui.js";

/** @typedef {import("../lib/snapshots.js").BucketSnapshot} BucketSnapshot */
/** @typedef {{ key: string, action: "restore" | "delete" | "skip", size?: number, reason?: string }} Change */

/**
 * @typedef {object} Job
 * @property {string | BucketSnapshot} to
 * @property {string} [started] restoring to this time undoes the job
 * @property {string} [after]
 * @property {boolean} done
 * @property {number} restored
 * @property {number} deleted
 * @property {number} unchanged
 * @property {number} skipped
 * @property {Change[]} changes the first changes of a preview, or the first skipped keys of a restore
 */

const KEPT_CHANGES = 500;

/**
 * @param {Job["to"]} to
 * @returns {Job}
 */
function newJob(to) {
  return { to, done: false, restored: 0, deleted: 0, unchanged: 0, skipped: 0, changes: [] };
}

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {Job} job
 * @param {boolean} isPreview
 * @returns {Promise<Job>}
 */
async function advance(bucket, prefix, job, isPreview) {
  const options = `${job.after ? path`&after=${job.after}` : ""}${isPreview ? "&dry_run=true" : ""}`;
  const url = typeof job.to === "string" ? path`/admin/v1/buckets/${bucket}/rewind?to=${job.to}` : snapshotUrl(bucket, job.to, "rewind");
  /** @type {Job} */
  const step = await ask("POST", url + path`&prefix=${prefix}` + options);
  const changes = [...job.changes, ...step.changes.filter(({ action }) => isPreview || action === "skip")].slice(0, KEPT_CHANGES);
  const next = { ...step, to: job.to, started: job.started ?? step.started, changes };
  for (const count of /** @type {const} */ (["restored", "deleted", "unchanged", "skipped"])) next[count] += job[count];
  return next;
}

/**
 * Computes what a restore would change, until the component is removed.
 *
 * @param {string} bucket
 * @param {string} prefix
 * @param {Job["to"]} to
 */
export function useRewindPreview(bucket, prefix, to) {
  const [job, setJob] = useState(/** @type {Job | undefined} */ (undefined));
  const left = useUnmountSignal();
  const { error, reload } = useLoad(async () => {
    for (let next = newJob(to); !next.done && !left.aborted; ) setJob((next = await advance(bucket, prefix, next, true)));
  }, []);
  return { data: job, error, reload };
}

/**
 * The folder's most recent restore in this browser. Leaving the page pauses it.
 *
 * @param {string} bucket
 * @param {string} prefix
 * @param {import("../lib/api.js").Session} session
 */
export function useRewindJob(bucket, prefix, { account, user }) {
  const storageKey = `minikv-rewind ${JSON.stringify([account, user, bucket, prefix])}`;
  const [job, setJob] = useState(() => /** @type {Job | null} */ (JSON.parse(localStorage.getItem(storageKey) ?? "null")));
  const [isRunning, setRunning] = useState(false);
  const [error, setError] = useState(/** @type {Error | undefined} */ (undefined));
  useUnloadWarning(isRunning);
  const isPaused = useRef(false);
  const left = useUnmountSignal();
  const save = (/** @type {Job | null} */ next) => {
    // Local storage is too small for long lists of keys.
    if (next) localStorage.setItem(storageKey, JSON.stringify({ ...next, changes: [] }));
    else localStorage.removeItem(storageKey);
    setJob(next);
  };
  const run = async (/** @type {Job} */ next) => {
    isPaused.current = false;
    setError(undefined);
    setRunning(true);
    try {
      while (!next.done && !isPaused.current && !left.aborted) save((next = await advance(bucket, prefix, next, false)));
    } catch (failed) {
      setError(/** @type {Error} */ (failed));
    }
    setRunning(false);
    if (left.aborted && !next.done) tellError(`The restore of ${bucket}/${prefix} is not complete. Return to its page to resume it.`);
  };
  /**
   * @param {Job["to"]} to
   * @param {AbortSignal} canceled
   */
  const start = async (to, canceled) => {
    // Get an undo time from the server first, in case the response to the first step is lost.
    const { started } = await advance(bucket, prefix, newJob(to), true);
    canceled.throwIfAborted();
    // An undo must also cover an unfinished attempt at the same restore.
    const earlier = job && !job.done && JSON.stringify(job.to) === JSON.stringify(to) ? job.started : undefined;
    save({ ...newJob(to), started: earlier ?? started });
    run({ ...newJob(to), started: earlier });
  };
  return { job, isRunning, error, start, resume: () => job && run(job), pause: () => (isPaused.current = true), dismiss: () => save(null) };
}
