// Labeled form fields. They keep their own state, and a `Form` reads them by name.
//
// Always true: a stored value that is not among a field's options is offered too, so that saving the form does not drop it.

import { html, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { Icon } from "./icons.js";
import { Field } from "./ui.js";

/** @typedef {{ label: string, name: string, hint?: import("./ui.js").Child }} Labeled */

/** Other properties become attributes of the input. @param {Labeled & { value?: string | number, suggestions?: string[] }} props */
export function TextField({ label, hint, value = "", suggestions, ...attributes }) {
  const list = suggestions && `${attributes.name}-suggestions`;
  return html`<${Field} label=${label} hint=${hint}>
    <input defaultValue=${value} list=${list} autocomplete="off" autocapitalize="none" spellcheck=${false} ...${attributes} />
    ${suggestions && html`<datalist id=${list}>${suggestions.map((one) => html`<option key=${one} value=${one} />`)}</datalist>`}
  <//>`;
}

/** @param {Labeled & { value?: string, rows?: number }} props */
export function TextArea({ label, hint, value = "", rows = 2, ...attributes }) {
  return html`<${Field} label=${label} hint=${hint}><textarea rows=${rows} spellcheck=${false} ...${attributes}>${value}</textarea><//>`;
}

/**
 * @param {Record<string, string>} options labels by value
 * @param {string[]} stored
 */
function withStored(options, stored) {
  return [...Object.entries(options), ...stored.filter((value) => !Object.hasOwn(options, value)).map((value) => [value, value])];
}

/** Options that are their own labels. @param {string[]} values */
export function plainOptions(values) {
  return Object.fromEntries(values.map((value) => [value, value]));
}

/** @param {Labeled & { options: Record<string, string>, value?: string, change?: (value: string) => void }} props */
export function SelectField({ label, name, hint, options, value, change }) {
  return html`<${Field} label=${label} hint=${hint}>
    <select name=${name} onChange=${(/** @type {any} */ event) => change?.(event.target.value)}>
      ${withStored(options, value ? [value] : []).map(([one, words]) => html`<option key=${one} value=${one} defaultSelected=${one === value}>${words}</option>`)}
    </select>
  <//>`;
}

/** @param {Labeled & { checked?: boolean }} props */
export function Checkbox({ label, hint, checked = false, ...attributes }) {
  return html`<label class="choice"><input type="checkbox" defaultChecked=${checked} ...${attributes} /><span>${label}${hint && html`<small>${hint}</small>`}</span></label>`;
}

/** @param {Labeled & { options: Record<string, string>, values?: string[] }} props */
export function CheckboxGroup({ label, name, hint, options, values = [] }) {
  return html`<fieldset class="choices">
    <legend>${label}</legend>
    <div class="options">${withStored(options, values).map(([value, words]) => html`<${Checkbox} key=${value} name=${name} value=${value} label=${words} checked=${values.includes(value)} />`)}</div>
    ${hint && html`<small>${hint}</small>`}
  </fieldset>`;
}

/** Fields that are shown, validated and submitted only if `shown`. @param {{ shown: boolean, children?: import("./ui.js").Child }} props */
export function Optional({ shown, children }) {
  return html`<fieldset hidden=${!shown} disabled=${!shown}>${children}</fieldset>`;
}

/** Rows of keys and values, which `readPairs` reads. @param {{ label: string, add: string, pairs?: { Key: string, Value: string }[] }} props */
export function PairsField({ label, add, pairs = [] }) {
  const [rows, setRows] = useState(() => pairs.map((pair, id) => ({ ...pair, id })));
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  const count = useRef(rows.length);
  useLayoutEffect(() => {
    const next = rows.length > count.current ? ".inline:last-of-type input" : ".button";
    if (rows.length !== count.current) /** @type {HTMLElement | null | undefined} */ (list.current?.querySelector(next))?.focus();
    count.current = rows.length;
  }, [rows.length]);
  return html`<fieldset class="choices pairs" ref=${list}>
    <legend>${label}</legend>
    ${rows.map(
      (row, at) =>
        html`<div class="inline" key=${row.id}>
          <input name="pair-key" aria-label=${`Key ${at + 1}`} placeholder="Key" defaultValue=${row.Key} required autocomplete="off" autocapitalize="none" />
          <input name="pair-value" aria-label=${`Value ${at + 1}`} placeholder="Value" defaultValue=${row.Value} autocomplete="off" autocapitalize="none" />
          <button type="button" class="quiet" aria-label=${`Remove row ${at + 1}`} onClick=${() => setRows(rows.filter((other) => other !== row))}><${Icon} name="close" /></button>
        </div>`,
    )}
    <button type="button" class="button" onClick=${() => setRows([...rows, { Key: "", Value: "", id: (rows.at(-1)?.id ?? 0) + 1 }])}><${Icon} name="plus" />${add}</button>
  </fieldset>`;
}

/** @param {(name: string) => string[]} all */
export function readPairs(all) {
  const values = all("pair-value");
  return all("pair-key").map((Key, at) => ({ Key, Value: values[at] }));
}
