// A bucket's settings: public access, bucket policy, lifecycle rules, versioning and deletion.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { newWholeBucketRules, parseRules, readRules, summary, writeRules } from "../lib/lifecycle.js";
import { PublicBadge, describeAccess } from "../lib/public.js";
import { go, link } from "../lib/route.js";
import { deleteBucket, deleteObjects, listVersions, readPolicy, readVersioning, setVersioning, writePolicy } from "../lib/s3.js";
import { isObject, parseJson } from "../lib/schema.js";
import { Confirm, Failure, Field, Form, Head, Icon, Loading, Switch, Tag, tell, useLoad, useWork } from "../lib/ui.js";

/** @typedef {import("../lib/lifecycle.js").Rule} Rule */

/** @param {{ bucket: string, mayWrite: boolean }} props */
function Versioning({ bucket, mayWrite }) {
  const { data, error, reload } = useLoad(() => readVersioning(bucket), [bucket]);
  const [busy, run] = useWork();
  const turn = (/** @type {boolean} */ on) =>
    run(async () => {
      await setVersioning(bucket, on);
      await reload();
    });
  return html`<section class="card">
    <h2>Bucket versioning</h2>
    <p>Versioning keeps the previous versions of overwritten and deleted objects so that you can restore them.</p>
    ${error && html`<${Failure} error=${error} />`}
    ${data !== undefined && html`<${Switch} on=${data === "Enabled"} disabled=${busy || !mayWrite} label="Enable versioning" change=${turn} />`}
  </section>`;
}

