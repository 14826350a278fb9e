// The settings that limit a bucket's use of storage: compression and quota. Both belong to the admin API.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { SelectField } from "../lib/fields.js";
import { bytes, number } from "../lib/format.js";
import { QuotaForm } from "../lib/quota.js";
import { Bar, LoadStatus, Properties, useLoad } from "../lib/ui.js";
import { Card, SettingCard } from "./card.js";

/** @type {Record<string, string>} */
const ALGORITHMS = { off: "Disabled", lz4: "LZ4 (faster)", zstd: "Zstandard (smaller)" };

/** @param {import("./card.js").CardProps} props */
export function CompressionCard({ bucket }) {
  const url = path`/admin/v1/buckets/${bucket}/compression`;
  const loaded = useLoad(async () => (await ask("GET", url)).compression, [bucket]);
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = ({ algorithm }) => ask("PUT", url + path`?to=${algorithm}`).then(loaded.reload);
  const items = [["Algorithm", ALGORITHMS[loaded.data] ?? loaded.data]];
  return html`<${SettingCard} title="Compression" about="Compress new objects on disk. Clients see the original data." mayWrite ...${{ loaded, items, send }}>
    <${SelectField} label="Algorithm" name="algorithm" options=${ALGORITHMS} value=${loaded.data} />
  <//>`;
}

/** @param {import("./card.js").CardProps} props */
export function QuotaCard({ bucket, session }) {
  const loaded = useLoad(() => ask("GET", path`/admin/v1/quotas/buckets/${bucket}`), [bucket]);
  const [edits, setEdits] = useState(false);
  const quota = loaded.data;
  const usage = (/** @type {"bytes" | "objects"} */ unit, /** @type {(count: number) => string} */ say) => {
    const limit = quota[`limit_${unit}`];
    return html`<span>${say(quota[unit])}${limit === undefined ? ", no limit" : ` of ${say(limit)}`}<${Bar} used=${quota[unit]} limit=${limit} label=${`Quota usage in ${unit}`} /></span>`;
  };
  const edit = quota && session.can.includes("minikv:ManageQuotas") && html`<button class="button" onClick=${() => setEdits(true)}>Edit</button>`;
  return html`<${Card} title="Quota" about="Limit the bucket's contents, including all versions." action=${edit}>
    <${LoadStatus} of=${loaded} />
    ${quota && html`<${Properties} items=${[["Size", usage("bytes", bytes)], ["Objects and versions", usage("objects", number)]]} />`}
    ${edits && html`<${QuotaForm} kind="buckets" quota=${quota} close=${() => setEdits(false)} reload=${loaded.reload} />`}
  <//>`;
}
