// A bucket's public access and policy.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { PublicBadge, describeAccess } from "../lib/public.js";
import { link } from "../lib/route.js";
import { readPolicy, writePolicy } from "../lib/s3.js";
import { isObject, parseJson } from "../lib/schema.js";
import { Failure, Field, Loading, tell, useLoad, useWork } from "../lib/ui.js";
import { checkUnchanged } from "./configuration.js";
import { editorRows, isValidJson, prettyJson } from "./json-text.js";

const OPEN = "ReadByEverybody";

/**
 * Adds or removes the statement that grants public read access to a bucket or prefix. Other statements are kept.
 *
 * @param {string} bucket
 * @param {string} policy
 * @param {string | undefined} prefix `undefined` removes the statement
 */
function withOpen(bucket, policy, prefix) {
  const document = policy.trim() ? JSON.parse(policy) : { Version: "2012-10-17", Statement: [] };
  const others = [document.Statement].flat().filter((one) => one.Sid !== OPEN);
  const open = { Sid: OPEN, Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: `arn:aws:s3:::${bucket}/${prefix}*` };
  const all = prefix === undefined ? others : [...others, open];
  return all.length ? JSON.stringify({ ...document, Statement: all }, null, 2) : "";
}

/**
 * The prefix that the form's statement makes public, or `undefined` if the policy has no such statement.
 *
 * @param {string} bucket
 * @param {string} policy
 * @returns {string | undefined}
 */
function openPrefix(bucket, policy) {
  try {
    const found = [JSON.parse(policy).Statement].flat().find((one) => one.Sid === OPEN);
    return found ? String([found.Resource].flat()[0]).slice(`arn:aws:s3:::${bucket}/`.length).replace(/\*$/, "") : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Whether the form can add or remove its statement without losing anything else in the text.
 *
 * @param {string} policy
 */
function isEditable(policy) {
  if (policy.trim() === "") return true;
  try {
    const document = parseJson(policy);
    return isObject(document) && [document.Statement].flat().every(isObject);
  } catch {
    // The form stays disabled. Saving the text reports what is wrong with it.
    return false;
  }
}

/** @param {{ access: import("../lib/public.js").PublicAccess | undefined, error: Error | undefined, retry: () => void }} props */
function PublicStatus({ access, error, retry }) {
  return html`<section class="card" aria-label="Public access">
    <h2>Public access <${PublicBadge} access=${access} /></h2>
    ${error ? html`<${Failure} error=${error} retry=${retry} />` : access ? html`<p>${describeAccess(access)}</p>` : html`<${Loading} />`}
  </section>`;
}

/** @param {{ bucket: string, mayWrite: boolean, isAdmin: boolean, saved: () => Promise<void> }} props */
function BucketPolicy({ bucket, mayWrite, isAdmin, saved }) {
  const { data, error, reload } = useLoad(() => readPolicy(bucket).then(prettyJson), [bucket]);
  const [draft, setDraft] = useState(/** @type {string | undefined} */ (undefined));
  const [busy, run] = useWork();
  if (error) return html`<section class="card"><h2>Bucket policy</h2><${Failure} error=${error} retry=${reload} /></section>`;
  if (data === undefined) return html`<section class="card"><h2>Bucket policy</h2><${Loading} /></section>`;
  const text = draft ?? data;
  const prefix = openPrefix(bucket, text);
  const isJson = text.trim() === "" || isValidJson(text);
  const save = () =>
    run(async () => {
      checkUnchanged(prettyJson(await readPolicy(bucket)), data);
      await writePolicy(bucket, text);
      await Promise.all([reload(), saved()]);
      setDraft(undefined);
      tell("Saved the bucket policy.");
    });
  const change = (/** @type {string | undefined} */ next) => setDraft(withOpen(bucket, text, next));
  return html`<section class="card">
    <h2>Bucket policy</h2>
    <div class="halves">
      <fieldset disabled=${!mayWrite || !isEditable(text)}>
        <legend class="soft">Add a statement to the policy:</legend>
        <label class="choice"><input type="radio" name="open" checked=${prefix === undefined} onChange=${() => change(undefined)} /><span>None</span></label>
        <label class="choice"><input type="radio" name="open" checked=${prefix !== undefined} onChange=${() => change("")} /><span>Allow anyone to download objects</span></label>
        ${prefix !== undefined &&
        html`<${Field} label="Limit to prefix" hint="Leave blank to apply to the whole bucket.">
          <input value=${prefix} placeholder="public/" onInput=${(/** @type {any} */ event) => change(event.target.value)} autocomplete="off" spellcheck=${false} />
        <//>`}
        ${isAdmin && html`<p><a href=${link("policies", "", { show: "who", resource: `${bucket}/file` })}>Check who has access</a></p>`}
      </fieldset>
      <${Field} label="Bucket policy (JSON)">
        <textarea rows=${editorRows(text)} readonly=${!mayWrite} value=${text} spellcheck=${false} placeholder="No policy" aria-invalid=${!isJson} onInput=${(/** @type {any} */ event) => setDraft(event.target.value)}></textarea>
      <//>
    </div>
    ${!isJson && html`<p class="refused" role="alert">This is not valid JSON.</p>`}
    ${draft !== undefined &&
    draft !== data &&
    html`<footer>
      <button class="button" onClick=${() => setDraft(undefined)}>Cancel</button>
      <button class="button primary" disabled=${busy || !isJson} onClick=${save}>Save</button>
    </footer>`}
  </section>`;
}

/** @param {import("./card.js").CardProps} props */
export function PolicyCard({ bucket, may, session }) {
  const access = useLoad(() => ask("GET", path`/console/v1/public-access/${bucket}`), [bucket]);
  return html`<${PublicStatus} access=${access.data} error=${access.error} retry=${access.reload} />
    ${may("GetBucketPolicy") && html`<${BucketPolicy} bucket=${bucket} mayWrite=${may("PutBucketPolicy")} isAdmin=${session.can.includes("minikv:ManageUsers")} saved=${access.reload} />`}`;
}
