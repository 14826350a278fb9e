// A bucket's CORS rules.

import { html } from "../vendor/htm-preact.js";
import { CheckboxGroup, TextArea, TextField, plainOptions, splitLines } from "../lib/fields.js";
import { counted } from "../lib/format.js";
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

/** @param {any} rule */
function describe(rule) {
  return [
    ["Rule name", rule.ID],
    ["Allowed origins", rule.Origins?.join(", ")],
    ["Allowed methods", rule.Methods?.join(", ")],
    ["Allowed headers", rule.Headers?.join(", ")],
    ["Exposed headers", rule.Exposed?.join(", ")],
    ["Max age", rule.MaxAgeSeconds !== undefined && counted(rule.MaxAgeSeconds, "second")],
  ];
}

/** @param {any} rule */
function form(rule) {
  return html`<${TextArea} label="Allowed origins" name="origins" value=${rule.Origins?.join("\n")} placeholder="https://app.example.org" hint="One per line. * matches anything." required autofocus />
    <${CheckboxGroup} label="Allowed methods" name="methods" options=${plainOptions(["GET", "HEAD", "PUT", "POST", "DELETE"])} values=${rule.Methods ?? ["GET", "HEAD"]} />
    <div class="columns">
      <${TextArea} label="Allowed headers" name="headers" value=${rule.Headers?.join("\n")} hint="Request headers, one per line." />
      <${TextArea} label="Exposed headers" name="exposed" value=${rule.Exposed?.join("\n")} hint="Response headers that scripts can read, such as ETag." />
      <${TextField} label="Max age in seconds (optional)" name="age" type="number" min="0" value=${rule.MaxAgeSeconds} />
      <${TextField} label="Rule name (optional)" name="rule" value=${rule.ID} />
    </div>`;
}

/** @type {import("./card.js").ReadRule} */
function read({ rule, origins, headers, exposed, age }, all) {
  const Methods = all("methods");
  if (Methods.length === 0) throw new Error("Select at least one method.");
  return { ID: rule || undefined, Origins: splitLines(origins), Methods, Headers: splitLines(headers), Exposed: splitLines(exposed), MaxAgeSeconds: age ? Number(age) : undefined };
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
