// A live view of the changes to a bucket's objects.
//
// The key-value API streams each change with a token. After a disconnect, the page resumes from the last token and misses no change.

import { html, useEffect, useRef, useState } from "../vendor/htm-preact.js";
import { Refused, path, request } from "../lib/api.js";
import { exactTime, number, visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { link } from "../lib/route.js";
import { Empty, Head, Search, Tag } from "../lib/ui.js";

/** @typedef {{ type: string, key?: string, revision?: string, previous?: string, token?: string, error?: { code: string, message: string } }} Line */
/** @typedef {{ id: number, at: number, type: string, key: string, isNew: boolean }} Change */

/** The maximum number of changes kept on the page. */
const MOST = 500;
/** Milliseconds to wait before reconnecting. */
const WAIT = 1000;

/**
 * Yields the JSON lines of a response as they arrive.
 *
 * @param {Response} response
 */
async function* lines(response) {
  const reader = /** @type {ReadableStream<Uint8Array>} */ (response.body).getReader();
  const decoder = new TextDecoder();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const parts = (rest + decoder.decode(value, { stream: true })).split("\n");
    rest = parts.pop() ?? "";
    for (const line of parts) yield /** @type {Line} */ (JSON.parse(line));
  }
}

/**
 * Watches a bucket for as long as the page is open.
 *
 * @param {string} bucket
 * @param {string} prefix
 * @param {(changes: Line[]) => void} add
 * @returns {{ state: "connecting" | "live" | "lost" | "refused", why: string, gap: boolean }}
 */
function useChanges(bucket, prefix, add) {
  const [state, setState] = useState(/** @type {{ state: "connecting" | "live" | "lost" | "refused", why: string, gap: boolean }} */ ({ state: "connecting", why: "", gap: false }));
  const told = useRef(add);
  told.current = add;
  /** The position to resume from. It is kept when the filter changes. */
  const token = useRef("now");
  useEffect(() => {
    const control = new AbortController();
    const follow = async () => {
      while (!control.signal.aborted) {
        try {
          const answer = await request("GET", path`/kv/v1/${bucket}?watch=${token.current}&prefix=${prefix}`, undefined, control.signal);
          setState((now) => ({ ...now, state: "live", why: "" }));
          for await (const line of lines(answer)) {
            if (line.error) throw new Refused(line.error.code, line.error.message, 0);
            token.current = line.token ?? token.current;
            if (line.key) told.current([line]);
          }
          throw new Error("The server closed the connection.");
        } catch (error) {
          if (control.signal.aborted) return;
          const { status = 0, message } = /** @type {Refused} */ (error);
          if (status === 410) {
            // The token has expired: the server no longer has the changes that follow it.
            token.current = "now";
            setState((now) => ({ ...now, gap: true }));
            continue;
          }
          if (status >= 400 && status < 500) return setState({ state: "refused", why: message, gap: false });
          setState((now) => ({ ...now, state: "lost", why: message }));
          await new Promise((resolve) => setTimeout(resolve, WAIT));
        }
      }
    };
    follow();
    return () => control.abort();
  }, [bucket, prefix]);
  return state;
}

const WORDS = /** @type {Record<string, string>} */ ({ delete: "Deleted", expire: "Expired" });

/** @param {{ bucket: string, prefix: string }} props */
export function Changes({ bucket, prefix }) {
  const [wanted, setWanted] = useState(prefix);
  const [asked, setAsked] = useState(prefix);
  const [changes, setChanges] = useState(/** @type {Change[]} */ ([]));
  const [isPaused, setPaused] = useState(false);
  /** Changes received while the page is paused. */
  const [held, setHeld] = useState(/** @type {Change[]} */ ([]));
  const last = useRef(0);
  const { state, why, gap } = useChanges(bucket, asked, (some) => {
    const now = Date.now();
    const added = some.map(({ type, key = "", previous }) => ({ id: ++last.current, at: now, type, key: key.slice(bucket.length + 1), isNew: !previous }));
    const put = (/** @type {Change[]} */ known) => [...added.reverse(), ...known].slice(0, MOST);
    if (isPaused) setHeld(put);
    else setChanges(put);
  });
  useEffect(() => {
    const timer = setTimeout(() => setAsked(wanted), 300);
    return () => clearTimeout(timer);
  }, [wanted]);
  const turn = () => {
    if (isPaused) {
      setChanges((known) => [...held, ...known].slice(0, MOST));
      setHeld([]);
    }
    setPaused(!isPaused);
  };
  const shown = changes.filter(({ key }) => key.startsWith(wanted));
  return html`<${Head} title=${`Changes in ${bucket}`} about="Writes and deletes since you opened this page, newest first.">
      <a class="button" href=${link("buckets", `${bucket}/${prefix}`)}><${Icon} name="back" />Objects</a>
      <button class="button" aria-pressed=${isPaused} onClick=${turn}><${Icon} name=${isPaused ? "play" : "pause"} />${isPaused ? `Resume${held.length ? ` (${number(held.length)} new)` : ""}` : "Pause"}</button>
    <//>
    <div class="tools">
      <${Search} label="Filter by prefix" text=${wanted} change=${setWanted} />
      <span role="status">
        ${state === "live" && html`<${Tag} text=${isPaused ? "Paused" : "Live"} kind=${isPaused ? "" : "good"} />`}
        ${state === "lost" && html`<${Tag} text="Connection lost" kind="bad" /> <span class="soft">${why} Updates will resume from the last change when the server responds.</span>`}
        ${state === "refused" && html`<span class="refused">${why}</span>`}
      </span>
    </div>
    ${gap && html`<p class="refused" role="alert">Some changes are missing because the connection was down for too long.</p>`}
    ${shown.length === 0 && state !== "refused" && html`<${Empty} title="No changes yet" icon="clock"><p>Changes appear here when objects are written or deleted.</p><//>`}
    ${shown.length > 0 &&
    html`<table class="list trail feed stacked">
      <thead><tr><th>Time</th><th>Event</th><th>Object</th></tr></thead>
      <tbody>
        ${shown.map(({ id, at, type, key, isNew }) => {
          const folder = key.slice(0, key.lastIndexOf("/") + 1);
          return html`<tr key=${id}>
            <td class="soft" title=${exactTime(at)}>${exactTime(at).split(", ").pop()}</td>
            <td><${Tag} text=${WORDS[type] ?? (isNew ? "Created" : "Updated")} kind=${type === "put" ? "good" : "bad"} /></td>
            <th scope="row" class="name">${type === "put" ? html`<a href=${link("buckets", `${bucket}/${folder}`, { object: key.slice(folder.length) })}>${visible(key)}</a>` : visible(key)}</th>
          </tr>`;
        })}
      </tbody>
    </table>`}`;
}
