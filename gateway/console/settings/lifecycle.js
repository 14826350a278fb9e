// A bucket's lifecycle rules, as a list and as JSON.

import { html, useState } from "../vendor/htm-preact.js";
import { Confirm } from "../lib/dialogs.js";
import { visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { newWholeBucketRules, parseRules, readRules, summary, writeRules } from "../lib/lifecycle.js";
import { Failure, Field, Loading, Tag, useLoad, useWork } from "../lib/ui.js";
import { checkUnchanged } from "./configuration.js";
import { editorRows, isValidJson } from "./json-text.js";
import { RuleForm } from "./lifecycle-form.js";

/** @typedef {import("../lib/lifecycle.js").Rule} Rule */

/** @param {import("./card.js").CardProps} props */
export function LifecycleCard({ bucket, may }) {
  const mayWrite = may("PutLifecycleConfiguration");
  const { data, error, reload } = useLoad(() => readRules(bucket), [bucket]);
  const [draft, setDraft] = useState(/** @type {string | undefined} */ (undefined));
  const [edited, setEdited] = useState(/** @type {{ at: number, rule?: Rule } | undefined} */ (undefined));
  const [doomed, setDoomed] = useState(/** @type {Rule[]} */ ([]));
  const [unconfirmed, setUnconfirmed] = useState(/** @type {Rule[] | undefined} */ (undefined));
  const [busy, run] = useWork();
  const write = async (/** @type {Rule[]} */ rules) => {
    checkUnchanged(await readRules(bucket), data);
    await writeRules(bucket, rules);
    await reload();
    setDraft(undefined);
    setEdited(undefined);
  };
  const save = async (/** @type {Rule[]} */ rules) => {
    if (newWholeBucketRules(rules, data ?? []).length > 0) setUnconfirmed(rules);
    else await write(rules);
  };
  const json = data ? JSON.stringify({ Rules: data }, null, 2) : "";
  const text = draft ?? json;
  return html`<section class="card">
    <h2>Lifecycle rules</h2>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${data &&
    html`<div class="halves">
        <div>
          ${data.length === 0 && html`<p>No lifecycle rules. Objects are kept until they are deleted.</p>`}
          <ul class="rules">
            ${data.map(
              (rule, at) =>
                html`<li key=${rule.ID ?? at}>
                  <span>${visible(summary(rule))} ${rule.Status !== "Enabled" && html`<${Tag} text="Disabled" />`}</span>
                  ${mayWrite &&
                  html`<button class="button" aria-label=${`Edit rule ${at + 1}`} onClick=${() => setEdited({ at, rule })}>Edit</button>
                    <button class="quiet" aria-label="Delete this rule" onClick=${() => setDoomed([rule])}><${Icon} name="trash" /></button>`}
                </li>`,
            )}
          </ul>
          ${mayWrite &&
          html`<div class="actions">
            <button class="button" onClick=${() => setEdited({ at: data.length })}><${Icon} name="plus" />Create rule</button>
            ${data.length > 1 && html`<button class="button danger" onClick=${() => setDoomed(data)}><${Icon} name="trash" />Delete all</button>`}
          </div>`}
        </div>
        <${Field} label="Lifecycle configuration (JSON)">
          <textarea rows=${editorRows(text)} readonly=${!mayWrite} value=${text} spellcheck=${false} aria-invalid=${!isValidJson(text)} onInput=${(/** @type {any} */ event) => setDraft(event.target.value)}></textarea>
        <//>
      </div>
      ${draft !== undefined &&
      draft !== json &&
      html`<footer>
        <button class="button" onClick=${() => setDraft(undefined)}>Cancel</button>
        <button class="button primary" disabled=${busy || !isValidJson(text)} onClick=${() => run(async () => save(parseRules(text)))}>Save</button>
      </footer>`}`}
    ${doomed.length > 0 &&
    html`<${Confirm}
      title=${doomed.length === 1 ? "Delete this rule?" : `Delete all ${doomed.length} rules?`}
      action="Delete"
      close=${() => setDoomed([])}
      work=${() => write((data ?? []).filter((rule) => !doomed.includes(rule)))}
    >
      ${doomed.map((rule, at) => html`<p key=${rule.ID ?? at}>${visible(summary(rule))}</p>`)}
      <p>These lifecycle actions will no longer run. No objects are deleted.</p>
    <//>`}
    ${unconfirmed &&
    html`<${Confirm} title="Apply to the whole bucket?" action="Apply to whole bucket" close=${() => setUnconfirmed(undefined)} work=${() => write(unconfirmed)}>
      ${newWholeBucketRules(unconfirmed, data ?? []).map((rule, at) => html`<p key=${at}>${visible(summary(rule))}</p>`)}
      <p>This affects everything in <b class="plain">${bucket}</b>, including existing objects. Data that a rule deletes permanently cannot be restored.</p>
    <//>`}
    ${edited && html`<${RuleForm} rule=${edited.rule} save=${(/** @type {Rule} */ rule) => save((data ?? []).toSpliced(edited.at, 1, rule))} close=${() => setEdited(undefined)} />`}
  </section>`;
}
