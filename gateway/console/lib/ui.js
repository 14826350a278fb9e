// Components and hooks shared by all pages.

import { html, useCallback, useEffect, useRef, useState } from "../vendor/htm-preact.js";
import { Refused } from "./api.js";
import { s3Address } from "./s3.js";

/** @typedef {import("../vendor/htm-preact.js").VNode | string | number | null | undefined | false} Child */

// ---- icons: strokes on a 20 x 20 grid ----

const ICONS = {
  buckets: "M3.5 6h13M4.2 6l1.2 10.5h9.2L15.8 6M7 6c0-4 6-4 6 0",
  folder: "M2.5 15.5v-11h5l2 2.5h8v8.5z",
  file: "M5 2.5h6.5L15.5 6.5v11H5zM11.5 2.5v4h4",
  users: "M7.5 9.5a3 3 0 1 0 0-6 3 3 0 0 0 0 6zM2 16.5c0-5.5 11-5.5 11 0M13 3.8a3 3 0 0 1 0 5.5M15 12c2 .6 3 2 3 4.5",
  group: "M10 7.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5zM5 16.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5zM15 16.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5z",
  key: "M6.5 17a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7zM9 11l7.5-7.5M14 6l2.5 2.5",
  shield: "M10 2.5 4 5v4.5c0 4 2.5 6.5 6 8 3.5-1.5 6-4 6-8V5z",
  chart: "M3.5 3v13.5H17M7 13V9.5M10.5 13V6M14 13v-5",
  nodes: "M10 7V4.5M10 7 5 13M10 7l5 6M10 4.5a1.5 1.5 0 1 0 0-.01zM5 16a1.5 1.5 0 1 0 0-.01zM15 16a1.5 1.5 0 1 0 0-.01z",
  drive: "M2.5 11.5 5 4.5h10l2.5 7v4h-15zM2.5 11.5h15M14.5 13.5h.01",
  list: "M7 5h10M7 10h10M7 15h10M3.5 5h.01M3.5 10h.01M3.5 15h.01",
  plug: "M7 2.5V6M13 2.5V6M5 6h10v3.5a5 5 0 0 1-10 0zM10 14.5v3",
  upload: "M10 13V3.5M6 7l4-4 4 4M3.5 12.5v4h13v-4",
  download: "M10 3v9.5M6 9l4 4 4-4M3.5 12.5v4h13v-4",
  link: "M8.5 11.5l3-3M9 6l2-2a3.5 3.5 0 0 1 5 5l-2 2M11 14l-2 2a3.5 3.5 0 0 1-5-5l2-2",
  trash: "M3.5 5.5h13M8 5.5V3h4v2.5M5 5.5l.8 11.5h8.4L15 5.5M8.5 9v5M11.5 9v5",
  plus: "M10 4v12M4 10h12",
  close: "M5 5l10 10M15 5 5 15",
  check: "M4 10.5l4 4L16 6",
  back: "M12 4.5 6.5 10l5.5 5.5",
  search: "M8.5 14a5.5 5.5 0 1 0 0-11 5.5 5.5 0 0 0 0 11zM12.5 12.5 17 17",
  copy: "M7 7V3h10v10h-4M3 7h10v10H3z",
  clock: "M10 17.5a7.5 7.5 0 1 0 0-15 7.5 7.5 0 0 0 0 15zM10 5.5V10l3 2",
  settings: "M3 6h8M15 6h2M3 14h2M9 14h8M13 6m-2 0a2 2 0 1 0 4 0 2 2 0 1 0-4 0M7 14m-2 0a2 2 0 1 0 4 0 2 2 0 1 0-4 0",
  menu: "M3 5.5h14M3 10h14M3 14.5h14",
  more: "M4.5 10h.01M10 10h.01M15.5 10h.01",
  moon: "M16.5 12A7 7 0 0 1 8 3.5a7 7 0 1 0 8.5 8.5z",
  sun: "M10 13.5a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7zM10 1.5v2M10 16.5v2M1.5 10h2M16.5 10h2M4 4l1.4 1.4M14.6 14.6 16 16M16 4l-1.4 1.4M5.4 14.6 4 16",
  leave: "M8 3.5H3.5v13H8M12.5 6.5 16 10l-3.5 3.5M16 10H7.5",
  warning: "M10 3 2 16.5h16zM10 8v4M10 14.3v.01",
  eye: "M1.5 10C5 4 15 4 18.5 10 15 16 5 16 1.5 10zM10 12.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5z",
  pause: "M7 4.5v11M13 4.5v11",
  play: "M6 4l10 6-10 6z",
};

