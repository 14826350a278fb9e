// Components and hooks shared by all pages.

import { html, useCallback, useEffect, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { Refused } from "./api.js";
import { visible } from "./format.js";
import { Icon } from "./icons.js";
import { s3Address } from "./s3.js";

/** @typedef {import("../vendor/htm-preact.js").VNode | string | number | null | undefined | false} Child */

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

/** Returns a signal that is aborted when the component is removed. */
export function useUnmountSignal() {
  const [control] = useState(() => new AbortController());
  useLayoutEffect(() => () => control.abort(), []);
  return control.signal;
}

/** The error or the loading indicator of a `useLoad`. @param {{ of: { data: unknown, error: Error | undefined, reload: () => void } }} props */
export function LoadStatus({ of: { data, error, reload } }) {
  if (error) return html`<${Failure} error=${error} retry=${reload} />`;
  return data === undefined ? html`<${Loading} />` : null;
}

export function Loading() {
  return html`<p class="loading" role="status"><span>Loading…</span></p>`;
}

/** @param {{ error: Error, retry?: () => void }} props */
export function Failure({ error, retry }) {
  const s3 = s3Address();
  const unreachable = error instanceof Refused && error.code === "S3Unreachable";
  return html`<div class="failure" role="alert">
    <${Icon} name="warning" />
    <div>
      <p>${visible(error.message)}</p>
      ${unreachable &&
      html`<p class="soft">
        If the server uses a self-signed certificate, <a href=${`${s3}/minio/health/live`} target="_blank" rel="noopener">open the S3 endpoint</a> once and
        accept the certificate. Behind a proxy, set <code>s3-url</code> and <code>console-url</code> to the public URLs.
      </p>`}
      ${retry && html`<button type="button" class="button" onClick=${retry}>Retry</button>`}
    </div>
  </div>`;
}

/** Empty without children, but still present, so that screen readers announce a warning when it appears. @param {{ children?: Child }} props */
export function Warning({ children }) {
  return html`<div aria-live="polite">${children && html`<p class="caution">${children}</p>`}</div>`;
}

/** @param {{ title: string, icon?: import("./icons.js").IconName, children?: Child }} props */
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

/** The header of a side panel, which takes the focus when the panel opens. @param {{ title: string, close: () => void, children?: Child }} props */
export function PanelHeader({ title, close, children }) {
  const heading = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => heading.current?.focus({ preventScroll: true }), []);
  return html`<header>
    <h2 ref=${heading} tabindex="-1">${title}</h2>
    ${children}
    <button class="quiet" aria-label="Close" onClick=${close}><${Icon} name="close" /></button>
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
      // Errors stay until they are dismissed or the user leaves the page.
      if (!notice.bad) setTimeout(() => drop(notice.id), 5000);
    };
    const dropErrors = () => setNotices((all) => all.filter(({ bad }) => !bad));
    addEventListener("hashchange", dropErrors);
    return () => removeEventListener("hashchange", dropErrors);
  }, []);
  return html`<div class="notices" aria-live="polite">
    ${notices.map(
      ({ id, text, bad }) =>
        html`<div key=${id} class=${bad ? "notice bad" : "notice"}>
          <span>${visible(text)}</span>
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

// ---- small components ----

/** @param {{ label: string, hint?: Child, children?: Child }} props */
export function Field({ label, hint, children }) {
  return html`<label class="field">
    <span>${label}</span>
    ${children} ${hint && html`<small>${hint}</small>`}
  </label>`;
}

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

const GRAPHEMES = new Intl.Segmenter();

/** A name on one line. If it does not fit, its middle is hidden, because similar names tend to differ at the end. @param {{ text: string, title?: string }} props */
export function ShortName({ text, title = text }) {
  const characters = [...GRAPHEMES.segment(text)];
  const cut = characters.length < 14 ? 0 : characters[Math.max(characters.length >> 1, characters.length - 24)].index;
  // Screen readers would read the two parts as two words.
  return html`<span class="name short" dir="auto" title=${title} aria-hidden=${cut > 0}>
      ${cut > 0 && html`<span class="start">${text.slice(0, cut)}</span>`}<span class="ending">${text.slice(cut)}</span>
    </span>
    ${cut > 0 && html`<span class="unseen">${text}</span>`}`;
}

/** @param {{ text: string, kind?: "good" | "bad" | "warning" | "" }} props */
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

/** @param {{ label: string, text: string, change: (text: string) => void }} props */
export function Search({ label, text, change }) {
  return html`<label class="search">
    <${Icon} name="search" />
    <input type="search" aria-label=${label} placeholder=${label} value=${text} onInput=${(/** @type {any} */ event) => change(event.target.value)} spellcheck=${false} />
  </label>`;
}

/** Labeled values. Those without a value are omitted. @param {{ items: [string, Child][] }} props */
export function Properties({ items }) {
  return html`<dl>
    ${items.map(([name, value]) => (value ? html`<div key=${name}><dt>${name}</dt><dd>${typeof value === "string" ? visible(value) : value}</dd></div>` : null))}
  </dl>`;
}

/**
 * A button that reveals a list of actions. Falsy items are omitted.
 *
 * @param {{ label: string, of?: string, items: (false | [string, () => void])[] }} props `of` tells the menus of a list apart
 */
export function Menu({ label, of, items }) {
  const [isOpen, setOpen] = useState(false);
  const button = useRef(/** @type {HTMLElement | null} */ (null));
  const close = () => {
    button.current?.focus();
    setOpen(false);
  };
  const press = (/** @type {KeyboardEvent} */ event) => {
    const step = { ArrowDown: 1, ArrowUp: -1, Escape: 0 }[event.key];
    if (!isOpen || step === undefined) return;
    event.preventDefault();
    event.stopPropagation();
    const buttons = [.../** @type {HTMLElement} */ (event.currentTarget).querySelectorAll("button")];
    if (step === 0) close();
    else buttons[buttons.findIndex((one) => one === document.activeElement) + step]?.focus();
  };
  useLayoutEffect(() => {
    if (!isOpen) return undefined;
    const control = new AbortController();
    const outside = (/** @type {any} */ event) => setOpen(Boolean(button.current?.parentNode?.contains(event.target)));
    for (const type of ["pointerdown", "focusin"]) document.addEventListener(type, outside, { signal: control.signal });
    return () => control.abort();
  }, [isOpen]);
  const choose = (/** @type {() => void} */ action) => {
    close();
    action();
  };
  if (!items.some(Boolean)) return null;
  const opensLeft = isOpen && (button.current?.getBoundingClientRect().right ?? 0) > 230;
  return html`<div class="menu" onKeyDown=${press}>
    <button ref=${button} class="button" aria-label=${of && `${label} for ${of}`} aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>${label}<${Icon} name="expand" /></button>
    ${isOpen && html`<ul class=${opensLeft ? "left" : ""}>${items.map((item) => item && html`<li key=${item[0]}><button onClick=${() => choose(item[1])}>${item[0]}</button></li>`)}</ul>`}
  </div>`;
}

/** Makes the browser ask for confirmation before it closes the tab. @param {boolean} isActive */
export function useUnloadWarning(isActive) {
  useLayoutEffect(() => {
    const warn = (/** @type {Event} */ event) => event.preventDefault();
    if (isActive) addEventListener("beforeunload", warn);
    return () => removeEventListener("beforeunload", warn);
  }, [isActive]);
}
