// A live view of the audit trail: changes and denied requests.

import { html, useCallback, useEffect, useRef, useState } from "../vendor/htm-preact.js";
import { ask } from "../lib/api.js";
import { exactTime } from "../lib/format.js";
import { go, link } from "../lib/route.js";
import { Empty, Failure, Head, Icon, Loading, Tag, useRepeat } from "../lib/ui.js";

/** The maximum number of records kept on the page. */
const MOST = 500;

/** @param {any} record */
function who({ userIdentity: of = {} }) {
  return of.userName ?? (of.type === "Root" ? "root" : of.accessKeyId) ?? "Anonymous";
}

/** The request parameters that name the target of an admin call, and their labels. */
const TARGET = {
  userName: "user",
  accessKeyId: "key",
  policyNames: "policy",
  tenantName: "tenant",
  siteName: "site",
  targetName: "target",
  nodeId: "node",
  drivePath: "drive",
};

/** @param {any} record */
function what({ requestParameters: on = {} }) {
  const object = on.bucketName ? [`${on.bucketName}${on.key ? `/${on.key}` : ""}`] : [];
  const named = Object.entries(TARGET).filter(([field]) => on[field]);
  return [...object, ...named.map(([field, label]) => `${label}=${on[field]}`)].join(" ");
}

/**
 * The label of a record's action. The console's own routes get readable names.
 *
 * @param {any} record
 */
function did({ eventName: name }) {
  if (name === "POST /console/v1/session") return "Sign in";
  if (name === "DELETE /console/v1/session") return "Sign out";
  return name.replace(/^POST \/console\/v1\/links\//, "Create presigned URL for ");
}

/** @param {any} record */
function id(record) {
  return `${record.eventTime} ${record.requestID ?? ""} ${record.eventName} ${what(record)}`;
}

/** @param {{ record: any }} props */
function Line({ record }) {
  const [isOpen, setOpen] = useState(false);
  return html`<tr class=${record.errorCode ? "bad" : ""}>
      <td class="soft" title=${record.eventTime}>${exactTime(record.eventTime).split(", ").pop()}</td>
      <th scope="row">${who(record)}</th>
      <td><button class="plain" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>${did(record)}</button> ${record.errorCode && html`<${Tag} text=${record.errorCode} kind="bad" />`}</td>
      <td class="name wide" title=${what(record)}>${what(record)}</td>
    </tr>
    ${isOpen && html`<tr class="whole"><td colspan="4"><pre tabindex="0">${JSON.stringify(record, null, 2)}</pre></td></tr>`}`;
}

/** @param {import("../app.js").PageProps} props */
export function Page({ route }) {
  const { query } = route;
  const asked = JSON.stringify(query);
  const [records, setRecords] = useState(/** @type {any[] | undefined} */ (undefined));
  const [error, setError] = useState(/** @type {Error | undefined} */ (undefined));
  const [isPaused, setPaused] = useState(false);
  const turn = useRef(0);
  const look = useCallback(async () => {
    if (isPaused && records) return;
    const own = ++turn.current;
    const wanted = new URLSearchParams({ ...query, last: "200" });
    try {
      const found = await ask("GET", `/admin/v1/audit?${wanted}`);
      if (own !== turn.current) return;
      setError(undefined);
      setRecords((known = []) => {
        const newest = [...found.records].reverse();
        const there = new Set(newest.map(id));
        return [...newest, ...known.filter((record) => !there.has(id(record)))].slice(0, MOST);
      });
    } catch (failed) {
      if (own === turn.current) setError(/** @type {Error} */ (failed));
    }
  }, [asked, isPaused, records === undefined]);
  useEffect(() => {
    setRecords(undefined);
  }, [asked]);
  useEffect(() => {
    if (!records) look();
  }, [asked, records === undefined]);
  useRepeat(look, 2000);
  const send = (/** @type {Event} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.currentTarget);
    const fields = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
    go(link("audit", "", Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, value.trim()]))));
  };
  const field = (/** @type {string} */ name, /** @type {string} */ words) =>
    html`<input name=${name} aria-label=${words} placeholder=${words} defaultValue=${query[name] ?? ""} autocomplete="off" spellcheck=${false} />`;
  return html`<${Head} title="Audit" about="Changes and denied requests, newest first. End a filter with * to match a prefix.">
      <button class="button" aria-pressed=${isPaused} onClick=${() => setPaused(!isPaused)}><${Icon} name=${isPaused ? "play" : "pause"} />${isPaused ? "Resume" : "Pause"}</button>
    <//>
    <form class="tools filters" onSubmit=${send} onChange=${send} key=${asked}>
      ${field("user", "User or key")} ${field("bucket", "Bucket")} ${field("affected", "Affected user, key or policy")} ${field("action", "Action, e.g. Delete*")}
      <select name="outcome" aria-label="Outcome" defaultValue=${query.outcome ?? ""}>
        ${[["", "All"], ["ok", "Succeeded"], ["refused", "Failed"]].map(([value, words]) => html`<option key=${value} value=${value} selected=${value === (query.outcome ?? "")}>${words}</option>`)}
      </select>
      <button class="unseen">Search</button>
    </form>
    ${error && html`<${Failure} error=${error} retry=${look} />`} ${!records && !error && html`<${Loading} />`}
    ${records?.length === 0 && html`<${Empty} title="No audit records" icon="list"><p>${Object.keys(query).length ? "No records match the filters." : "Changes appear here as they happen."}</p><//>`}
    ${records &&
    records.length > 0 &&
    html`<table class="list trail">
      <thead><tr><th>Time</th><th>User</th><th>Action</th><th class="wide">Resource</th></tr></thead>
      <tbody>${records.map((record) => html`<${Line} key=${id(record)} record=${record} />`)}</tbody>
    </table>`}`;
}
