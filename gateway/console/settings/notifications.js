// The rules that send a bucket's events to webhooks and brokers.

import { html } from "../vendor/htm-preact.js";
import { CheckboxGroup, TextField } from "../lib/fields.js";
import { RemoteField } from "../lib/remotes.js";
import { RulesCard } from "./card.js";
import { listOf, stringFields, useConfiguration } from "./configuration.js";

/** @type {import("./configuration.js").Kind} */
const NOTIFICATION = {
  resource: "notification",
  root: "NotificationConfiguration",
  fields: {
    Rules: listOf("QueueConfiguration", {
      ...stringFields("Id", "Queue"),
      Events: listOf("Event"),
      Filter: { fields: { S3Key: { fields: { Rules: listOf("FilterRule", stringFields("Name", "Value")) } } } },
    }),
  },
};

/** @type {Record<string, string>} */
const EVENTS = {
  "s3:ObjectCreated:*": "Object created",
  "s3:ObjectRemoved:*": "Object deleted",
  "s3:LifecycleExpiration:*": "Object expired",
  "s3:ObjectTagging:*": "Tags changed",
};

/** NAME:TYPE in arn:minikv:sqs::NAME:TYPE, or only NAME for a webhook. @param {any} rule */
function targetOf({ Queue = "" }) {
  return Queue.replace(/:webhook$/, "").split(":").slice(4).join(":");
}

/**
 * @param {any} rule
 * @param {"prefix" | "suffix"} name
 */
function filterOf(rule, name) {
  return rule.Filter?.S3Key?.Rules?.find((/** @type {any} */ { Name }) => Name.toLowerCase() === name)?.Value;
}

/** @param {any} rule */
function describe(rule) {
  const events = rule.Events?.map((/** @type {string} */ event) => EVENTS[event] ?? event);
  return [["Target", targetOf(rule)], ["Event types", events?.join(", ")], ["Prefix", filterOf(rule, "prefix")], ["Suffix", filterOf(rule, "suffix")]];
}

/** @type {import("./card.js").ReadRule} */
function read(fields, all, stored) {
  if (!fields.target) throw new Error("Choose a target.");
  if (all("events").length === 0) throw new Error("Select at least one event type.");
  const Rules = ["prefix", "suffix"].filter((name) => fields[name]).map((Name) => ({ Name, Value: fields[Name] }));
  const Queue = fields.target === targetOf(stored) ? stored.Queue : `arn:minikv:sqs::${fields.target}${fields.target.includes(":") ? "" : ":webhook"}`;
  return { ...stored, Queue, Events: all("events"), Filter: Rules.length > 0 ? { S3Key: { Rules } } : undefined };
}

/** @param {import("./card.js").CardProps} props */
export function NotificationsCard({ bucket, may, session }) {
  const loaded = useConfiguration(bucket, NOTIFICATION);
  const save = (/** @type {object[]} */ Rules) => loaded.save({ Rules });
  const form = (/** @type {any} */ rule) =>
    html`<${RemoteField} kind="targets" label="Target" name="target" value=${targetOf(rule)} session=${session} />
      <${CheckboxGroup} label="Event types" name="events" options=${EVENTS} values=${rule.Events ?? ["s3:ObjectCreated:*"]} />
      <div class="columns">
        <${TextField} label="Prefix (optional)" name="prefix" value=${filterOf(rule, "prefix")} placeholder="images/" />
        <${TextField} label="Suffix (optional)" name="suffix" value=${filterOf(rule, "suffix")} placeholder=".jpg" />
      </div>`;
  return html`<${RulesCard}
    title="Event notifications"
    about="Send an event to a webhook or a broker when an object changes."
    rules=${loaded.data?.Rules}
    mayWrite=${may("PutBucketNotification")}
    ...${{ loaded, describe, form, read, save }}
  />`;
}
