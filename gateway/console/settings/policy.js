// A bucket's policy, as a form and as JSON.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { visible, withoutTenant } from "../lib/format.js";
import { link } from "../lib/route.js";
import { folderExists, readPolicy, writePolicy } from "../lib/s3.js";
import { Failure, Field, Loading, tell, useLoad, useWork } from "../lib/ui.js";
import { checkUnchanged } from "./configuration.js";
import { editorRows, isValidJson, prettyJson } from "./json-text.js";
import { AccessPreview, PublicStatus, explainAccess } from "./public-access.js";
import { isConvertible, readChoice, toFolder, withChoice } from "./public-statements.js";

/** @typedef {import("./public-statements.js").Policy} Policy */
/** @typedef {{ text: string, indexes?: number[], entry?: string }} Draft `entry` is the folder as it was typed. A stored prefix changes only if there is one. */

/** @param {Draft["entry"]} entry */
function lacksFolder(entry) {
  return entry !== undefined && toFolder(entry) === "";
}

/** @param {{ bucket: string, prefix: string }} props */
function PrefixEffect({ bucket, prefix }) {
  const exists = useLoad(() => folderExists(bucket, prefix), [bucket, prefix]).data;
  const effect = prefix.endsWith("/") ? `Applies to the folder “${visible(prefix)}”.` : `Applies to every name that starts with “${visible(prefix)}”, not only to a folder.`;
  return [effect, /[*?]/.test(prefix) && "Here, * and ? are not wildcards.", exists === false && "No object matches yet."].filter(Boolean).join(" ");
}

/** `policy` is missing until the server has found it valid. @param {{ bucket: string, policy?: Policy, entry?: string, mayWrite: boolean, change: (draft: Draft) => void }} props */
function PublicChoice({ bucket, policy, entry, mayWrite, change }) {
  const choice = policy && readChoice(withoutTenant(bucket), policy);
  const download = typeof choice === "object" && choice;
  const choose = (/** @type {Parameters<typeof withChoice>[2]} */ next, /** @type {string | undefined} */ entry = undefined) =>
    policy && change({ ...withChoice(withoutTenant(bucket), policy, next), entry });
  const isWhole = download && download.prefix === "" && entry === undefined;
  const type = (/** @type {string} */ entry) => download && choose({ ...download, prefix: toFolder(entry) || download.prefix }, entry);
  const hint = () => {
    if (!download || isWhole) return "Enter a folder to publish only its objects. For wildcards, edit the JSON.";
    return lacksFolder(entry) ? html`<span class="refused" role="alert">Enter a folder such as public/, or select “Whole bucket”.</span>` : html`<${PrefixEffect} bucket=${bucket} prefix=${download.prefix} />`;
  };
  return html`<fieldset disabled=${!mayWrite || !policy || !isConvertible(policy.text)}>
    <legend class="soft">Public access that this policy grants:</legend>
    <label class="choice"><input type="radio" name="open" checked=${choice === "none"} onChange=${() => choose("none")} /><span>None</span></label>
    <label class="choice"><input type="radio" name="open" checked=${Boolean(download)} onChange=${() => choose({ prefix: "", lists: false })} /><span>Allow anyone to download objects</span></label>
    ${choice === "custom" && html`<label key="custom" class="choice"><input type="radio" name="open" checked /><span>Custom<small>Another choice replaces all public statements.</small></span></label>`}
    ${download &&
    html`<label class="choice"><input type="checkbox" checked=${isWhole} onChange=${() => (isWhole ? type("") : choose({ ...download, prefix: "" }))} /><span>Whole bucket</span></label>
      <${Field} label="Limit to prefix" hint=${hint()}>
        <input value=${entry ?? download.prefix} placeholder="public/" aria-invalid=${lacksFolder(entry)} onInput=${(/** @type {any} */ event) => type(event.target.value)} autocomplete="off" spellcheck=${false} />
      <//>
      <label class="choice"><input type="checkbox" checked=${download.lists} onChange=${() => choose({ ...download, lists: !download.lists }, entry)} /><span>Also allow listing</span></label>`}
  </fieldset>`;
}

/** @param {{ bucket: string, access: import("./public-access.js").Details | undefined, mayWrite: boolean, isAdmin: boolean, saved: () => Promise<void> }} props */
function BucketPolicy({ bucket, access, mayWrite, isAdmin, saved }) {
  const { data, error, reload } = useLoad(() => readPolicy(bucket).then(prettyJson), [bucket]);
  const [draft, setDraft] = useState(/** @type {Draft | undefined} */ (undefined));
  const [busy, run] = useWork();
  const text = draft?.text ?? data ?? "";
  const isJson = text.trim() === "" || isValidJson(text);
  const isValid = isJson && !lacksFolder(draft?.entry);
  // The response is tied to its text, because the indexes of another text would remove the wrong statements.
  const explained = useLoad(async () => (mayWrite && isJson ? { text, ...(await explainAccess(bucket, text)) } : undefined), [bucket, text, access]);
  if (error) return html`<section class="card"><h2>Bucket policy</h2><${Failure} error=${error} retry=${reload} /></section>`;
  if (data === undefined) return html`<section class="card"><h2>Bucket policy</h2><${Loading} /></section>`;
  const preview = explained.data?.text === text ? explained.data : undefined;
  const indexes = draft?.indexes ?? (mayWrite ? preview : access)?.public_statements;
  const save = () =>
    run(async () => {
      checkUnchanged(prettyJson(await readPolicy(bucket)), data);
      await writePolicy(bucket, text);
      await Promise.all([reload(), saved()]);
      setDraft(undefined);
      tell("Saved the bucket policy.");
    });
  return html`<section class="card">
    <h2>Bucket policy</h2>
    <div class="halves">
      <div>
        <${PublicChoice} bucket=${bucket} policy=${indexes && { text, indexes }} entry=${draft?.entry} mayWrite=${mayWrite} change=${setDraft} />
        ${isValid && text !== data && html`<${AccessPreview} access=${preview} error=${explained.error} />`}
        ${text === data && explained.error && html`<${Failure} error=${explained.error} retry=${explained.reload} />`}
        ${isAdmin && html`<p><a href=${link("policies", "", { show: "who", resource: `${bucket}/file` })}>Check who has access</a></p>`}
      </div>
      <${Field} label="Bucket policy (JSON)">
        <textarea rows=${editorRows(text)} readonly=${!mayWrite} value=${text} spellcheck=${false} placeholder="No policy" aria-invalid=${!isJson} onInput=${(/** @type {any} */ event) => setDraft({ text: event.target.value })}></textarea>
      <//>
    </div>
    ${!isJson && html`<p class="refused" role="alert">This is not valid JSON.</p>`}
    ${(text !== data || !isValid) &&
    html`<footer>
      <button class="button" onClick=${() => setDraft(undefined)}>Cancel</button>
      <button class="button primary" disabled=${busy || !isValid} onClick=${save}>Save</button>
    </footer>`}
  </section>`;
}

/** @param {import("./card.js").CardProps} props */
export function PolicyCard({ bucket, may, session }) {
  const access = useLoad(() => (may("GetBucketPolicy") ? explainAccess(bucket) : ask("GET", path`/console/v1/public-access/${bucket}`)), [bucket]);
  return html`<${PublicStatus} bucket=${bucket} may=${may} loaded=${access} />
    ${may("GetBucketPolicy") && html`<${BucketPolicy} bucket=${bucket} access=${access.data} mayWrite=${may("PutBucketPolicy")} isAdmin=${session.can.includes("minikv:ManageUsers")} saved=${access.reload} />`}`;
}