/** @typedef {keyof typeof ICONS} IconName */

/** @param {{ name: IconName }} props */
export function Icon({ name }) {
  return html`<svg class="icon" viewBox="0 0 20 20" aria-hidden="true"><path d=${ICONS[name]} /></svg>`;
}

// ---- loading ----

/**
 * Loads a page's data. `reload` keeps the current data until the new data arrives.
 *
 * @template T
 * @param {() => Promise<T>} load
 * @param {unknown[]} needs dependencies; a change reloads the data
 * @returns {{ data: T | undefined, error: Error | undefined, reload: () => Promise<void> }}
 */
export function useLoad(load, needs) {
  const [state, setState] = useState(/** @type {{ data?: T, error?: Error }} */ ({}));
  const turn = useRef(0);
  const reload = useCallback(async () => {
    const own = ++turn.current;
    try {
      const data = await load();
      if (own === turn.current) setState({ data });
    } catch (error) {
      // Keep showing the previous data along with the error.
      if (own === turn.current) setState(({ data }) => ({ data, error: /** @type {Error} */ (error) }));
    }
  }, needs);
  useEffect(() => {
    setState({});
    reload();
    return () => {
      turn.current += 1;
    };
  }, [reload]);
  return { data: state.data, error: state.error, reload };
}

/**
 * Polls while the tab is visible.
 *
 * @param {() => Promise<void>} call
 * @param {number} milliseconds between two calls
 */
export function useRepeat(call, milliseconds) {
  useEffect(() => {
    let timer = 0;
    let over = false;
    const next = async () => {
      if (!document.hidden) await call();
      if (!over) timer = setTimeout(next, milliseconds);
    };
    timer = setTimeout(next, milliseconds);
    return () => {
      over = true;
      clearTimeout(timer);
    };
  }, [call, milliseconds]);
}

export function Loading() {
  return html`<p class="loading" role="status"><span>Loading…</span></p>`;
}

/** @param {{ error: Error, retry?: () => void }} props */
export function Failure({ error, retry }) {
  const s3 = s3Address();
  const unreachable = error instanceof Refused && error.code === "Unreachable" && error.message.includes(s3);
  return html`<div class="failure" role="alert">
    <${Icon} name="warning" />
    <div>
      <p>${error.message}</p>
      ${unreachable &&
      html`<p class="soft">
        If the server uses a self-signed certificate, <a href=${`${s3}/minio/health/live`} target="_blank" rel="noopener">open the S3 endpoint</a> once and
        accept the certificate. Behind a proxy, set <code>s3-url</code> and <code>console-url</code> to the public URLs.
      </p>`}
      ${retry && html`<button class="button" onClick=${retry}>Retry</button>`}
    </div>
  </div>`;
}

/** @param {{ title: string, icon?: IconName, children?: Child }} props */
export function Empty({ title, icon, children }) {
  return html`<div class="empty">
    ${icon && html`<${Icon} name=${icon} />`}
    <h2>${title}</h2>
    ${children}
  </div>`;
}

/** @param {{ title: Child, about?: Child, children?: Child }} props the children are the page's actions */
export function Head({ title, about, children }) {
  return html`<header class="head">
    <div>
      <h1 tabindex="-1">${title}</h1>
      ${about && html`<p class="soft">${about}</p>`}
    </div>
    <div class="actions">${children}</div>
  </header>`;
}

// ---- notices ----

/** @typedef {{ id: number, text: string, bad: boolean }} Notice */

