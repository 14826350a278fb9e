// A bucket's lifecycle rules, as a list and as JSON.

import { html, useState } from "../vendor/htm-preact.js";
import { Confirm, Form } from "../lib/dialogs.js";
import { visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { newWholeBucketRules, parseRules, readRules, summary, writeRules } from "../lib/lifecycle.js";
import { Failure, Field, Loading, Tag, useLoad, useWork } from "../lib/ui.js";
import { checkUnchanged } from "./configuration.js";
import { editorRows, isValidJson } from "./json-text.js";

/** @typedef {import("../lib/lifecycle.js").Rule} Rule */

/** @param {{ add: (rule: Rule) => Promise<void>, close: () => void }} props */
function NewRule({ add, close }) {
  const send = async (/** @type {Record<string, string>} */ fields) => {
    /** @type {Rule} */
    const rule = { ID: `rule-${Date.now().toString(36)}`, Status: "Enabled", Filter: { Prefix: fields.prefix } };
    if (fields.expire) rule.Expiration = { Days: Number(fields.expire) };
    if (fields.older) rule.NoncurrentVersionExpiration = { NoncurrentDays: Number(fields.older) };
    if (fields.open) rule.AbortIncompleteMultipartUpload = { DaysAfterInitiation: Number(fields.open) };
    if (!fields.expire && !fields.older && !fields.open) throw new Error("Enter a number of days for at least one action.");
    await add(rule);
    close();
  };
  const days = (/** @type {string} */ name, /** @type {string} */ label) =>
    html`<${Field} label=${label}><span class="unit"><input name=${name} type="number" min="1" max="36500" inputmode="numeric" />days</span><//>`;
  return html`<${Form} title="Create lifecycle rule" action="Create" close=${close} send=${send}>
    <${Field} label="Prefix" hint="Leave blank to apply to the whole bucket."><input name="prefix" placeholder="logs/" autocomplete="off" spellcheck=${false} autofocus /><//>
    ${days("expire", "Delete objects after")} ${days("older", "Delete noncurrent versions after")} ${days("open", "Abort incomplete multipart uploads after")}
  <//>`;
}

/** @param {import("./card.js").CardProps} props */
export function LifecycleCard({ bucket, may }) {
  const mayWrite = may("PutLifecycleConfiguration");
  const { data, error, reload } = useLoad(() => readRules(bucket), [bucket]);
  const [draft, setDraft] = useState(/** @type {string | undefined} */ (undefined));
  const [adds, setAdds] = useState(false);
  const [doomed, setDoomed] = useState(/** @type {Rule[]} */ ([]));
  const [unconfirmed, setUnconfirmed] = useState(/** @type {Rule[] | undefined} */ (undefined));
  const [busy, run] = useWork();
  const write = async (/** @type {Rule[]} */ rules) => {
    checkUnchanged(await readRules(bucket), data);
    await writeRules(bucket, rules);
    await reload();
    setDraft(undefined);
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
                  html`<button class="quiet" aria-label="Delete this rule" onClick=${() => setDoomed([rule])}><${Icon} name="trash" /></button>`}
                </li>`,
            )}
          </ul>
          ${mayWrite &&
          html`<div class="actions">
            <button class="button" onClick=${() => setAdds(true)}><${Icon} name="plus" />Create rule</button>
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
    !adds &&
    html`<${Confirm} title="Apply to the whole bucket?" action="Apply to whole bucket" close=${() => setUnconfirmed(undefined)} work=${() => write(unconfirmed)}>
      ${newWholeBucketRules(unconfirmed, data ?? []).map((rule, at) => html`<p key=${at}>${visible(summary(rule))}</p>`)}
      <p>This affects everything in <b class="plain">${bucket}</b>, including existing objects. Data that a rule deletes permanently cannot be restored.</p>
    <//>`}
    ${adds && html`<${NewRule} add=${(/** @type {Rule} */ rule) => save([...(data ?? []), rule])} close=${() => setAdds(false)} />`}
  </section>`;
}
