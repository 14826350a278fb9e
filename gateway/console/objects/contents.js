// The current objects of a folder: search, sorting, and the actions on a selection.

import { html, useEffect, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { Refused } from "../lib/api.js";
import { visible } from "../lib/format.js";
import { go, link } from "../lib/route.js";
import { listObjects } from "../lib/s3.js";
import { Empty, Search, useUnmountSignal, useWork } from "../lib/ui.js";
import { isUploading, whenUploaded } from "../lib/uploads.js";
import { DeleteItems } from "./delete.js";
import { downloadItems } from "./download.js";
import { ListingStatus } from "./listing.js";
import { ObjectPanel } from "./panel.js";
import { SelectionBar, useSelection } from "./selection.js";
import { SubfolderStatus, useFolderListing } from "./subfolders.js";
import { EntryTable } from "./table.js";
import { Transfer } from "./transfer.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */
/** @typedef {import("./selection.js").Item} Item */

/** Only a prefix search is done by the server. The others scan the listing. */
const SEARCH_MODES = { prefix: "Starts with", contains: "Contains", deep: "Contains, with subfolders" };
/** The first page is short so that it appears quickly. */
const FIRST_PAGE = 200;
const TYPING_PAUSE_MS = 200;
/** How often the list is refreshed while files are being uploaded. */
const UPLOAD_REFRESH_MS = 5000;

/** macOS decomposes accented letters in file names. @param {string} text */
function comparable(text) {
  return text.normalize().toLowerCase();
}

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {string} text
 * @param {string} mode
 */
function pageReader(bucket, prefix, text, mode) {
  const wanted = comparable(text);
  const matches = (/** @type {Entry} */ { key, folder }) => comparable(key.slice(prefix.length)).includes(wanted) && (folder || !key.endsWith("/"));
  return async (/** @type {string | undefined} */ after, /** @type {AbortSignal} */ signal) => {
    if (!text || mode === "prefix") return listObjects(bucket, { prefix: prefix + text, after, limit: after ? 1000 : FIRST_PAGE, signal });
    const { entries, next } = await listObjects(bucket, { prefix, after, folders: mode !== "deep", signal });
    return { entries: entries.filter(matches), scanned: entries.length, next };
  };
}

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {import("./listing.js").Listing} listing
 */
function useReloadAfterUploads(bucket, prefix, listing) {
  const latest = useRef(listing);
  latest.current = listing;
  useLayoutEffect(() => {
    let staleSince = 0;
    const unsubscribe = whenUploaded((of, key) => {
      if (of === bucket && key.startsWith(prefix)) staleSince ||= Date.now();
    });
    const timer = setInterval(() => {
      if (!staleSince || (isUploading() && Date.now() - staleSince < UPLOAD_REFRESH_MS)) return;
      // Do not restart a long scan, or one that the user has stopped.
      if (latest.current.state === "loading" || latest.current.state === "stopped") return;
      staleSince = 0;
      latest.current.reload();
    }, 200);
    return () => {
      unsubscribe();
      clearInterval(timer);
    };
  }, [bucket, prefix]);
}

/** @param {{ selection: import("./selection.js").Selection, can: string[], offersFolder: boolean, download: () => Promise<void>, act: (kind: string) => void }} props */
function SelectionActions({ selection, can, offersFolder, download, act }) {
  const { items, isFolder } = selection;
  const [busy, run] = useWork();
  const [mayRead, mayWrite, mayDelete] = ["GetObject", "PutObject", "DeleteObject"].map((action) => can.includes(`s3:${action}`));
  const isSingle = items.length === 1 && !isFolder;
  return html`<${SelectionBar} selection=${selection} offersFolder=${offersFolder}>
    ${mayRead && html`<button key="download" class="button" disabled=${busy} onClick=${() => run(download)}>${isSingle && !items[0].folder ? "Download" : "Download ZIP"}</button>`}
    ${mayRead && html`<button key="copy" class="button" onClick=${() => act("copy")}>Copy</button>`}
    ${mayRead && mayDelete && html`<button key="move" class="button" onClick=${() => act("move")}>Move</button>`}
    ${mayRead && mayDelete && mayWrite && isSingle && html`<button key="rename" class="button" onClick=${() => act("rename")}>Rename</button>`}
    ${mayDelete && html`<button key="delete" class="button danger" onClick=${() => act("delete")}>Delete</button>`}
  <//>`;
}

/**
 * `children` are shown if the folder is empty, and `unlisted` if the user may not list it.
 *
 * @param {{ bucket: string, prefix: string, object?: string, can: string[], session: import("../lib/api.js").Session, unlisted: unknown, children: unknown }} props
 */
export function Contents({ bucket, prefix, object, can, session, unlisted, children }) {
  const [typed, setTyped] = useState("");
  const [text, setText] = useState("");
  const [mode, setMode] = useState("prefix");
  const [order, setOrder] = useState(/** @type {import("./listing.js").Order} */ ({ by: "key", descending: false }));
  const [dialog, setDialog] = useState(/** @type {{ kind: string, items: Item[] } | undefined} */ (undefined));
  const isSorted = order.by !== "key" || order.descending;
  const isFiltered = text !== "" && mode !== "prefix";
  const listing = useFolderListing(pageReader(bucket, prefix, text, mode), [bucket, prefix, text, text && mode], isSorted ? order : undefined, isFiltered);
  const selection = useSelection(listing.entries ?? [], prefix);
  const left = useUnmountSignal();
  useReloadAfterUploads(bucket, prefix, listing);
  useLayoutEffect(selection.clear, [typed, text, mode]);
  useEffect(() => {
    const timer = setTimeout(() => setText(typed), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [typed]);

  const address = `${bucket}/${prefix}`;
  const openKey = object && prefix + object;
  const closePanel = () => go(link("buckets", address));
  const done = () => {
    if (left.aborted) return;
    selection.clear();
    listing.reload();
    if (dialog?.kind !== "copy" && dialog?.items.some(({ key, folder }) => (folder ? openKey?.startsWith(key) : key === openKey))) closePanel();
  };
  const href = (/** @type {Item} */ { key, folder }) => (folder ? link("buckets", `${bucket}/${key}`) : link("buckets", address, { object: key.slice(prefix.length) }));
  const noMatch = html`<${Empty} title="No matching objects" icon="search">
    <p>No name ${mode === "prefix" ? "starts with" : "contains"} “${visible(text)}”.</p>
    ${mode !== "deep" && html`<button class="button" onClick=${() => setMode("deep")}>Search all names and subfolders</button>`}
  <//>`;
  if (unlisted && !can.includes("s3:ListBucket") && listing.error instanceof Refused && listing.error.status === 403) return unlisted;
  return html`<div class="tools" hidden=${!typed && !text && listing.isComplete && listing.matched === 0}>
      <div class="inline finder">
        <${Search} label="Search folder" text=${typed} change=${setTyped} />
        <select aria-label="Search mode" value=${mode} onChange=${(/** @type {any} */ event) => setMode(event.target.value)}>
          ${Object.entries(SEARCH_MODES).map(([value, words]) => html`<option key=${value} value=${value}>${words}</option>`)}
        </select>
      </div>
      <${SubfolderStatus} listing=${listing} />
      <${ListingStatus} listing=${listing} isSorted=${isSorted} isFiltered=${isFiltered} />
    </div>
    ${selection.items.length > 0 &&
    html`<${SelectionActions}
      selection=${selection}
      can=${can}
      offersFolder=${!text && !listing.isComplete}
      download=${() => downloadItems(bucket, prefix, selection.items)}
      act=${(/** @type {string} */ kind) => setDialog({ kind, items: selection.items })}
    />`}
    <${EntryTable} label=${`Objects in ${address}`} listing=${listing} prefix=${prefix} href=${href} selection=${selection} order=${order} sort=${setOrder} openKey=${openKey}>
      ${text ? noMatch : children}
    <//>
    ${openKey &&
    html`<${ObjectPanel}
      key=${openKey}
      bucket=${bucket}
      name=${openKey}
      can=${can}
      session=${session}
      listing=${listing}
      close=${closePanel}
      show=${(/** @type {string} */ key) => go(href({ key, folder: false }))}
      act=${(/** @type {string} */ kind) => setDialog({ kind, items: [{ key: openKey, folder: false }] })}
    />`}
    ${dialog?.kind === "delete" && html`<${DeleteItems} bucket=${bucket} prefix=${prefix} items=${dialog.items} close=${() => setDialog(undefined)} done=${done} />`}
    ${dialog && dialog.kind !== "delete" && html`<${Transfer} ...${dialog} bucket=${bucket} prefix=${prefix} close=${() => setDialog(undefined)} done=${done} />`}`;
}
