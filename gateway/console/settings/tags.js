// A bucket's tags.

import { html } from "../vendor/htm-preact.js";
import { PairsField, readPairs } from "../lib/fields.js";
import { SettingCard } from "./card.js";
import { listOf, stringFields, useConfiguration } from "./configuration.js";

/** @type {import("./configuration.js").Kind} */
const TAGGING = { resource: "tagging", root: "Tagging", fields: { TagSet: { fields: { Tags: listOf("Tag", stringFields("Key", "Value")) } } } };

/** @param {import("./card.js").CardProps} props */
export function TagsCard({ bucket, may }) {
  const loaded = useConfiguration(bucket, TAGGING);
  /** @type {{ Key: string, Value: string }[]} */
  const tags = loaded.data?.TagSet?.Tags ?? [];
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = (_, all) => {
    const pairs = readPairs(all);
    return loaded.save(pairs.length > 0 ? { TagSet: { Tags: pairs } } : null);
  };
  const items = tags.length > 0 ? tags.map(({ Key, Value }) => [Key, Value || "(empty)"]) : [["Tags", "None"]];
  return html`<${SettingCard} title="Tags" about="Label the bucket, for example with its team or project." mayWrite=${may("PutBucketTagging")} ...${{ loaded, items, send }}>
    <${PairsField} label="Up to 50 tags" add="Add tag" pairs=${tags} />
  <//>`;
}
