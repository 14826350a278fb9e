// The large preview, which steps through the objects of a listing in its order.
//
// Elsewhere: how each type is shown (`preview`).

import { html, useLayoutEffect, useState } from "../vendor/htm-preact.js";
import { Dialog } from "../lib/dialogs.js";
import { baseName, number } from "../lib/format.js";
import { readHead } from "../lib/s3.js";
import { Empty, Failure, LoadStatus, useLoad } from "../lib/ui.js";
import { Preview } from "./preview.js";

/** How many entries are loaded to find an object that was opened by a link. */
const SEARCH_LIMIT = 10_000;

/** @param {{ bucket: string, name: string, version: string | undefined }} props */
function Stage({ bucket, name, version }) {
  const head = useLoad(() => readHead(bucket, name, version), []);
  return html`<div class="stage">
    <${LoadStatus} of=${head} />
    ${head.data && html`<${Preview} ...${{ bucket, name, version }} head=${head.data} fallback=${html`<${Empty} title="This object has no preview" icon="file" />`} />`}
  </div>`;
}

/**
 * @param {{ bucket: string, first: string, version: string | undefined, listing: import("./listing.js").Listing, close: (key: string) => void }} props
 *   `version` is that of `first`. `close` receives the object that was shown last
 */
export function Viewer({ bucket, first, version, listing, close }) {
  const [name, setName] = useState(first);
  const { entries = [] } = listing;
  const objects = entries.filter(({ folder }) => !folder);
  const at = objects.findIndex(({ key }) => key === name);
  const [previous, next] = at < 0 ? [] : [objects[at - 1], objects[at + 1]];
  useLayoutEffect(() => {
    if (at < 0 ? entries.length < SEARCH_LIMIT : !next) listing.more();
  }, [name, listing.entries, listing.state]);
  useLayoutEffect(() => {
    const press = (/** @type {KeyboardEvent} */ event) => {
      const wanted = { ArrowLeft: previous, ArrowRight: next }[event.key];
      // Players seek with these keys, and browsers navigate with Alt.
      if (!wanted || event.target instanceof HTMLMediaElement || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
      event.preventDefault();
      setName(wanted.key);
    };
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, [previous, next]);
  // Unlike a disabled button, this one keeps the focus at the end of the list.
  const step = (/** @type {string} */ label, /** @type {typeof next} */ to) => html`<button class="button" aria-disabled=${!to} onClick=${() => to && setName(to.key)}>${label}</button>`;
  return html`<${Dialog} title=${baseName(name)} full close=${() => close(name)}>
    <${Stage} key=${name} bucket=${bucket} name=${name} version=${name === first ? version : objects[at]?.version} />
    ${listing.error && html`<${Failure} error=${listing.error} retry=${listing.resume} />`}
    <footer>
      ${step("Previous", previous)}
      <span class="soft" role="status">${at >= 0 && `${number(at + 1)} of ${number(objects.length)}${listing.isComplete ? "" : "+"}`}</span>
      ${step("Next", next)}
    </footer>
  <//>`;
}
