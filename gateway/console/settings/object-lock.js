// A bucket's Object Lock and default retention. Choices that cannot be undone must be acknowledged.

import { html, useState } from "../vendor/htm-preact.js";
import { Checkbox, Optional, SelectField, TextField, plainOptions } from "../lib/fields.js";
import { counted } from "../lib/format.js";
import { SettingCard } from "./card.js";
import { useConfiguration } from "./configuration.js";

/** @type {import("./configuration.js").Kind} */
export const OBJECT_LOCK = {
  resource: "object-lock",
  root: "ObjectLockConfiguration",
  fields: { ObjectLockEnabled: "string", Rule: { fields: { DefaultRetention: { fields: { Mode: "string", Days: "integer", Years: "integer" } } } } },
};

/** @type {Record<string, string>} */
export const RETENTION_MODES = { "": "None", GOVERNANCE: "Governance", COMPLIANCE: "Compliance" };

/** @param {{ mode: string }} props */
export function ComplianceWarning({ mode }) {
  return html`<${Optional} shown=${mode === "COMPLIANCE"}>
    <${Checkbox} name="compliance" required label="I understand that no user, including root, can delete a version in compliance mode or shorten its retention." />
  <//>`;
}

/** @param {Record<string, string>} fields of `RetentionFields` */
export function lockConfiguration({ mode, period, unit }) {
  return { ObjectLockEnabled: "Enabled", Rule: mode ? { DefaultRetention: { Mode: mode, [unit]: Number(period) } } : undefined };
}

/** @param {{ retention: { Mode?: string, Days?: number, Years?: number } }} props */
export function RetentionFields({ retention: { Mode = "", Days, Years } }) {
  const [mode, setMode] = useState(Mode);
  return html`<${SelectField} label="Default retention" name="mode" options=${RETENTION_MODES} value=${Mode} change=${setMode} hint="Applies to new versions. Users with permission can bypass governance mode." />
    <${Optional} shown=${mode !== ""}>
      <div class="columns">
        <${TextField} label="Retention period" name="period" type="number" min="1" value=${Days ?? Years} required />
        <${SelectField} label="Unit" name="unit" options=${plainOptions(["Days", "Years"])} value=${Years ? "Years" : "Days"} />
      </div>
    <//>
    <${ComplianceWarning} mode=${mode} />`;
}

/** @param {import("./card.js").CardProps} props */
export function ObjectLockCard({ bucket, may }) {
  const loaded = useConfiguration(bucket, OBJECT_LOCK);
  const isEnabled = Boolean(loaded.data);
  const retention = loaded.data?.Rule?.DefaultRetention ?? {};
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = (fields) => loaded.save(lockConfiguration(fields));
  const items = [
    ["Status", isEnabled ? "Enabled" : "Disabled"],
    ["Default retention", retention.Mode && `${RETENTION_MODES[retention.Mode]}, ${retention.Years ? counted(retention.Years, "year") : counted(retention.Days, "day")}`],
  ];
  return html`<${SettingCard} title="Object Lock" about="Protect versions from deletion with retention periods and legal holds." mayWrite=${may("PutBucketObjectLockConfiguration")} ...${{ loaded, items, send }}>
    <${RetentionFields} retention=${retention} />
    <${Optional} shown=${!isEnabled}><${Checkbox} name="enable" required label="Enable Object Lock permanently" hint="Versioning must be enabled first, and can then no longer be suspended." /><//>
  <//>`;
}
