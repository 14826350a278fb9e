// A bucket's snapshots and their schedule.
//
// Elsewhere: browsing and restoring one (`objects/rewind`).

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Confirm, Form } from "../lib/dialogs.js";
import { Optional, SelectField, TextField } from "../lib/fields.js";
import { counted, exactTime } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { filters, readRules, writeRules } from "../lib/lifecycle.js";
import { link } from "../lib/route.js";
import { readVersioning, setVersioning } from "../lib/s3.js";
import { readSnapshots } from "../lib/snapshots.js";
import { LoadStatus, tell, useLoad, useWork } from "../lib/ui.js";
import { Card, SettingCard } from "./card.js";

/** @typedef {import("../lib/dialogs.js").Submit} Submit */
/** @typedef {{ bucket: string, loaded: ReturnType<typeof useSnapshots>, mayWrite: boolean }} SnapshotProps */

/** @type {Record<string, string>} */
const INTERVALS = { "": "Never", "15m": "Every 15 minutes", "1h": "Every hour", "6h": "Every 6 hours", "1d": "Every day", "1w": "Every week" };

/** @param {string} bucket */
function useSnapshots(bucket) {
  return useLoad(() => readSnapshots(bucket), [bucket]);
}

/** @param {SnapshotProps} props */
function SnapshotList({ bucket, loaded, mayWrite }) {
  const [suggestedName, setSuggestedName] = useState("");
  const [toDelete, setToDelete] = useState("");
  const change = (/** @type {string} */ method, /** @type {string} */ name) => ask(method, path`/admin/v1/buckets/${bucket}/snapshots/${name}`).finally(loaded.reload);
  /** @type {Submit} */
  const create = async ({ name }) => {
    await change("PUT", name);
    setSuggestedName("");
    tell(`Created snapshot "${name}".`);
  };
  const snapshots = loaded.data?.snapshots.toReversed();
  const open = () => setSuggestedName(new Date().toISOString().replace(/\.\d+/, "").replaceAll(":", "-"));
  const action = mayWrite && html`<button class="button primary" onClick=${open}><${Icon} name="plus" />Create snapshot</button>`;
  return html`<${Card} title="Snapshots" about="A snapshot protects the bucket's current versions from deletion. Open one to browse or restore it. It is not a backup." action=${action}>
    <${LoadStatus} of=${loaded} />
    ${snapshots?.length === 0 && html`<p>No snapshots.</p>`}
    ${Boolean(snapshots?.length) &&
    html`<table class="list wrapping">
      <thead><tr><th>Name</th><th>Created</th><th class="wide">Type</th>${mayWrite && html`<td></td>`}</tr></thead>
      <tbody>
        ${snapshots?.map(
          ({ id, name, created, scheduled }) =>
            html`<tr key=${id}>
              <th scope="row"><a href=${link("buckets", `${bucket}/`, { show: "rewind", snapshot: name })}>${name}</a></th>
              <td>${exactTime(created)}</td>
              <td class="wide">${scheduled ? "Scheduled" : "Manual"}</td>
              ${mayWrite && html`<td class="number"><button class="quiet" aria-label=${`Delete ${name}`} onClick=${() => setToDelete(name)}><${Icon} name="trash" /></button></td>`}
            </tr>`,
        )}
      </tbody>
    </table>`}
    ${suggestedName &&
    html`<${Form} title="Create snapshot" action="Create" close=${() => setSuggestedName("")} send=${create}>
      <${TextField} label="Name" name="name" value=${suggestedName} hint="Letters, digits, dots, hyphens and underscores." required />
    <//>`}
    ${toDelete &&
    html`<${Confirm} title=${`Delete snapshot "${toDelete}"?`} action="Delete" close=${() => setToDelete("")} work=${() => change("DELETE", toDelete)}>
      <p>This cannot be undone. Users and lifecycle rules can then delete the versions that only this snapshot protects.</p>
    <//>`}
  <//>`;
}

