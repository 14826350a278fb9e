// Modal dialogs: plain, with a confirmation, and with a form.

import { html, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { visible } from "./format.js";
import { Icon } from "./icons.js";
import { tellError, useUnmountSignal } from "./ui.js";

/** @typedef {import("./ui.js").Child} Child */
/** @typedef {Record<string, string>} Fields */
/** @typedef {(fields: Fields, all: (name: string) => string[]) => Promise<void>} Submit `all` returns the values of a repeated field. */

/**
 * A native modal dialog: it traps the focus and closes on Escape. A click outside does nothing, because closing can discard input or stop work.
 *
 * @param {{ title: string, close: () => void, children?: Child, wide?: boolean, full?: boolean, keep?: boolean }} props
 *   `full`: it fills the window. `keep`: it ignores a single Escape
 */
export function Dialog({ title, close, children, wide = false, full = false, keep = false }) {
  const own = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const before = document.activeElement;
    own.current?.showModal();
    return () => {
      // The page cannot take the focus until the dialog has been removed.
      if (before instanceof HTMLElement) queueMicrotask(() => before.focus());
    };
  }, []);
  return html`<dialog ref=${own} class=${full ? "full" : wide ? "wide" : ""} aria-label=${visible(title)} onClose=${close} onCancel=${keep ? (/** @type {Event} */ event) => event.preventDefault() : undefined}>
    <div class="inside">
      <header>
        <h2>${visible(title)}</h2>
        <button class="quiet" type="button" aria-label="Close" onClick=${close}><${Icon} name="close" /></button>
      </header>
      ${children}
    </div>
  </dialog>`;
}

/** Runs a dialog's action. An error appears in the dialog, or as a notice if the dialog has been closed. */
function useAction() {
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState("");
  const closed = useUnmountSignal();
  const run = async (/** @type {() => Promise<unknown>} */ work) => {
    setBusy(true);
    setError("");
    try {
      await work();
    } catch (failed) {
      if (closed.aborted) tellError(failed);
      else setError(/** @type {Error} */ (failed).message);
    }
    setBusy(false);
  };
  return { busy, run, alert: error && html`<p key="error" class="refused" role="alert">${visible(error)}</p>` };
}

/**
 * Asks for confirmation before an action.
 *
 * @param {{ title: string, children?: Child, action: string, word?: string, safe?: boolean, close: () => void, work: () => Promise<unknown> }} props
 *   `word`: text that the user must type to confirm. `safe`: the action destroys nothing
 */
export function Confirm({ title, children, action, word, close, work, safe = false }) {
  const { busy, run, alert } = useAction();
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
      ${alert}
      <footer>
        <button type="button" class="button" onClick=${close}>Cancel</button>
        <button class=${safe ? "button primary" : "button danger"} disabled=${busy || (word !== undefined && typed !== word)}>${busy ? "Working…" : action}</button>
      </footer>
    </form>
  <//>`;
}

/** An input drops line breaks, so one that the user did not edit gives its original value. @param {HTMLFormElement} form */
function readFields(form) {
  const inputs = [...form.querySelectorAll("input")].filter(({ defaultValue }) => /[\r\n]/.test(defaultValue));
  return [...new FormData(form)].map(([name, value]) => {
    const unedited = inputs.find((input) => input.name === name && input.value === value && input.defaultValue.replace(/[\r\n]/g, "") === value);
    return [name, unedited?.defaultValue ?? String(value)];
  });
}

/**
 * A dialog with a form. `send` receives the field values by name.
 *
 * @param {{ title: string, action: string, close: () => void, send: Submit, children?: Child, wide?: boolean, keep?: boolean, aside?: Child }} props `aside`: a secondary button
 */
export function Form({ title, action, close, send, children, wide, keep, aside }) {
  const { busy, run, alert } = useAction();
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const fields = readFields(/** @type {HTMLFormElement} */ (event.target));
    run(() => send(Object.fromEntries(fields), (wanted) => fields.filter(([name]) => name === wanted).map(([, value]) => value)));
  };
  return html`<${Dialog} title=${title} close=${close} wide=${wide} keep=${keep}>
    <form onSubmit=${submit}>
      ${children}
      ${alert}
      <footer>
        ${aside && html`<span class="aside">${aside}</span>`}
        <button type="button" class="button" onClick=${close}>Cancel</button>
        <button class="button primary" disabled=${busy}>${busy ? "Working…" : action}</button>
      </footer>
    </form>
  <//>`;
}