/** @type {(notice: Notice) => void} */
let show = () => {};
let lastNotice = 0;

/** @param {string} text */
export function tell(text) {
  show({ id: ++lastNotice, text, bad: false });
}

/** @param {unknown} error */
export function tellError(error) {
  if (error instanceof DOMException && error.name === "AbortError") return;
  show({ id: ++lastNotice, text: error instanceof Error ? error.message : String(error), bad: true });
}

export function Notices() {
  const [notices, setNotices] = useState(/** @type {Notice[]} */ ([]));
  const drop = (/** @type {number} */ id) => setNotices((all) => all.filter((one) => one.id !== id));
  useEffect(() => {
    show = (notice) => {
      setNotices((all) => [...all.slice(-2), notice]);
      // Errors stay until they are dismissed.
      if (!notice.bad) setTimeout(() => drop(notice.id), 5000);
    };
  }, []);
  return html`<div class="notices" aria-live="polite">
    ${notices.map(
      ({ id, text, bad }) =>
        html`<div key=${id} class=${bad ? "notice bad" : "notice"}>
          <span>${text}</span>
          <button class="quiet" aria-label="Close" onClick=${() => drop(id)}><${Icon} name="close" /></button>
        </div>`,
    )}
  </div>`;
}

/**
 * Runs a button's action and reports errors. The busy flag lets the button prevent a second click.
 *
 * @returns {[boolean, (work: () => Promise<unknown>) => Promise<void>]}
 */
export function useWork() {
  const [busy, setBusy] = useState(false);
  const run = async (/** @type {() => Promise<unknown>} */ work) => {
    setBusy(true);
    try {
      await work();
    } catch (error) {
      tellError(error);
    } finally {
      setBusy(false);
    }
  };
  return [busy, run];
}

// ---- dialogs ----

/**
 * A native modal dialog: it traps the focus and closes on Escape.
 *
 * @param {{ title: string, close: () => void, children?: Child, wide?: boolean }} props
 */
export function Dialog({ title, close, children, wide = false }) {
  const own = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => {
    const before = document.activeElement;
    own.current?.showModal();
    return () => {
      if (before instanceof HTMLElement) before.focus();
    };
  }, []);
  const outside = (/** @type {MouseEvent} */ event) => {
    if (event.target === own.current) close();
  };
  return html`<dialog ref=${own} class=${wide ? "wide" : ""} aria-label=${title} onClose=${close} onMouseDown=${outside}>
    <div class="inside">
      <header>
        <h2>${title}</h2>
        <button class="quiet" type="button" aria-label="Close" onClick=${close}><${Icon} name="close" /></button>
      </header>
      ${children}
    </div>
  </dialog>`;
}

/**
 * Asks for confirmation before an irreversible action.
 *
 * @param {{ title: string, children?: Child, action: string, word?: string, close: () => void, work: () => Promise<unknown> }} props
 *   `word`: text that the user must type to confirm
 */
export function Confirm({ title, children, action, word, close, work }) {
  const [busy, run] = useWork();
  const [typed, setTyped] = useState("");
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    run(async () => {
      await work();
      close();
    });
  };
  return html`<${Dialog} title=${title} close=${close}>
    <form onSubmit=${submit}>
      ${children}
      ${word &&
      html`<label class="field">
        <span>Type <b class="plain">${word}</b> to confirm</span>
        <input value=${typed} onInput=${(/** @type {any} */ event) => setTyped(event.target.value)} autocomplete="off" spellcheck=${false} />
      </label>`}
      <footer>
        <button type="button" class="button" onClick=${close}>Cancel</button>
        <button class="button danger" disabled=${busy || (word !== undefined && typed !== word)}>${busy ? "Working…" : action}</button>
      </footer>
    </form>
  <//>`;
}

/**
 * A dialog with a form. `send` receives the field values by name.
 *
 * @param {{ title: string, action: string, close: () => void, send: (fields: Record<string, string>) => Promise<unknown>, children?: Child, wide?: boolean, aside?: Child }} props `aside`: a secondary button
 */
