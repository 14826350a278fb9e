// The audit trail: a live view, a search and its export.

import { html, useCallback, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { exportRecords, newestRecords, recordAction, recordResource, recordUser } from "../lib/audit-records.js";
import { Form } from "../lib/dialogs.js";
import { SelectField, TextField } from "../lib/fields.js";
import { counted, exactTime, localInputTime, visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { go, link } from "../lib/route.js";
import { Empty, Head, LoadStatus, Tag, tell, tellError, useLoad, useRepeat, useUnmountSignal } from "../lib/ui.js";

/** How many records are shown at first, and after each "Show more". */
const LIMITS = [200, 1000, 5000];
/** How far the browser's clock may be ahead of the server's. */
const MAX_SKEW_MS = 900_000;
const FILTERS = ["user", "bucket", "key", "affected", "action", "since", "until", "outcome", "request"];

/** Drops what an edited or shared address may have besides valid filters. @param {Record<string, string>} query */
function filtersOf(query) {
  return Object.fromEntries(Object.entries(query).filter(([name, value]) => FILTERS.includes(name) && (["since", "until"].includes(name) ? /^\d{1,15}$/.test(value) : value)));
}

/** @param {any} record */
function id(record) {
  return `${record.eventTime} ${record.requestID ?? ""} ${record.eventName} ${recordResource(record)}`;
}

/** @param {{ record: any }} props */
function Line({ record }) {
  const [isOpen, setOpen] = useState(false);
  return html`<tr class=${record.errorCode ? "bad" : ""}>
      <td class="soft" title=${record.eventTime}>${exactTime(record.eventTime)}</td>
      <th scope="row">${visible(recordUser(record))}</th>
      <td><button class="plain" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>${visible(recordAction(record))}</button> ${record.errorCode && html`<${Tag} text=${record.errorCode} kind="bad" />`}</td>
      <td>${visible(recordResource(record))}</td>
    </tr>
    ${isOpen && html`<tr class="whole"><td colspan="4"><pre tabindex="0">${JSON.stringify(record, null, 2).split("\n").map(visible).join("\n")}</pre></td></tr>`}`;
}

/** `since` and `until` are in milliseconds since 1970. @param {{ query: Record<string, string> }} props */
function Filters({ query }) {
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  useLayoutEffect(() => form.current?.reset(), [JSON.stringify(query)]);
  const submit = (/** @type {any} */ event) => {
    event.preventDefault();
    const fields = Object.fromEntries([...new FormData(event.target)].map(([name, value]) => [name, String(value).trim()]));
    // The table shows "user=alice".
    fields.affected = fields.affected.replace(/^[a-z]+=/, "");
    // The range includes the whole of its last minute.
    const [since, until] = [Date.parse(fields.since), Date.parse(fields.until) + 59_999];
    if (since > until) tellError("The start of the date range is after its end.");
    else go(link("audit", "", { ...fields, since: fields.since && String(Math.max(0, since)), until: fields.until && String(Math.max(0, until)) }));
  };
  const text = (/** @type {string} */ name, /** @type {string} */ label, placeholder = "") => html`<${TextField} name=${name} label=${label} value=${query[name]} placeholder=${placeholder} />`;
  const date = (/** @type {string} */ name, /** @type {string} */ label) => html`<${TextField} name=${name} label=${label} type="datetime-local" value=${localInputTime(Number(query[name])).slice(0, 16)} />`;
  return html`<form class="filters" ref=${form} onSubmit=${submit}>
    ${text("user", "User or key")}${text("bucket", "Bucket")}${text("key", "Object", "folder/*")}${text("affected", "Affected", "User, key or policy")}${text("action", "Action", "Delete*")}${date("since", "From")}${date("until", "To")}
    <${SelectField} name="outcome" label="Outcome" options=${{ "": "All", ok: "Succeeded", refused: "Failed" }} value=${query.outcome} />
    <div class="actions"><button class="button primary">Search</button>${Object.keys(query).length > 0 && html`<a href=${link("audit")}>Clear</a>`}</div>
  </form>`;
}

/** @param {{ query: Record<string, string>, close: () => void }} props */
function Export({ query, close }) {
  const [count, setCount] = useState(0);
  const closed = useUnmountSignal();
  const send = async (/** @type {{ format: "csv" | "json" }} */ { format }) => {
    tell(`Exported ${counted(await exportRecords(query, format, setCount, closed), "record")}.`);
    close();
  };
  return html`<${Form} title="Export audit records" action="Export" close=${close} send=${send}>
    <p>The file contains all records that match the search, including those that are not shown.</p>
    <${SelectField} name="format" label="Format" options=${{ csv: "CSV (main fields)", json: "JSON (complete records)" }} />
    ${count > 0 && html`<p role="status">${counted(count, "record")} read so far</p>`}
  <//>`;
}

/** The table shows an object as BUCKET/KEY, but its filter takes only the key. @param {{ query: Record<string, string> }} props */
function SplitResource({ query }) {
  const [, bucket, key] = /^([^/]+)\/(.+)$/s.exec(query.key ?? "") ?? [];
  return key && !query.bucket && html`<p><a href=${link("audit", "", { ...query, bucket, key })}>Search for ${visible(key)} in the bucket ${visible(bucket)}</a></p>`;
}

/** @param {{ query: Record<string, string>, isPaused: boolean, pause: () => void }} props */
function Records({ query, isPaused, pause }) {
  const limit = useRef(LIMITS[0]);
  const left = useUnmountSignal();
  // Once a search has reached the start of the trail, refreshes skip the part that had no matches.
  const since = useRef(Number(query.since) || 0);
  const found = useLoad(async () => {
    const [count, began] = [limit.current, Date.now()];
    const newest = await newestRecords({ ...query, since: String(since.current) }, count, left);
    const oldest = newest.reduce((time, record) => Math.min(time, Date.parse(record.eventTime) || 0), began);
    if (newest.length < count) since.current = Math.max(since.current, oldest - MAX_SKEW_MS);
    return newest;
  }, []);
  const follow = useCallback(async () => {
    // Records can arrive some seconds after their time.
    if (isPaused || Number(query.until) < Date.now() - 60_000) return;
    limit.current = LIMITS[0];
    await found.reload();
  }, [isPaused]);
  useRepeat(follow, 2000);
  const records = found.data ?? [];
  const larger = LIMITS.find((one) => one > records.length);
  const showMore = () => {
    limit.current = larger ?? limit.current;
    pause();
    found.reload();
  };
  return html`<${LoadStatus} of=${found} />
    ${found.data?.length === 0 && html`<${Empty} title="No audit records" icon="list"><p>${Object.keys(query).length ? "No records match the filters." : "Changes appear here as they happen."}</p><${SplitResource} query=${query} /><//>`}
    ${records.length > 0 &&
    html`<table class="list trail audit wrapping">
      <thead><tr><th>Time</th><th>User</th><th>Action</th><th>Resource</th></tr></thead>
      <tbody>${records.map((record) => html`<${Line} key=${id(record)} record=${record} />`)}</tbody>
    </table>`}
    ${records.length >= limit.current &&
    html`<p class="tools soft">Showing the newest ${counted(records.length, "record")}. ${larger ? html`<button class="button" onClick=${showMore}>Show more</button>` : "Narrow the date range, or export all of them."}</p>`}`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ route }) {
  const query = filtersOf(route.query);
  const [isPaused, setPaused] = useState(false);
  const [exports, setExports] = useState(false);
  return html`<${Head} title="Audit" about="Changes and denied requests, newest first. End a filter with * to match a prefix.">
      <button class="button" aria-pressed=${isPaused} onClick=${() => setPaused(!isPaused)}><${Icon} name=${isPaused ? "play" : "pause"} />${isPaused ? "Resume" : "Pause"}</button>
      <button class="button" onClick=${() => setExports(true)}><${Icon} name="download" />Export</button>
    <//>
    <${Filters} query=${query} />
    <${Records} key=${JSON.stringify(query)} query=${query} isPaused=${isPaused} pause=${() => setPaused(true)} />
    ${exports && html`<${Export} query=${query} close=${() => setExports(false)} />`}`;
}
