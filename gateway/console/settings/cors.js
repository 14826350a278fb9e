// A bucket's CORS rules.

import { html } from "../vendor/htm-preact.js";
import { CheckboxGroup, TextArea, TextField, plainOptions } from "../lib/fields.js";
import { counted, visible } from "../lib/format.js";
import { Warning } from "../lib/ui.js";
import { RulesCard } from "./card.js";
import { listOf, useConfiguration } from "./configuration.js";

/** @type {import("./configuration.js").Kind} */
const CORS_RULES = {
  resource: "cors",
  root: "CORSConfiguration",
  fields: {
    Rules: listOf("CORSRule", {
      ID: "string",
      Origins: listOf("AllowedOrigin"),
      Methods: listOf("AllowedMethod"),
      Headers: listOf("AllowedHeader"),
      Exposed: listOf("ExposeHeader"),
      MaxAgeSeconds: "integer",
    }),
  },
};

/** Origins and header names contain neither commas nor spaces. @param {string} text */
function splitEntries(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** An origin as browsers send it, or `undefined` if the entry is not one. It may have a wildcard. @param {string} entry */
function toOrigin(entry) {
  const text = entry.toLowerCase().replace(/\/+\*?$/, (end, at) => (entry[at - 1] === ":" ? end : ""));
  const hasWildcard = text.includes("*");
  if (text === "null") return text;
  if (!/^([a-z*][a-z\d+.-]*\*?:\/\/|(?=[a-z]*\*))[^\s,/?#@]+$/.test(text)) return undefined;
  if (hasWildcard || !/^https?:/.test(text)) return text.replace(/^(https:.*):443$|^(http:.*):80$/, "$1$2");
  return URL.parse(text)?.origin;
}

/** @param {any} rule */
function describe({ Origins = [], Headers = [], ...rule }) {
  const useless = [...Origins.filter((/** @type {string} */ origin) => toOrigin(origin) !== origin), ...Headers.filter((/** @type {string} */ name) => /[\s,]/.test(name))];
  return [
    ["Rule name", rule.ID],
    ["Allowed origins", Origins.join(", ")],
    ["Allowed methods", rule.Methods?.join(", ")],
    ["Allowed headers", Headers.join(", ")],
    ["Exposed headers", rule.Exposed?.join(", ")],
    ["Max age", rule.MaxAgeSeconds !== undefined && counted(rule.MaxAgeSeconds, "second")],
    ["Warning", useless.length > 0 && html`<${Warning}>No browser sends “${visible(useless[0])}”. Edit and save the rule to correct it.<//>`],
  ];
}

/** @param {any} rule */
function form(rule) {
  return html`<${TextArea} label="Allowed origins" name="origins" value=${rule.Origins?.join("\n")} placeholder="https://app.example.org" hint="One per line, or separated by commas. * matches anything." required autofocus />
    <${CheckboxGroup} label="Allowed methods" name="methods" options=${plainOptions(["GET", "HEAD", "PUT", "POST", "DELETE"])} values=${rule.Methods ?? ["GET", "HEAD"]} />
    <div class="columns">
      <${TextArea} label="Allowed headers" name="headers" value=${rule.Headers?.join("\n")} hint="Request headers, such as Content-Type." />
      <${TextArea} label="Exposed headers" name="exposed" value=${rule.Exposed?.join("\n")} hint="Response headers that scripts can read, such as ETag." />
      <${TextField} label="Max age in seconds (optional)" name="age" type="number" min="0" value=${rule.MaxAgeSeconds} />
      <${TextField} label="Rule name (optional)" name="rule" value=${rule.ID} />
    </div>`;
}

/** @type {import("./card.js").ReadRule} */
function read({ rule, origins, headers, exposed, age }, all) {
  const Methods = all("methods");
  if (Methods.length === 0) throw new Error("Select at least one method.");
  const invalid = splitEntries(origins).find((entry) => !toOrigin(entry));
  if (invalid) throw new Error(`"${invalid}" is not an origin. Enter a scheme and a host without a path, such as https://app.example.org.`);
  return { ID: rule || undefined, Origins: splitEntries(origins).map(toOrigin), Methods, Headers: splitEntries(headers), Exposed: splitEntries(exposed), MaxAgeSeconds: age ? Number(age) : undefined };
}

/** @param {import("./card.js").CardProps} props */
export function CorsCard({ bucket, may }) {
  const loaded = useConfiguration(bucket, CORS_RULES);
  const save = (/** @type {object[]} */ Rules) => loaded.save(Rules.length > 0 ? { Rules } : null);
  return html`<${RulesCard}
    title="Cross-origin resource sharing (CORS)"
    about="Let web applications on other domains send requests to this bucket. The console needs no rule."
    rules=${loaded.data?.Rules}
    mayWrite=${may("PutBucketCORS")}
    ...${{ loaded, describe, form, read, save }}
  />`;
}
