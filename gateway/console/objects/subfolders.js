// Puts subfolders first in a listing of several pages. The server lists by name, so they can be on any page, and a second scan finds them.
//
// Always true: until the scan has reached the end of the folder, the page says so.

import { html, useMemo } from "../vendor/htm-preact.js";
import { counted } from "../lib/format.js";
import { useListing } from "./listing.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */

/** After this many pages, the scan continues only on request. */
const AUTOMATIC_PAGES = 10;
/** @type {import("./listing.js").Order} */
const BY_NAME = { by: "key", descending: false };

/**
 * Like `useListing`.
 *
 * @param {Parameters<typeof useListing>[0]} readPage
 * @param {unknown[]} needs
 * @param {import("./listing.js").Order} [order] a sorted listing reads every page itself
 * @param {boolean} [isFiltered] a filtered listing reports its own progress
 */
export function useFolderListing(readPage, needs, order, isFiltered = false) {
  const listing = useListing(readPage, needs, order);
  const isNeeded = Boolean(listing.next) && !order && !isFiltered;
  const readFolders = async ({ after = undefined, pages = 0 } = {}, /** @type {AbortSignal} */ signal) => {
    if (!isNeeded) return { entries: [], next: undefined };
    const { entries, next } = await readPage(after, signal);
    return { entries: entries.filter(({ folder }) => folder), scanned: entries.length, next: next && { after: next, pages: pages + 1 }, pause: pages === AUTOMATIC_PAGES };
  };
  const scan = useListing(readFolders, [...needs, isNeeded], BY_NAME);
  const entries = useMemo(() => {
    if (!listing.entries || order) return listing.entries;
    const found = isNeeded ? (scan.entries ?? []) : [];
    const folders = new Map([...listing.entries.filter(({ folder }) => folder), ...found].map((entry) => [entry.key, entry]));
    return [...folders.values(), ...listing.entries.filter(({ folder }) => !folder)];
  }, [listing.entries, scan.entries, isNeeded]);
  return {
    ...listing,
    entries,
    matched: order ? listing.matched : (entries?.length ?? 0),
    error: listing.error ?? scan.error,
    reload: () => Promise.all([listing.reload(), scan.reload()]).then(() => {}),
    scan: isNeeded && !scan.isComplete ? scan : undefined,
  };
}

/** @param {{ listing: ReturnType<typeof useFolderListing> }} props */
export function SubfolderStatus({ listing: { scan } }) {
  if (!scan || scan.error) return null;
  if (scan.state === "loading") return html`<span class="soft">Looking for subfolders…</span>`;
  if (!scan.next) return html`<span class="soft">More subfolders load as you scroll</span>`;
  return html`<span class="actions">
    <span class="soft">Subfolders are from the first ${counted(scan.scanned, "item")}</span><button class="button" onClick=${scan.resume}>Find all</button>
  </span>`;
}
