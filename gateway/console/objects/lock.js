// The retention and legal hold of one object version.

import { html, useState } from "../vendor/htm-preact.js";
import { Form } from "../lib/dialogs.js";
import { Checkbox, Optional, SelectField, TextField } from "../lib/fields.js";
import { exactTime, localInputTime } from "../lib/format.js";
import { checksum, isConfigured, readHead, s3, versionQuery } from "../lib/s3.js";
import { Failure, Properties, Switch, Warning, useLoad, useWork } from "../lib/ui.js";
import { readConfiguration } from "../settings/configuration.js";
import { ComplianceWarning, OBJECT_LOCK, RETENTION_MODES } from "../settings/object-lock.js";

/** @typedef {{ bucket: string, name: string, head: Record<string, string>, can: string[], changed: () => Promise<void> }} Props */

/** Expired retention counts as none. @param {Record<string, string>} head */
export function lockState(head) {
  const until = head["x-amz-object-lock-retain-until-date"];
  const isRetained = Date.parse(until) > Date.now();
  return { mode: isRetained ? head["x-amz-object-lock-mode"] : "", until: isRetained ? until : "", isHeld: head["x-amz-object-lock-legal-hold"] === "ON" };
}

/**
 * Says that Object Lock protects what is about to be deleted, or that it may. The children say what follows from that.
 *
 * @param {{ bucket: string, items: import("./selection.js").Item[], version?: string, children: string }} props
 */
export function LockWarning({ bucket, items, version, children }) {
  const { data } = useLoad(async () => {
    if (items.length > 1 || items[0].folder) return (await isConfigured(bucket, "object-lock", "ObjectLockEnabled")) && "This bucket has Object Lock, so some objects may be locked.";
    const { until, isHeld } = lockState(await readHead(bucket, items[0].key, version));
    const locks = [isHeld && "a legal hold", until && `retention until ${exactTime(until)}`].filter(Boolean);
    return locks.length > 0 && `This object is locked by ${locks.join(" and ")}.`;
  }, []);
  return html`<${Warning}>${data && `${data} ${children}`}<//>`;
}

/**
 * Changes the version that is on screen, even if the object has been overwritten since.
 *
 * @param {Props} props
 * @param {"retention" | "legal-hold"} resource
 * @param {string} body
 * @param {Record<string, string>} [headers]
 */
async function write({ bucket, name, head, changed }, resource, body, headers) {
  const query = { [resource]: "", ...versionQuery(head["x-amz-version-id"]) };
  await s3({ method: "PUT", bucket, key: name, query, body, headers: { ...headers, ...(await checksum(body)) } });
  await changed();
}

/** @param {Props & { close: () => void }} props */
function RetentionForm({ close, ...props }) {
  const stored = lockState(props.head);
  const [mode, setMode] = useState(stored.mode);
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = async ({ until, bypass }) => {
    // The input has no milliseconds, so sending its unchanged value would shorten the retention.
    const isUnchanged = localInputTime(until) === localInputTime(stored.until);
    const retention = mode && `<Mode>${mode}</Mode><RetainUntilDate>${new Date(isUnchanged ? stored.until : until).toISOString()}</RetainUntilDate>`;
    await write(props, "retention", `<Retention>${retention}</Retention>`, bypass ? { "x-amz-bypass-governance-retention": "true" } : {});
    close();
  };
  const modes = stored.mode === "COMPLIANCE" ? { COMPLIANCE: RETENTION_MODES.COMPLIANCE } : RETENTION_MODES;
  return html`<${Form} title="Edit retention" action="Save" close=${close} send=${send}>
    <${SelectField} label="Retention mode" name="mode" options=${modes} value=${stored.mode} change=${setMode} />
    <${Optional} shown=${mode !== ""}><${TextField} label="Retain until" name="until" type="datetime-local" step="1" value=${localInputTime(stored.until)} required /><//>
    <${ComplianceWarning} mode=${mode} />
    <${Optional} shown=${stored.mode === "GOVERNANCE" && props.can.includes("s3:BypassGovernanceRetention")}>
      <${Checkbox} name="bypass" label="Bypass governance retention" hint="Required to shorten or remove the retention, or to change its mode." />
    <//>
  <//>`;
}

/** @param {Props} props */
export function ObjectLock(props) {
  const { bucket, head, can } = props;
  const [mayRetain, mayHold, mayCheck] = ["PutObjectRetention", "PutObjectLegalHold", "GetBucketObjectLockConfiguration"].map((action) => can.includes(`s3:${action}`));
  const isVersioned = "x-amz-version-id" in head;
  const isEnabled = async () => isVersioned && (mayCheck ? (await readConfiguration(bucket, OBJECT_LOCK)) !== null : mayRetain || mayHold);
  const { data, error, reload } = useLoad(isEnabled, [bucket, mayCheck, mayRetain, mayHold]);
  const [edits, setEdits] = useState(false);
  const [busy, run] = useWork();
  const { mode, until, isHeld } = lockState(head);
  const hold = (/** @type {boolean} */ on) => run(() => write(props, "legal-hold", `<LegalHold><Status>${on ? "ON" : "OFF"}</Status></LegalHold>`));
  if (error) return html`<${Failure} error=${error} retry=${reload} />`;
  if (!data && !mode && !isHeld) return null;
  return html`<section>
    <header><h3>Object Lock</h3>${mayRetain && html`<button class="plain" onClick=${() => setEdits(true)}>Edit retention</button>`}</header>
    <${Properties} items=${[["Retention", RETENTION_MODES[mode]], ["Retain until", until && exactTime(until)]]} />
    <${Switch} on=${isHeld} label="Legal hold" disabled=${busy || !mayHold} change=${hold} />
    ${edits && html`<${RetentionForm} ...${props} close=${() => setEdits(false)} />`}
  </section>`;
}
