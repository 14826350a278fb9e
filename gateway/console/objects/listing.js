// Loads a listing of any length page by page.
//
// Always true: a sorted listing reads every page but keeps only the first SORTED_LIMIT entries, so its memory is bounded.
//
// Elsewhere: showing the entries (`table`).

import { html, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { counted, number } from "../lib/format.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */
/** @typedef {{ entries: Entry[], next: unknown, scanned?: number, pause?: boolean }} ListingPage `scanned` includes the entries that a filter removed. After `pause`, only the user loads more. */
/** @typedef {{ by: "key" | "size" | "modified", descending: boolean }} Order */
/** @typedef {ReturnType<typeof useListing>} Listing */

const SORTED_LIMIT = 10_000;
/** How often a scan renders its progress. */
const PROGRESS_MS = 400;

/** Folders come first. @param {Order} order */
function comparator({ by, descending }) {
  const sign = descending ? -1 : 1;
  return (/** @type {Entry} */ one, /** @type {Entry} */ other) => Number(other.folder) - Number(one.folder) || sign * (Number(one[by] > other[by]) - Number(one[by] < other[by]));
}

/**
 * @param {(after: any, signal: AbortSignal) => Promise<ListingPage>} readPage
 * @param {unknown[]} needs dependencies; a change starts the listing again
 * @param {Order} [order] by default, the server's order
 */
export function useListing(readPage, needs, order) {
  const initial = { entries: /** @type {Entry[] | undefined} */ (undefined), next: /** @type {unknown} */ (undefined), scanned: 0, matched: 0 };
  const [progress, setProgress] = useState(initial);
  const [state, setState] = useState(/** @type {"loading" | "idle" | "stopped" | Error} */ ("loading"));
  const control = useRef(new AbortController());
  /**
   * @param {typeof initial} from
   * @param {number} wanted read until there are this many entries
   */
  const read = async ({ entries = [], next, scanned, matched }, wanted) => {
    control.current.abort();
    const { signal } = (control.current = new AbortController());
    setState("loading");
    try {
      for (let isDone = false, renderedAt = performance.now(); !isDone; ) {
        const page = await readPage(next, signal);
        signal.throwIfAborted();
        entries = entries.concat(page.entries);
        if (order) entries = entries.sort(comparator(order)).slice(0, SORTED_LIMIT);
        next = page.next;
        scanned += page.scanned ?? page.entries.length;
        matched += page.entries.length;
        isDone = !next || Boolean(page.pause) || (!order && entries.length >= wanted);
        if (isDone || performance.now() - renderedAt > PROGRESS_MS) {
          setProgress({ entries, next, scanned, matched });
          renderedAt = performance.now();
        }
      }
      setState("idle");
    } catch (error) {
      if (!signal.aborted) setState(/** @type {Error} */ (error));
    }
  };
  useLayoutEffect(() => {
    // The old entries must not be selected or deleted as if they matched the new search.
    setProgress(initial);
    read(initial, 1);
    return () => control.current.abort();
  }, [...needs, order?.by, order?.descending]);
  const count = progress.entries?.length ?? 0;
  const resume = () => read(progress, count + 1);
  return {
    ...progress,
    state,
    error: state instanceof Error ? state : undefined,
    /** Whether `entries` has everything that matches. */
    isComplete: progress.entries !== undefined && !progress.next && progress.matched === count,
    resume,
    more: () => state === "idle" && Boolean(progress.next) && resume(),
    reload: () => read(initial, Math.max(1, Math.min(count, SORTED_LIMIT))),
    stop: () => {
      control.current.abort();
      setState("stopped");
    },
  };
}

/**
 * Says how much of the folder a listing covers, and lets the user stop a long scan.
 *
 * @param {{ listing: Listing, isSorted?: boolean, isFiltered?: boolean }} props
 */
export function ListingStatus({ listing, isSorted = false, isFiltered = false }) {
  const { entries, next, scanned, matched, state } = listing;
  if (!entries || (entries.length === 0 && !next)) return null;
  const describe = () => {
    if (next && isFiltered) return `${counted(matched, "match", "matches")} in the first ${counted(scanned, "item")}`;
    if (next) return isSorted ? `Sorting covers only the first ${counted(scanned, "item")} so far` : `${counted(matched, "item")} and more`;
    if (matched > entries.length) return `Sorted all ${counted(matched, "item")}. Showing the top ${number(entries.length)}`;
    return counted(matched, "item");
  };
  const isScan = Boolean(next) && (isSorted || isFiltered) && (state === "loading" || state === "stopped");
  return html`<span class="actions">
    <span class="soft">${describe()}</span>
    ${isScan && html`<button class="button" onClick=${state === "loading" ? listing.stop : listing.resume}>${state === "loading" ? "Stop" : "Continue"}</button>`}
  </span>`;
}
