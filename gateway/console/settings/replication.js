// A bucket's replication rules.
//
// Elsewhere: the backlog and lag (`lib/replication-status`).

import { html } from "../vendor/htm-preact.js";
import { Checkbox, PairsField, TextField, readPairs } from "../lib/fields.js";
import { withoutTenant } from "../lib/format.js";
import { RemoteField } from "../lib/remotes.js";
import { ReplicationStatus } from "../lib/replication-status.js";
import { RulesCard } from "./card.js";
import { listOf, stringFields, useConfiguration } from "./configuration.js";

const STATUS = { fields: stringFields("Status") };
const CONDITIONS = { ...stringFields("Prefix"), Tags: listOf("Tag", stringFields("Key", "Value")) };

/** @type {import("./configuration.js").Kind} */
const REPLICATION = {
  resource: "replication",
  root: "ReplicationConfiguration",
  fields: {
    Role: "string",
    Rules: listOf("Rule", {
      ID: "string",
      Priority: "integer",
      Status: "string",
      Filter: { fields: { ...CONDITIONS, And: { fields: CONDITIONS } } },
      ExistingObjectReplication: STATUS,
      Destination: { fields: stringFields("Bucket", "StorageClass") },
      DeleteMarkerReplication: STATUS,
      DeleteReplication: STATUS,
    }),
  },
};

/** A rule's values as the form shows them. @param {any} rule */
function flatten(rule) {
  // Either arn:minikv:replication::SITE:BUCKET or arn:aws:s3:::SITE/BUCKET.
  const [site, destination] = rule.Destination?.Bucket.split(/[:/]/).slice(-2) ?? [];
  const { Prefix: prefix, Tags: tags = [] } = rule.Filter?.And ?? rule.Filter ?? {};
  // A new rule has the defaults of `minikv replication add`.
  const [existing, markers] = [rule.ExistingObjectReplication, rule.DeleteMarkerReplication].map((part) => !rule.Destination || part?.Status === "Enabled");
  return { site, destination, prefix, tags, existing, markers, deletes: rule.DeleteReplication?.Status === "Enabled" };
}

/** @param {any} rule */
function describe(rule) {
  const { site, destination, prefix, tags, existing, markers, deletes } = flatten(rule);
  const filters = [prefix && `Prefix ${prefix}`, ...tags.map((/** @type {any} */ { Key, Value }) => `Tag ${Key}=${Value}`)];
  return [
    ["Rule name", rule.ID],
    ["Status", `${rule.Status}, priority ${rule.Priority}`],
    ["Destination", `${site}/${destination}`],
    ["Storage class", rule.Destination.StorageClass],
    ["Scope", filters.filter(Boolean).join(", ") || "Whole bucket"],
    ["Replicates", ["New versions", existing && "existing objects", markers && "delete markers", deletes && "permanent deletions"].filter(Boolean).join(", ")],
  ];
}

/** @type {import("./card.js").ReadRule} */
function read(fields, all, stored) {
  if (!fields.site) throw new Error("Choose a site.");
  const status = (/** @type {string} */ name) => ({ Status: fields[name] ? "Enabled" : "Disabled" });
  const conditions = { Prefix: fields.prefix || undefined, Tags: readPairs(all) };
  const { site, destination } = flatten(stored);
  const isSame = site === fields.site && destination === fields.destination;
  return {
    ID: fields.rule || undefined,
    Priority: Number(fields.priority),
    ...status("enabled"),
    Filter: conditions.Tags.length + (fields.prefix ? 1 : 0) > 1 ? { And: conditions } : conditions,
    ExistingObjectReplication: status("existing"),
    Destination: { Bucket: isSame ? stored.Destination.Bucket : `arn:minikv:replication::${fields.site}:${fields.destination}`, StorageClass: fields.storage || undefined },
    DeleteMarkerReplication: status("markers"),
    DeleteReplication: fields.deletes ? status("deletes") : undefined,
  };
}

/** @param {import("./card.js").CardProps} props */
export function ReplicationCard({ bucket, may, session }) {
  const loaded = useConfiguration(bucket, REPLICATION);
  /** @type {{ Priority: number }[]} */
  const rules = loaded.data?.Rules ?? [];
  const save = (/** @type {object[]} */ Rules) => loaded.save(Rules.length > 0 ? { Role: "", ...loaded.data, Rules } : null);
  const form = (/** @type {any} */ rule) => {
    const { site, destination = withoutTenant(bucket), prefix, tags, existing, markers, deletes } = flatten(rule);
    const priority = rule.Priority ?? Math.max(0, ...rules.map(({ Priority }) => Priority)) + 1;
    return html`<div class="columns">
        <${RemoteField} kind="sites" label="Site" name="site" value=${site} session=${session} />
        <${TextField} label="Destination bucket" name="destination" value=${destination} required />
        <${TextField} label="Rule name (optional)" name="rule" value=${rule.ID} />
        <${TextField} label="Priority" name="priority" type="number" min="0" value=${priority} required />
        <${TextField} label="Prefix (optional)" name="prefix" value=${prefix} />
        <${TextField} label="Storage class (optional)" name="storage" value=${rule.Destination?.StorageClass} />
      </div>
      <${PairsField} label="Only objects with these tags" add="Add tag" pairs=${tags} />
      <${Checkbox} label="Replicate existing objects" name="existing" checked=${existing} />
      <${Checkbox} label="Replicate delete markers" name="markers" hint="Not possible with a tag filter." checked=${markers} />
      <${Checkbox} label="Replicate permanent deletions" name="deletes" hint="Removing a version here also removes it at the site." checked=${deletes} />
      <${Checkbox} label="Enable this rule" name="enabled" checked=${rule.Status !== "Disabled"} />`;
  };
  return html`<${RulesCard}
      title="Replication rules"
      about=${`Copy objects to a bucket on another site. Both buckets need versioning.${session.root ? "" : " Only root can see the replication lag."}`}
      mayWrite=${may("PutReplicationConfiguration")}
      ...${{ loaded, rules, describe, form, read, save }}
    />
    ${session.root && rules.length > 0 && html`<${ReplicationStatus} bucket=${bucket.replace(":", "/")} />`}`;
}
