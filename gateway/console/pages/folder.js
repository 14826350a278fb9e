// The object list of a folder of any size. Pages are loaded as the user scrolls, and only visible rows are rendered.

import { html, useEffect, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { bytes, counted, exactTime, number, time } from "../lib/format.js";
import { go, link } from "../lib/route.js";
import { deleteObjects, listObjects, listVersions } from "../lib/s3.js";
import { Confirm, Empty, Failure, Field, Form, Icon, Loading, Switch, tell, tellError, useLoad } from "../lib/ui.js";
import { droppedFiles, upload, whenUploaded } from "../lib/uploads.js";
import { Search } from "./buckets.js";
import { ObjectPanel } from "./object.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */

/** Row height in pixels. Must match the style sheet. */
const LINE = 44;
/** The settings page is empty unless the user has at least one of these permissions. */
const SETTINGS = ["s3:GetBucketPolicy", "s3:GetLifecycleConfiguration", "s3:GetBucketVersioning", "s3:DeleteBucket"];
/** Extra rows rendered above and below the viewport. */
const SPARE = 12;

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {string} wanted the search prefix within the folder
 */
function useEntries(bucket, prefix, wanted) {
  const [entries, setEntries] = useState(/** @type {Entry[] | undefined} */ (undefined));
  const [error, setError] = useState(/** @type {Error | undefined} */ (undefined));
  const next = useRef(/** @type {string | undefined} */ (undefined));
  const control = useRef(new AbortController());
  const isLoading = useRef(false);
  const seen = useRef(0);
  seen.current = entries?.length ?? 0;
  /** @param {boolean} restart */
  const load = async (restart) => {
    if (restart) control.current.abort();
    else if (isLoading.current || !next.current) return;
    const own = restart ? (control.current = new AbortController()) : control.current;
    isLoading.current = true;
    try {
      const after = restart ? undefined : next.current;
      // The first page is short so that it loads quickly. A reload fetches as many entries as are already listed, up to 1,000.
      const limit = restart ? Math.min(1000, Math.max(200, seen.current)) : 1000;
      const page = await listObjects(bucket, { prefix: prefix + wanted, after, limit, signal: own.signal });
      next.current = page.next;
      setEntries((known) => (restart || !known ? page.entries : [...known, ...page.entries]));
      setError(undefined);
    } catch (failed) {
      if (!own.signal.aborted) setError(/** @type {Error} */ (failed));
    } finally {
      if (control.current === own) isLoading.current = false;
    }
  };
  useEffect(() => {
    const timer = setTimeout(() => load(true), wanted ? 150 : 0);
    return () => clearTimeout(timer);
  }, [bucket, prefix, wanted]);
  useEffect(() => () => control.current.abort(), []);
  return { entries, error, hasMore: next.current !== undefined, more: () => load(false), reload: () => load(true) };
}

/**
 * Returns the range of rows to render.
 *
 * @param {number} count
 * @returns {[import("../vendor/htm-preact.js").MutableRef<HTMLElement | null>, number, number]}
 */
function useSight(count) {
  const own = useRef(/** @type {HTMLElement | null} */ (null));
  const [first, setFirst] = useState(0);
  const lines = Math.ceil(innerHeight / LINE) + 2 * SPARE;
  useLayoutEffect(() => {
    const look = () => {
      const above = -(own.current?.getBoundingClientRect().top ?? 0);
      // Move in steps of six rows, so that most scroll events cause no render.
      setFirst(Math.max(0, Math.floor(above / LINE / 6) * 6 - SPARE));
    };
    look();
    addEventListener("scroll", look, { passive: true });
    addEventListener("resize", look);
    return () => {
      removeEventListener("scroll", look);
      removeEventListener("resize", look);
    };
  }, []);
  const from = Math.min(first, Math.max(0, count - lines));
  return [own, from, Math.min(count, from + lines + 6)];
}

/** @param {{ bucket: string, prefix: string }} props */
function Crumbs({ bucket, prefix }) {
  const names = prefix.split("/").filter((_, at, all) => at < all.length - 1);
  const steps = [{ name: bucket, to: `${bucket}/` }];
  for (const name of names) steps.push({ name, to: `${steps[steps.length - 1].to}${name}/` });
  return html`<nav class="crumbs" aria-label="Breadcrumbs">
    <a href=${link("buckets")}>Buckets</a>
    ${steps.map(({ name, to }, at) =>
      at === steps.length - 1 ? html`<h1 key=${to} tabindex="-1" aria-current="page">${name || "/"}</h1>` : html`<a key=${to} href=${link("buckets", to)}>${name || "/"}</a>`,
    )}
  </nav>`;
}

/**
 * @param {{ entry: Entry, at: number, bucket: string, prefix: string, open: boolean, chosen: boolean, choose?: (() => void) | false }} props
 */
function Line({ entry, at, bucket, prefix, open, chosen, choose }) {
  const name = entry.key.slice(prefix.length);
  const to = entry.folder ? link("buckets", `${bucket}/${entry.key}`) : link("buckets", `${bucket}/${prefix}`, { object: name });
  return html`<div role="row" aria-rowindex=${at + 2} class=${open ? "line open" : "line"} style=${{ top: `${at * LINE}px` }}>
    ${choose && html`<span role="cell" class="pick"><input type="checkbox" aria-label=${`Select ${name}`} checked=${chosen} onChange=${choose} /></span>`}
    <span role="rowheader" class="first">
      <a class="row" href=${to} aria-current=${open ? "true" : undefined}><${Icon} name=${entry.folder ? "folder" : "file"} /><span class="name">${name}</span></a>
    </span>
    <span role="cell" class="number">${entry.folder ? "" : bytes(entry.size)}</span>
    <span role="cell" class="number wide soft" title=${entry.folder ? "" : exactTime(entry.modified)}>${entry.folder ? "" : time(entry.modified)}</span>
  </div>`;
}

/** Arrow keys move the focus between rows. @param {KeyboardEvent} event */
function moveFocus(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const list = /** @type {HTMLElement} */ (event.currentTarget);
  const links = [...list.querySelectorAll("a.row")];
  const at = links.findIndex((one) => one === document.activeElement);
  if (!step || at < 0) return;
  event.preventDefault();
  /** @type {HTMLElement | undefined} */ (links[at + step])?.focus();
}

/**
 * Deletes objects and the contents of folders in batches of 1,000.
 *
 * @param {string} bucket
 * @param {Entry[]} entries
 * @param {(count: number) => void} progress
 */
async function removeAll(bucket, entries, progress) {
  let count = 0;
  const remove = async (/** @type {Entry[]} */ some) => {
    if (some.length === 0) return;
    const left = await deleteObjects(bucket, some);
    count += some.length - left.length;
    progress(count);
    if (left.length > 0) throw new Error(`Failed to delete "${left[0].key}": ${left[0].message}`);
  };
  const files = entries.filter(({ folder }) => !folder);
  for (let at = 0; at < files.length; at += 1000) await remove(files.slice(at, at + 1000));
  for (const { key } of entries.filter(({ folder }) => folder)) {
    for (;;) {
      const page = await listObjects(bucket, { prefix: key, folders: false });
      await remove(page.entries);
      if (!page.next) break;
    }
  }
  return count;
}

/** @param {{ bucket: string, entries: Entry[], close: () => void, done: () => void }} props */
function Remove({ bucket, entries, close, done }) {
  const [count, setCount] = useState(0);
  const folders = entries.filter(({ folder }) => folder).length;
  const what = entries.length === 1 ? (entries[0].key.split("/").filter(Boolean).pop() ?? entries[0].key) : counted(entries.length, "item");
  const work = async () => {
    try {
      const removed = await removeAll(bucket, entries, setCount);
      tell(`Deleted ${counted(removed, "object")}.`);
    } finally {
      done();
    }
  };
  return html`<${Confirm} title=${`Delete ${what}?`} action="Delete" close=${close} work=${work}>
    <p>${folders > 0 ? `All objects in ${folders === 1 ? "the selected folder" : `the ${folders} selected folders`} will be deleted. ` : ""}Deleted objects can be restored only if versioning is enabled.</p>
    ${count > 0 && html`<p role="status">${counted(count, "object")} deleted so far</p>`}
  <//>`;
}

/** @param {{ bucket: string, prefix: string, close: () => void }} props */
function NewFolder({ bucket, prefix, close }) {
  const send = async (/** @type {Record<string, string>} */ { name }) => {
    close();
    go(link("buckets", `${bucket}/${prefix}${name.replace(/^\/+|\/+$/g, "")}/`));
  };
  return html`<${Form} title="Create folder" action="Open" close=${close} send=${send}>
    <${Field} label="Folder name" hint="The folder is created when you upload the first object to it."><input name="name" required autofocus autocomplete="off" /><//>
  <//>`;
}

/**
 * The deleted objects in this folder that can be restored.
 *
 * @param {{ bucket: string, prefix: string, done: () => void }} props
 */
function Deleted({ bucket, prefix, done }) {
  const load = async () => {
    const gone = [];
    /** @type {Record<string, string> | undefined} */
    let after = {};
    while (after && gone.length < 1000) {
      const page = await listVersions(bucket, { prefix, after, folders: true });
      gone.push(...page.versions.filter(({ latest, marker }) => latest && marker));
      after = page.next;
    }
    return gone;
  };
  const { data, error, reload } = useLoad(load, [bucket, prefix]);
  const restore = async (/** @type {import("../lib/s3.js").Version} */ { key, id }) => {
    try {
      const left = await deleteObjects(bucket, [{ key, id }]);
      if (left.length > 0) throw new Error(left[0].message);
      tell(`Restored "${key}".`);
      reload();
      done();
    } catch (failed) {
      tellError(failed);
    }
  };
  if (error) return html`<${Failure} error=${error} retry=${reload} />`;
  if (!data) return html`<${Loading} />`;
  if (data.length === 0) return html`<${Empty} title="No deleted objects"><p>Objects that are deleted while versioning is enabled can be restored here.</p><//>`;
  return html`<table class="list">
    <thead><tr><th>Name</th><th class="number wide">Deleted</th><th></th></tr></thead>
    <tbody>
      ${data.map(
        (one) =>
          html`<tr key=${one.key}>
            <th scope="row"><span class="row"><${Icon} name="file" /><span class="name">${one.key.slice(prefix.length)}</span></span></th>
            <td class="number wide soft" title=${exactTime(one.modified)}>${time(one.modified)}</td>
            <td class="number"><button class="button" onClick=${() => restore(one)}>Restore</button></td>
          </tr>`,
      )}
    </tbody>
  </table>`;
}

/** @param {{ bucket: string, prefix: string, add: (files: { name: string, file: File }[]) => void }} props */
function Choose({ add }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const chosen = () => {
    const files = [...(input.current?.files ?? [])];
    add(files.map((file) => ({ name: file.name, file })));
    if (input.current) input.current.value = "";
  };
  return html`<button class="button primary" onClick=${() => input.current?.click()}><${Icon} name="upload" />Upload</button>
    <input ref=${input} type="file" multiple hidden onChange=${chosen} />`;
}

/**
 * @param {{ bucket: string, prefix: string, query: Record<string, string>, session: import("../lib/api.js").Session }} props
 */
export function Folder({ bucket, prefix, query, session }) {
  const [wanted, setWanted] = useState("");
  const [chosen, setChosen] = useState(/** @type {Map<string, Entry>} */ (new Map()));
  const [dialog, setDialog] = useState("");
  const [isOver, setOver] = useState(false);
  const { entries, error, hasMore, more, reload } = useEntries(bucket, prefix, wanted);
  const rights = useLoad(() => ask("GET", path`/console/v1/rights?bucket=${bucket}&prefix=${prefix}`), [bucket, prefix]);
  /** @type {string[]} */
  const can = rights.data?.can ?? [];
  const [mayWrite, mayDelete] = [can.includes("s3:PutObject"), can.includes("s3:DeleteObject")];
  const [own, from, to] = useSight(entries?.length ?? 0);
  const add = (/** @type {{ name: string, file: File }[]} */ files) =>
    upload(
      bucket,
      files.map(({ name, file }) => ({ key: prefix + name, file })),
    );

  useEffect(() => {
    if (entries && to > entries.length - 200) more();
  }, [to, entries]);
  useEffect(() => {
    let timer = 0;
    const stop = whenUploaded((of, key) => {
      if (of !== bucket || !key.startsWith(prefix)) return;
      // Reload once for a burst of uploads.
      timer ||= setTimeout(() => {
        timer = 0;
        reload();
      }, 400);
    });
    return () => {
      stop();
      clearTimeout(timer);
    };
  }, [bucket, prefix, wanted]);

  const drop = async (/** @type {DragEvent} */ event) => {
    event.preventDefault();
    setOver(false);
    if (event.dataTransfer) add(await droppedFiles(event.dataTransfer));
  };
  const over = (/** @type {DragEvent} */ event) => {
    event.preventDefault();
    setOver(true);
  };
  const left = (/** @type {DragEvent} */ event) => {
    const into = /** @type {Node | null} */ (event.relatedTarget);
    if (!into || !(/** @type {Node} */ (event.currentTarget).contains(into))) setOver(false);
  };
  const choose = (/** @type {Entry} */ entry) => {
    const next = new Map(chosen);
    if (!next.delete(entry.key)) next.set(entry.key, entry);
    setChosen(next);
  };
  const showsDeleted = query.show === "deleted";
  const address = `${bucket}/${prefix}`;
  const isAll = entries !== undefined && entries.length > 0 && chosen.size === entries.length;
  const none = entries?.length === 0 && !error;
  // Wait for the permissions before showing a listing error: a write-only user cannot list, but can still upload.
  const isKnown = rights.data !== undefined || rights.error !== undefined;
  const onlyWrites = mayWrite && !can.includes("s3:ListBucket");

  return html`<div class=${query.object ? "folder beside" : "folder"} onDragOver=${mayWrite && over} onDragLeave=${left} onDrop=${mayWrite && drop}>
    <header class="head">
      <${Crumbs} bucket=${bucket} prefix=${prefix} />
      <div class="actions">
        ${can.includes("s3:ListBucketVersions") &&
        html`<${Switch} on=${showsDeleted} label="Show deleted" change=${(/** @type {boolean} */ on) => go(link("buckets", address, { show: on ? "deleted" : "" }))} />`}
        ${can.includes("s3:ListBucket") && html`<a class="button" href=${link("buckets", address, { show: "changes" })} aria-label="Changes"><${Icon} name="clock" /><span class="wide">Changes</span></a>`}
        ${SETTINGS.some((action) => can.includes(action)) && html`<a class="button" href=${link("buckets", address, { show: "settings" })} aria-label="Settings"><${Icon} name="settings" /><span class="wide">Settings</span></a>`}
        ${mayWrite && html`<button class="button" onClick=${() => setDialog("folder")} aria-label="Create folder"><${Icon} name="folder" /><span class="wide">Create folder</span></button><${Choose} add=${add} />`}
      </div>
    </header>
    ${onlyWrites
      ? html`<${Empty} title="You can upload objects but not list them" icon="upload"><p>Drag and drop files or folders here to upload them.</p><${Choose} add=${add} /><//>`
      : showsDeleted
      ? html`<${Deleted} bucket=${bucket} prefix=${prefix} done=${reload} />`
      : html`<div class="tools">
            ${(!none || wanted) && html`<${Search} label="Filter by prefix" text=${wanted} change=${setWanted} />`}
            ${chosen.size > 0
              ? html`<span class="chosen" role="status">${number(chosen.size)} selected</span>
                  <button class="button danger" onClick=${() => setDialog("remove")}><${Icon} name="trash" />Delete</button>
                  <button class="button" onClick=${() => setChosen(new Map())}>Clear</button>`
              : entries && entries.length > 0 && html`<span class="soft">${counted(entries.length, "item")}${hasMore ? " and more" : ""}</span>`}
          </div>
          ${error && isKnown && html`<${Failure} error=${error} retry=${reload} />`} ${!entries && !(error && isKnown) && html`<${Loading} />`}
          ${none && wanted && html`<p class="soft">No objects match the prefix “${wanted}”.</p>`}
          ${none &&
          !wanted &&
          html`<${Empty} title="No objects yet" icon="folder">
            ${mayWrite
              ? html`<p>Drag and drop files or folders here to upload them.</p><${Choose} add=${add} />`
              : html`<p>You do not have permission to upload to this folder.</p>`}
          <//>`}
          ${entries &&
          entries.length > 0 &&
          html`<div class="lines" role="table" aria-label=${`Objects in ${address}`} aria-rowcount=${hasMore ? -1 : entries.length + 1} onKeyDown=${moveFocus}>
            <div role="row" class="titles" aria-rowindex="1">
              ${mayDelete &&
              html`<span role="columnheader" class="pick">
                <input type="checkbox" aria-label="Select all listed objects" checked=${isAll} onChange=${() => setChosen(new Map(isAll ? [] : entries.map((one) => [one.key, one])))} />
              </span>`}
              <span role="columnheader" class="first">Name</span>
              <span role="columnheader" class="number">Size</span>
              <span role="columnheader" class="number wide">Last modified</span>
            </div>
            <div role="rowgroup" ref=${own} style=${{ height: `${entries.length * LINE}px` }}>
              ${entries
                .slice(from, to)
                .map(
                  (entry, at) =>
                    html`<${Line}
                      key=${entry.key}
                      entry=${entry}
                      at=${from + at}
                      bucket=${bucket}
                      prefix=${prefix}
                      open=${!entry.folder && prefix + query.object === entry.key}
                      chosen=${chosen.has(entry.key)}
                      choose=${mayDelete && (() => choose(entry))}
                    />`,
                )}
            </div>
          </div>`}`}
    ${query.object &&
    html`<${ObjectPanel}
      key=${query.object}
      bucket=${bucket}
      name=${prefix + query.object}
      can=${can}
      session=${session}
      close=${() => go(link("buckets", address))}
      changed=${reload}
    />`}
    ${isOver && html`<div class="drop"><${Icon} name="upload" />Drop to upload to ${prefix || bucket}</div>`}
    ${dialog === "folder" && html`<${NewFolder} bucket=${bucket} prefix=${prefix} close=${() => setDialog("")} />`}
    ${dialog === "remove" &&
    html`<${Remove}
      bucket=${bucket}
      entries=${[...chosen.values()]}
      close=${() => setDialog("")}
      done=${() => {
        setChosen(new Map());
        reload();
      }}
    />`}
  </div>`;
}
