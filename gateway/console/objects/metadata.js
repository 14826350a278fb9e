// An object's metadata. S3 cannot change metadata, so saving copies the object onto itself.

import { html, useState } from "../vendor/htm-preact.js";
import { Form } from "../lib/dialogs.js";
import { PairsField, TextField, readPairs } from "../lib/fields.js";
import { readHead } from "../lib/s3.js";
import { Properties, tell } from "../lib/ui.js";
import { COPY_LIMIT, SYSTEM_HEADERS, USER_PREFIX, copyObject, isMetadata, isPreconditionFailure, pickHeaders } from "./copy.js";
import { decodeMetadata, encodeMetadata, headerToText, textToHeader } from "./encoding.js";
import { lockState } from "./lock.js";

/** @typedef {{ bucket: string, name: string, head: Record<string, string>, changed: () => void }} Props */

const TTL = "x-minikv-ttl-ms";
const CHANGED = "The object has changed since you opened it. Open it again to edit its metadata.";

/** @param {Record<string, string>} head */
function userMetadata(head) {
  const headers = Object.entries(head).filter(([name]) => name.startsWith(USER_PREFIX));
  return headers.map(([name, value]) => ({ Key: name.slice(USER_PREFIX.length), Value: decodeMetadata(value) }));
}

/** The headers that give the new version the protection of the old one. @param {Record<string, string>} head */
function lockHeaders(head) {
  const { until, isHeld } = lockState(head);
  const names = [...(until ? ["mode", "retain-until-date"] : []), ...(isHeld ? ["legal-hold"] : [])];
  return Object.fromEntries(names.map((name) => [`x-amz-object-lock-${name}`, head[`x-amz-object-lock-${name}`]]));
}

/** @param {Props & { close: () => void }} props */
function Editor({ bucket, name, head, changed, close }) {
  const stored = (/** @type {string} */ header) => head[header.toLowerCase()] ?? "";
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = async (fields, all) => {
    // A change of metadata, encryption or locks can leave the ETag unchanged.
    const current = await readHead(bucket, name);
    const [shown, found] = [head, current].map((one) => JSON.stringify([one.etag, pickHeaders(one, isMetadata)]));
    if (shown !== found) throw new Error(CHANGED);
    /** @type {Record<string, string>} */
    const headers = { "x-amz-metadata-directive": "REPLACE", "if-match": head.etag, ...lockHeaders(current) };
    for (const header of SYSTEM_HEADERS.filter((one) => fields[one])) {
      headers[header.toLowerCase()] = fields[header] === headerToText(stored(header)) ? stored(header) : textToHeader(fields[header]);
    }
    for (const { Key, Value } of readPairs(all)) {
      const header = USER_PREFIX + Key.toLowerCase();
      if (!/^[\w!#$%&'*+.^`|~-]+$/.test(Key)) throw new Error(`"${Key}" is not a valid metadata key. Use letters, digits and hyphens.`);
      if (header in headers) throw new Error(`The key "${Key}" appears twice.`);
      headers[header] = encodeMetadata(Value);
    }
    const ttl = current[TTL];
    if (ttl && Number(current["content-length"]) > COPY_LIMIT) throw new Error("An object over 5 GiB would lose its TTL. Remove the TTL to edit the metadata.");
    const query = ttl ? { [TTL]: String(Math.max(1, Number(ttl))) } : undefined;
    await copyObject({ bucket, key: name }, current, { bucket, key: name, query }, headers).catch((error) => {
      throw isPreconditionFailure(error) ? new Error(CHANGED) : error;
    });
    tell("Saved the metadata.");
    close();
    changed();
  };
  return html`<${Form} title="Edit metadata" action="Save" wide close=${close} send=${send}>
    <div class="columns">${SYSTEM_HEADERS.map((header, at) => html`<${TextField} key=${header} label=${header} name=${header} value=${headerToText(stored(header))} autofocus=${at === 0} />`)}</div>
    <${PairsField} label="User-defined metadata" add="Add metadata" pairs=${userMetadata(head)} />
    <p class="soft">Saving replaces the object with a copy that has a new modification time and revision. It keeps the remaining TTL, but not an object ACL.</p>
  <//>`;
}

/** @param {Props & { mayWrite: boolean }} props */
export function Metadata({ mayWrite, ...props }) {
  const [edits, setEdits] = useState(false);
  const system = SYSTEM_HEADERS.map((header) => [header, headerToText(props.head[header.toLowerCase()] ?? "")]);
  return html`<section>
    <header><h3>Metadata</h3>${mayWrite && html`<button class="plain" aria-label="Edit metadata" onClick=${() => setEdits(true)}>Edit</button>`}</header>
    <${Properties} items=${[...system, ...userMetadata(props.head).map(({ Key, Value }) => [Key, Value || "(empty)"])]} />
    ${edits && html`<${Editor} ...${props} close=${() => setEdits(false)} />`}
  </section>`;
}
