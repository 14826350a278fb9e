// The cards of the settings page: one for a single setting, and one for a list of rules. Both are edited in a dialog.

import { html, useState } from "../vendor/htm-preact.js";
import { Confirm, Form } from "../lib/dialogs.js";
import { Icon } from "../lib/icons.js";
import { LoadStatus, Properties } from "../lib/ui.js";

/** @typedef {import("../lib/ui.js").Child} Child */
/** @typedef {{ bucket: string, may: (action: string) => boolean, session: import("../lib/api.js").Session }} CardProps */
/** @typedef {{ title: string, about: Child, children?: Child }} Titled */
/** @typedef {{ data: unknown, error: Error | undefined, reload: () => void }} Loaded */
/** @typedef {(fields: Record<string, string>, all: (name: string) => string[], stored: any) => object} ReadRule builds a rule from its form and its stored value */

/** @param {Titled & { action?: Child }} props */
export function Card({ title, about, action, children }) {
  return html`<section class="card setting" aria-label=${title}>
    <header><h2>${title}</h2>${action}</header>
    <p class="soft">${about}</p>
    ${children}
  </section>`;
}

/**
 * `items` summarize the setting, and the children are the fields of its form.
 *
 * @param {Titled & { loaded: Loaded, items: [string, Child][], mayWrite: boolean, send: import("../lib/dialogs.js").Submit }} props
 */
export function SettingCard({ title, about, loaded, items, mayWrite, send, children }) {
  const [edits, setEdits] = useState(false);
  const isLoaded = loaded.data !== undefined;
  /** @type {typeof send} */
  const save = async (fields, all) => {
    await send(fields, all);
    setEdits(false);
  };
  return html`<${Card} title=${title} about=${about} action=${isLoaded && mayWrite && html`<button class="button" onClick=${() => setEdits(true)}>Edit</button>`}>
    <${LoadStatus} of=${loaded} />
    ${isLoaded && html`<${Properties} items=${items} />`}
    ${edits && html`<${Form} title=${title} action="Save" close=${() => setEdits(false)} send=${save}>${children}<//>`}
  <//>`;
}

/**
 * Rules other than the edited one are written back unchanged.
 *
 * @param {Titled & { loaded: Loaded, rules?: object[], mayWrite: boolean, describe: (rule: any) => [string, Child][], form: (rule: any) => Child, read: ReadRule, save: (rules: object[]) => Promise<void> }} props
 */
export function RulesCard({ title, about, loaded, rules = [], mayWrite, describe, form, read, save }) {
  const [dialog, setDialog] = useState(/** @type {{ at: number, rule?: object, deletes?: boolean } | undefined} */ (undefined));
  const { at = 0, rule, deletes } = dialog ?? {};
  const close = () => setDialog(undefined);
  const isLoaded = loaded.data !== undefined;
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = async (fields, all) => {
    await save(rules.toSpliced(at, 1, read(fields, all, rule ?? {})));
    close();
  };
  const create = html`<button class="button" onClick=${() => setDialog({ at: rules.length })}><${Icon} name="plus" />Create rule</button>`;
  return html`<${Card} title=${title} about=${about} action=${isLoaded && mayWrite && create}>
    <${LoadStatus} of=${loaded} />
    ${isLoaded && rules.length === 0 && html`<p>No rules.</p>`}
    ${rules.length > 0 &&
    html`<ul class="entries">
      ${rules.map(
        (rule, at) =>
          html`<li key=${at}>
            <${Properties} items=${describe(rule)} />
            ${mayWrite &&
            html`<div class="actions">
              <button class="button" aria-label=${`Edit rule ${at + 1}`} onClick=${() => setDialog({ at, rule })}>Edit</button>
              <button class="quiet" aria-label=${`Delete rule ${at + 1}`} onClick=${() => setDialog({ at, rule, deletes: true })}><${Icon} name="trash" /></button>
            </div>`}
          </li>`,
      )}
    </ul>`}
    ${dialog && !deletes && html`<${Form} title=${rule ? "Edit rule" : "Create rule"} action="Save" wide close=${close} send=${send}>${form(rule ?? {})}<//>`}
    ${deletes && html`<${Confirm} title="Delete this rule?" action="Delete" close=${close} work=${() => save(rules.toSpliced(at, 1))}><${Properties} items=${describe(rule)} /><//>`}
  <//>`;
}