/** @param {{ every?: string, keep?: number }} props */
function ScheduleFields({ every = "", keep = 48 }) {
  const [interval, choose] = useState(every);
  return html`<${SelectField} label="Frequency" name="every" options=${INTERVALS} value=${every} change=${choose} />
    <${Optional} shown=${interval !== ""}>
      <${TextField} label="Snapshots to keep" name="keep" type="number" min="1" value=${keep} hint="Older scheduled snapshots are deleted. Manual ones are kept." required />
    <//>`;
}

/** @param {SnapshotProps} props */
function Schedule({ bucket, loaded, mayWrite }) {
  const url = path`/admin/v1/buckets/${bucket}/snapshot-schedule`;
  const schedule = loaded.data?.schedule;
  /** @type {Submit} */
  const send = ({ every, keep }) => (every ? ask("PUT", url + path`?every=${every}&keep=${keep}`) : ask("DELETE", url)).then(loaded.reload);
  const items = schedule ? [["Frequency", INTERVALS[schedule.every] ?? `Every ${schedule.every}`], ["Keep", counted(schedule.keep, "snapshot")]] : [["Frequency", "Never"]];
  return html`<${SettingCard} title="Schedule" about="Take snapshots automatically." ...${{ loaded, items, mayWrite, send }}><${ScheduleFields} ...${schedule} /><//>`;
}

/** Offers a lifecycle rule for noncurrent versions, unless the whole bucket has one. @param {{ bucket: string }} props */
function Expiration({ bucket }) {
  const rules = useLoad(() => readRules(bucket), [bucket]);
  const [edits, setEdits] = useState(false);
  /** @type {Submit} */
  const send = async ({ days }) => {
    const rule = { Status: "Enabled", Filter: {}, NoncurrentVersionExpiration: { NoncurrentDays: Number(days) }, Expiration: { ExpiredObjectDeleteMarker: true } };
    await writeRules(bucket, [...(await readRules(bucket)), rule]);
    await rules.reload();
    setEdits(false);
  };
  const hasRule = rules.data?.some((rule) => rule.Status === "Enabled" && rule.NoncurrentVersionExpiration && filters(rule).length === 0);
  const action = hasRule === false && html`<button class="button" onClick=${() => setEdits(true)}>Add lifecycle rule</button>`;
  return html`<${Card} title="Other versions" about="Previous versions use space until a lifecycle rule deletes them, even if no snapshot contains them." action=${action}>
    <${LoadStatus} of=${rules} />
    ${hasRule && html`<p>A <a href=${link("buckets", `${bucket}/`, { show: "settings", tab: "lifecycle" })}>lifecycle rule</a> deletes them.</p>`}
    ${edits &&
    html`<${Form} title="Expire other versions" action="Apply to whole bucket" close=${() => setEdits(false)} send=${send}>
      <p>This permanently deletes previous versions that no snapshot contains, including existing ones. Current objects are kept.</p>
      <${TextField} label="Days after a version is replaced" name="days" type="number" min="1" value="7" required />
    <//>`}
  <//>`;
}

/** @param {import("./card.js").CardProps} props */
export function SnapshotCards({ bucket, may, session }) {
  const loaded = useSnapshots(bucket);
  const isVersioned = useLoad(async () => !may("GetBucketVersioning") || (await readVersioning(bucket)) === "Enabled", [bucket]);
  const [busy, run] = useWork();
  if (isVersioned.data === undefined) return html`<${LoadStatus} of=${isVersioned} />`;
  if (!isVersioned.data) {
    const enable = html`<button class="button primary" disabled=${busy} onClick=${() => run(() => setVersioning(bucket, true).then(isVersioned.reload))}>Enable versioning</button>`;
    return html`<${Card} title="Snapshots" about="Snapshots require versioning, which keeps the previous versions of overwritten and deleted objects." action=${may("PutBucketVersioning") && enable} />`;
  }
  const props = { bucket, loaded, mayWrite: may("PutBucketVersioning") && session.can.includes("minikv:ManagePolicies") };
  return html`<div class="columns">
      <${Schedule} ...${props} />
      ${may("GetLifecycleConfiguration") && may("PutLifecycleConfiguration") && html`<${Expiration} bucket=${bucket} />`}
    </div>
    <${SnapshotList} ...${props} />`;
}