// ---- public access and bucket policy ----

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
  const { data, error, reload } = useLoad(() => readPolicy(bucket).then(pretty), [bucket]);
  const [draft, setDraft] = useState(/** @type {string | undefined} */ (undefined));
  const [busy, run] = useWork();
  if (error) return html`<section class="card"><h2>Bucket policy</h2><${Failure} error=${error} retry=${reload} /></section>`;
  if (data === undefined) return html`<section class="card"><h2>Bucket policy</h2><${Loading} /></section>`;
  const text = draft ?? data;
  const prefix = openPrefix(bucket, text);
  const isJson = text.trim() === "" || isValid(text);
  const save = () =>
    run(async () => {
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
        <textarea rows=${rows(text)} readonly=${!mayWrite} value=${text} spellcheck=${false} placeholder="No policy" aria-invalid=${!isJson} onInput=${(/** @type {any} */ event) => setDraft(event.target.value)}></textarea>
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

/** @param {string} text */
function rows(text) {
  return Math.min(24, Math.max(6, text.split("\n").length));
}

/** @param {string} text */
function isValid(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** @param {string} text */
function pretty(text) {
  return isValid(text) ? JSON.stringify(JSON.parse(text), null, 2) : text;
}

// ---- lifecycle ----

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

/** @param {{ bucket: string, mayWrite: boolean }} props */
function Lifecycle({ bucket, mayWrite }) {
  const { data, error, reload } = useLoad(() => readRules(bucket), [bucket]);
  const [draft, setDraft] = useState(/** @type {string | undefined} */ (undefined));
  const [adds, setAdds] = useState(false);
  const [doomed, setDoomed] = useState(/** @type {Rule[]} */ ([]));
  const [unconfirmed, setUnconfirmed] = useState(/** @type {Rule[] | undefined} */ (undefined));
  const [busy, run] = useWork();
  const write = async (/** @type {Rule[]} */ rules) => {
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
                  <span>${summary(rule)} ${rule.Status !== "Enabled" && html`<${Tag} text="Disabled" />`}</span>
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
          <textarea rows=${rows(text)} readonly=${!mayWrite} value=${text} spellcheck=${false} aria-invalid=${!isValid(text)} onInput=${(/** @type {any} */ event) => setDraft(event.target.value)}></textarea>
        <//>
      </div>
      ${draft !== undefined &&
      draft !== json &&
      html`<footer>
        <button class="button" onClick=${() => setDraft(undefined)}>Cancel</button>
        <button class="button primary" disabled=${busy || !isValid(text)} onClick=${() => run(async () => save(parseRules(text)))}>Save</button>
      </footer>`}`}
    ${doomed.length > 0 &&
    html`<${Confirm}
      title=${doomed.length === 1 ? "Delete this rule?" : `Delete all ${doomed.length} rules?`}
      action="Delete"
      close=${() => setDoomed([])}
      work=${() => write((data ?? []).filter((rule) => !doomed.includes(rule)))}
    >
      ${doomed.map((rule, at) => html`<p key=${rule.ID ?? at}>${summary(rule)}</p>`)}
      <p>These lifecycle actions will no longer run. No objects are deleted.</p>
    <//>`}
    ${unconfirmed &&
    !adds &&
    html`<${Confirm} title="Apply to the whole bucket?" action="Apply to whole bucket" close=${() => setUnconfirmed(undefined)} work=${() => write(unconfirmed)}>
      ${newWholeBucketRules(unconfirmed, data ?? []).map((rule, at) => html`<p key=${at}>${summary(rule)}</p>`)}
      <p>This affects everything in <b class="plain">${bucket}</b>, including existing objects. Data that a rule deletes permanently cannot be restored.</p>
    <//>`}
    ${adds && html`<${NewRule} add=${(/** @type {Rule} */ rule) => save([...(data ?? []), rule])} close=${() => setAdds(false)} />`}
  </section>`;
}

// ---- bucket deletion ----

/** @param {{ bucket: string, close: () => void }} props */
function Remove({ bucket, close }) {
  const [count, setCount] = useState(0);
  const work = async () => {
    for (let removed = 0; ; ) {
      const { versions } = await listVersions(bucket, { prefix: "" });
      if (versions.length === 0) break;
      const left = await deleteObjects(bucket, versions);
      if (left.length > 0) throw new Error(`Failed to delete "${left[0].key}": ${left[0].message}`);
      setCount((removed += versions.length));
    }
    await deleteBucket(bucket);
    tell(`Deleted bucket "${bucket}".`);
    go(link("buckets"));
  };
  return html`<${Confirm} title=${`Delete bucket "${bucket}"?`} action="Permanently delete" word=${bucket} close=${close} work=${work}>
    <p>All objects and versions in the bucket will be permanently deleted. This cannot be undone.</p>
    ${count > 0 && html`<p role="status">${count} versions deleted so far</p>`}
  <//>`;
}

/** @param {{ bucket: string, session: import("../lib/api.js").Session }} props */
export function Settings({ bucket, session }) {
  const { data, error, reload } = useLoad(() => ask("GET", path`/console/v1/rights?bucket=${bucket}`), [bucket]);
  const access = useLoad(() => ask("GET", path`/console/v1/public-access/${bucket}`), [bucket]);
  const [ends, setEnds] = useState(false);
  const may = (/** @type {string} */ action) => data?.can.includes(`s3:${action}`);
  return html`<${Head} title=${`Settings for ${bucket}`}>
      <a class="button" href=${link("buckets", `${bucket}/`)}><${Icon} name="back" />Objects</a>
    <//>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!data && !error && html`<${Loading} />`}
    ${(may("GetBucketPolicy") || may("ListBucket")) && html`<${PublicStatus} access=${access.data} error=${access.error} retry=${access.reload} />`}
    ${may("GetBucketPolicy") &&
    html`<${BucketPolicy} bucket=${bucket} mayWrite=${may("PutBucketPolicy")} isAdmin=${session.can.includes("minikv:ManageUsers")} saved=${access.reload} />`}
    ${may("GetLifecycleConfiguration") && html`<${Lifecycle} bucket=${bucket} mayWrite=${may("PutLifecycleConfiguration")} />`}
    ${may("GetBucketVersioning") && html`<${Versioning} bucket=${bucket} mayWrite=${may("PutBucketVersioning")} />`}
    ${may("DeleteBucket") &&
    html`<section class="card">
      <h2>Delete bucket</h2>
      <p>Permanently delete this bucket and all objects in it.</p>
      <button class="button danger" onClick=${() => setEnds(true)}><${Icon} name="trash" />Delete bucket</button>
    </section>`}
    ${ends && html`<${Remove} bucket=${bucket} close=${() => setEnds(false)} />`}`;
}
