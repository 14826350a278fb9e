// A bucket's default encryption.

import { html, useState } from "../vendor/htm-preact.js";
import { Checkbox, Optional, SelectField, TextField } from "../lib/fields.js";
import { SettingCard } from "./card.js";
import { stringFields, useConfiguration } from "./configuration.js";

/** @type {import("./configuration.js").Kind} */
const ENCRYPTION = {
  resource: "encryption",
  root: "ServerSideEncryptionConfiguration",
  fields: {
    Rule: {
      fields: {
        ApplyServerSideEncryptionByDefault: { fields: stringFields("SSEAlgorithm", "KMSMasterKeyID") },
        BucketKeyEnabled: "boolean",
        BlockedEncryptionTypes: { fields: stringFields("EncryptionType") },
      },
    },
  },
};

/** @type {Record<string, string>} */
const TYPES = { "": "Disabled", AES256: "SSE-S3 (server's key)", "aws:kms": "SSE-KMS (named key)" };

/** @param {{ type: string, keyName?: string, blocks: boolean }} props */
function Fields({ type, keyName, blocks }) {
  const [chosen, setChosen] = useState(type);
  return html`<${SelectField} label="Encryption type" name="type" options=${TYPES} value=${type} change=${setChosen} hint="Back up the server's key ring. Encrypted objects cannot be read without it." />
    <${Optional} shown=${chosen === "aws:kms"}><${TextField} label="Key name" name="key" value=${keyName} hint="Leave blank for the default key." /><//>
    <${Checkbox} label="Block uploads with customer-provided keys (SSE-C)" name="block" checked=${blocks} />`;
}

/** @param {import("./card.js").CardProps} props */
export function EncryptionCard({ bucket, may }) {
  const loaded = useConfiguration(bucket, ENCRYPTION);
  const rule = loaded.data?.Rule;
  const { SSEAlgorithm: type = "", KMSMasterKeyID: keyName } = rule?.ApplyServerSideEncryptionByDefault ?? {};
  const blocks = rule?.BlockedEncryptionTypes?.EncryptionType === "SSE-C";
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = ({ type, key, block }) => {
    const Rule = {
      ...(type && { ApplyServerSideEncryptionByDefault: { SSEAlgorithm: type, KMSMasterKeyID: key || undefined }, BucketKeyEnabled: rule?.BucketKeyEnabled }),
      ...(block && { BlockedEncryptionTypes: { EncryptionType: "SSE-C" } }),
    };
    return loaded.save(type || block ? { Rule } : null);
  };
  const items = [["Encryption type", TYPES[type] ?? type], ["Key name", keyName], ["SSE-C uploads", blocks && "Blocked"]];
  return html`<${SettingCard} title="Default encryption" about="Encrypt new objects. Existing objects are not changed." mayWrite=${may("PutEncryptionConfiguration")} ...${{ loaded, items, send }}>
    <${Fields} type=${type} keyName=${keyName} blocks=${blocks} />
  <//>`;
}
