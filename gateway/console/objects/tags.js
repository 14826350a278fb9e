// An object's tags.

import { html } from "../vendor/htm-preact.js";
import { Icon } from "../lib/icons.js";
import { readTags, writeTags } from "../lib/s3.js";
import { Failure, useLoad, useWork } from "../lib/ui.js";

/** @param {{ bucket: string, name: string, mayWrite: boolean }} props */
export function Tags({ bucket, name, mayWrite }) {
  const { data, error, reload } = useLoad(() => readTags(bucket, name), [bucket, name]);
  const [busy, run] = useWork();
  const write = async (/** @type {string} */ tag, /** @type {string | undefined} */ value) => {
    // S3 replaces all tags, so start from the current ones.
    const others = (await readTags(bucket, name)).filter(([other]) => other !== tag);
    await writeTags(bucket, name, value === undefined ? others : [...others, [tag, value]]);
    await reload();
  };
  const add = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    const fields = new FormData(form);
    const [tag, value] = [String(fields.get("tag")).trim(), String(fields.get("value")).trim()];
    run(() => write(tag, value).then(() => form.reset()));
  };
  if (error) return html`<${Failure} error=${error} retry=${reload} />`;
  if (!data || (!mayWrite && data.length === 0)) return null;
  return html`<section>
    <h3>Tags</h3>
    <ul class="tags">
      ${data.map(
        ([tag, value]) =>
          html`<li key=${tag}>
            <span><b>${tag}</b> ${value}</span>
            ${mayWrite && html`<button class="quiet" aria-label=${`Remove tag ${tag}`} disabled=${busy} onClick=${() => run(() => write(tag, undefined))}><${Icon} name="close" /></button>`}
          </li>`,
      )}
    </ul>
    ${mayWrite &&
    data.length < 10 &&
    html`<form class="inline" onSubmit=${add}>
      <input name="tag" aria-label="Tag key" placeholder="Key" required maxlength="128" autocomplete="off" />
      <input name="value" aria-label="Tag value" placeholder="Value" maxlength="256" autocomplete="off" />
      <button class="button" disabled=${busy}>Add</button>
    </form>`}
  </section>`;
}