export function Form({ title, action, close, send, children, wide, aside }) {
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState("");
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    const fields = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
    setBusy(true);
    setError("");
    try {
      await send(fields);
    } catch (failed) {
      setError(/** @type {Error} */ (failed).message);
      setBusy(false);
    }
  };
  return html`<${Dialog} title=${title} close=${close} wide=${wide}>
    <form onSubmit=${submit}>
      ${children}
      ${error && html`<p class="refused" role="alert">${error}</p>`}
      <footer>
        ${aside && html`<span class="aside">${aside}</span>`}
        <button type="button" class="button" onClick=${close}>Cancel</button>
        <button class="button primary" disabled=${busy}>${busy ? "Working…" : action}</button>
      </footer>
    </form>
  <//>`;
}

/** @param {{ label: string, hint?: Child, children?: Child }} props */
export function Field({ label, hint, children }) {
  return html`<label class="field">
    <span>${label}</span>
    ${children} ${hint && html`<small>${hint}</small>`}
  </label>`;
}

// ---- small components ----

/** @param {{ text: string, label?: string }} props */
export function Copy({ text, label }) {
  const [done, setDone] = useState(false);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      setDone(true);
      setTimeout(() => setDone(false), 1500);
    } catch {
      tellError(new Error("Cannot access the clipboard. Select the text and copy it manually."));
    }
  };
  return html`<button type="button" class=${label ? "button" : "quiet"} onClick=${copy} aria-label=${label ? undefined : "Copy"}>
    <${Icon} name=${done ? "check" : "copy"} />${label && html`<span>${done ? "Copied" : label}</span>`}
  </button>`;
}

/** @param {{ text: string }} props */
export function Code({ text }) {
  return html`<div class="code"><pre tabindex="0"><code>${text}</code></pre><${Copy} text=${text} /></div>`;
}

/** @param {{ text: string, kind?: "good" | "bad" | "" }} props */
export function Tag({ text, kind = "" }) {
  return html`<span class=${`tag ${kind}`}>${text}</span>`;
}

/**
 * How much of a limit is used.
 *
 * @param {{ used: number, limit: number | undefined, label: string }} props
 */
export function Bar({ used, limit, label }) {
  if (limit === undefined) return null;
  const part = limit === 0 ? 1 : Math.min(1, used / limit);
  const kind = part >= 0.95 ? "full" : part >= 0.8 ? "high" : "";
  const percent = Math.round(part * 100);
  return html`<span class=${`bar ${kind}`} role="meter" aria-valuemin="0" aria-valuemax="100" aria-valuenow=${percent} aria-label=${label}>
    <span style=${{ width: `${part * 100}%` }}></span>
  </span>`;
}

/**
 * @param {{ on: boolean, label: string, change: (on: boolean) => void, disabled?: boolean }} props
 */
export function Switch({ on, label, change, disabled = false }) {
  return html`<label class="switch">
    <input type="checkbox" role="switch" checked=${on} disabled=${disabled} onChange=${(/** @type {any} */ event) => change(event.target.checked)} />
    <span>${label}</span>
  </label>`;
}

/**
 * @param {{ label: string, tabs: [string, string][], open: string, choose: (name: string) => void }} props each tab is a name and a label
 */
export function Tabs({ label, tabs, open, choose }) {
  const move = (/** @type {KeyboardEvent} */ event) => {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    const at = tabs.findIndex(([name]) => name === open);
    choose(tabs[(at + step + tabs.length) % tabs.length][0]);
    const all = /** @type {HTMLElement} */ (event.currentTarget).querySelectorAll("button");
    all[(at + step + tabs.length) % tabs.length].focus();
  };
  return html`<div class="tabs" role="tablist" aria-label=${label} onKeyDown=${move}>
    ${tabs.map(
      ([name, words]) =>
        html`<button key=${name} type="button" role="tab" aria-selected=${name === open} tabindex=${name === open ? 0 : -1} onClick=${() => choose(name)}>
          ${words}
        </button>`,
    )}
  </div>`;
}
