// A bucket's server access logging.

import { html, useState } from "../vendor/htm-preact.js";
import { Optional, TextField } from "../lib/fields.js";
import { withoutTenant } from "../lib/format.js";
import { listBuckets } from "../lib/s3.js";
import { Switch, useLoad } from "../lib/ui.js";
import { SettingCard } from "./card.js";
import { stringFields, useConfiguration } from "./configuration.js";

/** @type {import("./configuration.js").Kind} */
const LOGGING = {
  resource: "logging",
  root: "BucketLoggingStatus",
  fields: {
    LoggingEnabled: {
      fields: {
        ...stringFields("TargetBucket", "TargetPrefix"),
        TargetObjectKeyFormat: { fields: { SimplePrefix: { fields: {} }, PartitionedPrefix: { fields: stringFields("PartitionDateSource") } } },
      },
    },
  },
};

/** @param {{ bucket: string, stored: any }} props */
function Fields({ bucket, stored }) {
  const [isEnabled, setEnabled] = useState(Boolean(stored));
  const buckets = useLoad(async () => (await listBuckets()).map(({ name }) => name), []);
  return html`<div class="field"><${Switch} label="Enable access logging" on=${isEnabled} change=${setEnabled} /></div>
    <${Optional} shown=${isEnabled}>
      <${TextField} label="Destination bucket" name="destination" value=${stored?.TargetBucket} suggestions=${buckets.data} hint=${buckets.error?.message ?? "It must belong to the same tenant."} required />
      <${TextField} label="Destination prefix" name="prefix" value=${stored ? stored.TargetPrefix : `${withoutTenant(bucket)}/`} />
    <//>`;
}

/** @param {import("./card.js").CardProps} props */
export function LoggingCard({ bucket, may }) {
  const loaded = useConfiguration(bucket, LOGGING);
  const stored = loaded.data?.LoggingEnabled;
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = ({ destination, prefix }) => loaded.save(destination ? { LoggingEnabled: { ...stored, TargetBucket: bucket.replace(/[^:]*$/, () => withoutTenant(destination)), TargetPrefix: prefix } } : {});
  const items = [
    ["Status", stored ? "Enabled" : "Disabled"],
    ["Destination", stored && `${stored.TargetBucket}/${stored.TargetPrefix ?? ""}`],
    ["Key format", stored?.TargetObjectKeyFormat?.PartitionedPrefix && "Partitioned by date"],
  ];
  return html`<${SettingCard} title="Server access logging" about="Record every request to this bucket, including reads. Logs are written about once a minute." mayWrite=${may("PutBucketLogging")} ...${{ loaded, items, send }}>
    <${Fields} bucket=${bucket} stored=${stored} />
  <//>`;
}
