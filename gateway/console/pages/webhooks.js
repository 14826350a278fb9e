// Notification targets (webhooks and brokers) and their delivery status. The server describes the options of each type.

import { html, useState } from "../vendor/htm-preact.js";
import { ask } from "../lib/api.js";
import { Checkbox, Optional, SelectField, TextArea, TextField, plainOptions } from "../lib/fields.js";
import { counted, elapsed, exactTime, number } from "../lib/format.js";
import { RemotesPage } from "../lib/remotes.js";
import { LoadStatus, Tag, useLoad } from "../lib/ui.js";

/** @typedef {{ name: string, label: string, required: boolean, secret: boolean, multiline: boolean, tls: boolean, choices: string[] }} Option */
/** @typedef {{ name: string, label: string, scheme: string, tls_scheme: string, options: Option[] }} TargetType */

/**
 * @param {TargetType[]} types
 * @param {string} name the name of a type, or an ARN
 */
function typeOf(types, name) {
  return types.find((type) => type.name === name.split(":").pop()) ?? types[0];
}

/** @param {{ option: Option, target: any }} props */
function OptionField({ option: { name, label, required, secret, multiline, choices }, target }) {
  const value = target?.options[name] ?? choices[0];
  if (choices.includes("true")) return html`<div class="field"><${Checkbox} name=${name} label=${label} checked=${value === "true"} /></div>`;
  if (choices.length > 0) return html`<${SelectField} name=${name} label=${label} options=${plainOptions(choices)} value=${value} />`;
  const isStored = target?.secrets.includes(name);
  const hint = isStored && "The stored value cannot be read. Enter it again.";
  const masked = secret && !multiline ? { type: "password", autocomplete: "new-password" } : {};
  return html`<${multiline ? TextArea : TextField} label=${required ? label : `${label} (optional)`} ...${{ name, value, required, hint, ...masked }} />
    ${isStored && html`<div class="field"><${Checkbox} name=${`remove-${name}`} label=${`Remove the stored ${name}`} /></div>`}`;
}

/** @param {{ types: TargetType[], target: any }} props */
function TargetForm({ types, target }) {
  const [type, setType] = useState(typeOf(types, target?.arn ?? "webhook"));
  const [url, setUrl] = useState(target?.url ?? "");
  const labels = Object.fromEntries(types.map(({ name, label }) => [name, label]));
  const fields = (/** @type {boolean} */ tls) =>
    type.options.filter((option) => option.tls === tls).map((option) => html`<${OptionField} key=${type.name + option.name} option=${option} target=${target} />`);
  return html`${!target && html`<${SelectField} label="Type" name="type" options=${labels} change=${(/** @type {string} */ name) => setType(typeOf(types, name))} />`}
    <${TextField} label="URL" name="url" value=${target?.url} placeholder=${`${type.scheme}://host:port`} hint=${`For TLS, use ${type.tls_scheme}://.`} onInput=${(/** @type {any} */ event) => setUrl(event.target.value)} required />
    ${fields(false)}
    <${Optional} shown=${url.trim().toLowerCase().startsWith(`${type.tls_scheme}://`)}>${fields(true)}<//>`;
}

/**
 * @param {TargetType} type
 * @param {Record<string, string>} fields
 * @param {any} target
 */
function readTarget(type, fields, target) {
  const url = fields.url.trim();
  if (![type.scheme, type.tls_scheme].includes(url.toLowerCase().split("://")[0])) throw new Error(`The URL must start with ${type.scheme}:// or ${type.tls_scheme}://.`);
  for (const name of target?.secrets ?? []) {
    if (fields[name] === "" && !fields[`remove-${name}`]) throw new Error(`Enter the ${name} again, or select "Remove the stored ${name}".`);
  }
  const values = type.options.map(({ name, choices }) => [name, choices.includes("true") ? String(name in fields) : fields[name]]);
  return { url, options: Object.fromEntries(values) };
}

/**
 * @param {TargetType} type
 * @param {any} target
 */
function describe(type, target) {
  const { options, secrets, rules, blocked_rules: blocked, waiting_since: since, error, gaps, last_gap: lastGap, dropped } = target;
  return [
    ["Status", html`<${Tag} text=${error ? "Failing" : since ? "Delivering" : "No pending events"} kind=${error ? "bad" : ""} />`],
    ["Lag", since && elapsed(since)],
    ["Error", error],
    ["Lost events", lastGap && `${counted(gaps, "time")}, most recently on ${exactTime(lastGap)}`],
    ["Dropped as too large", dropped && `${counted(dropped.count, "event")}, most recently for ${dropped.last_key} on ${exactTime(dropped.last_time)}`],
    ["Type", type.label],
    ["URL", target.url],
    ["ARN", target.arn],
    ...type.options.map(({ name, label, multiline }) => [label, secrets.includes(name) || (multiline && options[name]) ? "Set" : options[name]]),
    ["Defined by", target.from_environment ? "MINIO_NOTIFY_* variables. If you edit the target, they no longer apply." : undefined],
    ["Bucket rules", `${number(rules)}${blocked > 0 ? ` (${number(blocked)} blocked by the tenant restriction)` : ""}`],
    ["Selected, but never sent", target.unsent_events.join(", ") || undefined],
  ];
}

export function Page() {
  const loaded = useLoad(() => ask("GET", "/admin/v1/targets"), []);
  if (!loaded.data) return html`<${LoadStatus} of=${loaded} />`;
  const { types } = loaded.data;
  /** @type {import("../lib/remotes.js").RemoteType} */
  const targets = {
    kind: "targets",
    title: "Event targets",
    about: "The webhooks and brokers that buckets can send event notifications to.",
    icon: "bell",
    tested: "accepted the test event",
    describe: (target) => describe(typeOf(types, target.arn), target),
    form: (target) => html`<${TargetForm} types=${types} target=${target} />`,
    fullName: ({ name, type }) => name.trim().replace(new RegExp(`(:${type})?$`), type === "webhook" ? "" : `:${type}`),
    read: (fields, target) => readTarget(typeOf(types, target?.arn ?? fields.type), fields, target),
  };
  return html`<${RemotesPage} type=${targets} />`;
}
