// The form that creates or edits one lifecycle rule.
//
// Always true: only the fields that the user changed are written. The rest of the rule stays as it is stored.

import { html } from "../vendor/htm-preact.js";
import { Form } from "../lib/dialogs.js";
import { Checkbox, TextField } from "../lib/fields.js";
import { visible } from "../lib/format.js";
import { filters } from "../lib/lifecycle.js";
import { Field } from "../lib/ui.js";

/** @typedef {import("../lib/lifecycle.js").Rule} Rule */

/** @param {Rule} rule */
function toFields({ Prefix, Filter, Expiration, NoncurrentVersionExpiration, AbortIncompleteMultipartUpload }) {
  return {
    prefix: Prefix ?? Filter?.Prefix ?? Filter?.And?.Prefix ?? "",
    days: String(Expiration?.Days ?? ""),
    date: Expiration?.Date?.slice(0, 10) ?? "",
    markers: Expiration?.ExpiredObjectDeleteMarker ? "on" : "",
    noncurrent: String(NoncurrentVersionExpiration?.NoncurrentDays ?? ""),
    keep: String(NoncurrentVersionExpiration?.NewerNoncurrentVersions ?? ""),
    uploads: String(AbortIncompleteMultipartUpload?.DaysAfterInitiation ?? ""),
  };
}

/**
 * @param {Rule} rule
 * @param {string} Prefix
 * @returns {Rule}
 */
function withPrefix(rule, Prefix) {
  if (rule.Prefix !== undefined) return { ...rule, Prefix };
  const { Tag, And, ...others } = rule.Filter ?? {};
  const conditions = { ...others, ...And, ...(Tag && { Tags: [Tag] }), Prefix };
  return { ...rule, Filter: Object.keys(conditions).length > 1 ? { And: conditions } : conditions };
}

/**
 * @param {Rule} stored
 * @param {Record<string, string>} fields
 */
function withFields(stored, fields) {
  /** @type {Record<string, string>} */
  const before = toFields(stored);
  const changed = (/** @type {string[]} */ ...names) => names.some((name) => (fields[name] ?? "") !== before[name]);
  const { prefix, days, date, markers, noncurrent, keep, uploads, enabled } = fields;
  const rule = { ...(changed("prefix") ? withPrefix(stored, prefix) : stored), Status: enabled ? "Enabled" : "Disabled" };
  if (changed("days", "date", "markers")) {
    const chosen = [days && { Days: Number(days) }, date && { Date: `${date}T00:00:00Z` }, markers && { ExpiredObjectDeleteMarker: true }].filter(Boolean);
    if (chosen.length > 1) throw new Error("Choose only one: delete objects after some days, delete them from a date, or remove expired delete markers.");
    rule.Expiration = days && stored.Expiration?.Days ? { ...stored.Expiration, Days: Number(days) } : chosen[0];
  }
  if (changed("noncurrent", "keep")) {
    if (keep && !noncurrent && (before.noncurrent || !before.keep)) throw new Error("Enter the days after which noncurrent versions are deleted, or clear the number to keep.");
    const optional = (/** @type {string} */ text) => (text ? Number(text) : undefined);
    rule.NoncurrentVersionExpiration = noncurrent || keep ? { NoncurrentDays: optional(noncurrent), NewerNoncurrentVersions: optional(keep) } : undefined;
  }
  if (changed("uploads")) rule.AbortIncompleteMultipartUpload = uploads ? { DaysAfterInitiation: Number(uploads) } : undefined;
  if (!rule.Expiration && !rule.DelMarkerExpiration && !rule.NoncurrentVersionExpiration && !rule.AbortIncompleteMultipartUpload) throw new Error("Enter a number of days for at least one action.");
  return rule;
}

/** @param {{ rule?: Rule, save: (rule: Rule) => Promise<void>, close: () => void }} props `save` closes the form once the rule is stored */
export function RuleForm({ rule, save, close }) {
  const stored = rule ?? { ID: `rule-${Date.now().toString(36)}`, Status: "Enabled", Filter: { Prefix: "" } };
  const values = toFields(stored);
  const otherFilters = visible(filters(withPrefix(stored, "")).join(" and "));
  const hint = otherFilters ? `The rule also requires ${otherFilters}. To change that, edit the JSON.` : "Leave blank to apply to the whole bucket.";
  const send = async (/** @type {Record<string, string>} */ fields) => save(withFields(stored, fields));
  const number = (/** @type {keyof typeof values} */ name, /** @type {string} */ label, unit = "days") =>
    html`<${Field} label=${label}><span class="unit"><input name=${name} defaultValue=${values[name]} type="number" min=${values[name] === "0" ? 0 : 1} inputmode="numeric" />${unit}</span><//>`;
  return html`<${Form} title=${rule ? "Edit lifecycle rule" : "Create lifecycle rule"} action=${rule ? "Save" : "Create"} close=${close} send=${send}>
    <${TextField} label="Prefix" name="prefix" value=${values.prefix} hint=${hint} placeholder="logs/" autofocus />
    ${number("days", "Delete objects after")}
    ${values.date && html`<${TextField} label="Delete objects starting on (UTC)" name="date" type="date" value=${values.date} />`}
    ${number("noncurrent", "Delete noncurrent versions after")} ${number("keep", "Always keep the newest", "noncurrent versions")}
    ${number("uploads", "Abort incomplete multipart uploads after")}
    <${Checkbox} label="Remove expired delete markers" name="markers" checked=${Boolean(values.markers)} />
    <${Checkbox} label="Enabled" name="enabled" checked=${stored.Status === "Enabled"} />
  <//>`;
}
