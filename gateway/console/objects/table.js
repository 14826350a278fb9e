// A table of objects and folders. Only the visible rows are rendered, and more are loaded as the user scrolls.

import { html, useLayoutEffect, useRef, useState } from "../vendor/htm-preact.js";
import { bytes, preciseTime, time, visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { Failure, Loading, ShortName } from "../lib/ui.js";

/** @typedef {import("../lib/s3.js").Entry} Entry */
/** @typedef {import("./listing.js").Order} Order */

/**
 * @typedef {object} Props
 * @property {string} label
 * @property {import("./listing.js").Listing} listing
 * @property {string} prefix omitted from the names
 * @property {(entry: Entry) => string | false} href
 * @property {false | ((entry: Entry) => unknown)} [action] renders a button at the end of a row
 * @property {import("./selection.js").Selection} [selection]
 * @property {Order} [order]
 * @property {(order: Order) => void} [sort]
 * @property {string} [openKey] the highlighted object
 * @property {string} [timeLabel]
 * @property {import("../lib/ui.js").Child} [children] shown if there are no entries
 */

/** Row height in pixels. Must match the style sheet. */
const LINE = 44;
/** Extra rows rendered above and below the viewport. */
const SPARE = 12;
/** The next page is loaded when fewer rows than this are left to scroll through. */
const LOOKAHEAD = 100;

/**
 * Returns the range of rows to render.
 *
 * @param {number} count
 * @returns {[import("../vendor/htm-preact.js").RefObject<HTMLElement | null>, number, number]}
 */
function useVisibleRows(count) {
  const own = useRef(/** @type {HTMLElement | null} */ (null));
  const [first, setFirst] = useState(0);
  const lines = Math.ceil(innerHeight / LINE) + 2 * SPARE;
  useLayoutEffect(() => {
    const look = () => {
      const above = -(own.current?.getBoundingClientRect().top ?? 0);
      // Move in steps of six rows, so that most scroll events cause no render.
      setFirst(Math.max(0, Math.floor(above / LINE / 6) * 6 - SPARE));
    };
    look();
    addEventListener("scroll", look, { passive: true });
    addEventListener("resize", look);
    return () => {
      removeEventListener("scroll", look);
      removeEventListener("resize", look);
    };
  }, []);
  const from = Math.min(first, Math.max(0, count - lines));
  return [own, from, Math.min(count, from + lines + 6)];
}

/** Arrow keys move the focus to the same control in the next row, and Enter on a checkbox to the selection's actions. @param {KeyboardEvent} event */
function moveFocus(event) {
  const target = /** @type {HTMLElement} */ (event.target);
  const row = target.closest(".line");
  const next = { ArrowDown: row?.nextElementSibling, ArrowUp: row?.previousElementSibling }[event.key];
  const control = event.key === "Enter" && target.localName === "input" ? document.querySelector(".selection .button") : next?.querySelector(target.localName);
  if (!(control instanceof HTMLElement)) return;
  event.preventDefault();
  control.focus();
}

/** @param {Props & { entry: Entry, at: number }} props */
function Row({ entry, at, prefix, href, action, selection, openKey }) {
  const name = visible(entry.key.slice(prefix.length));
  const [to, isOpen, isSelected] = [href(entry), entry.key === openKey, selection?.has(entry.key)];
  const content = html`<${Icon} name=${entry.folder ? "folder" : "file"} /><${ShortName} text=${name} />`;
  return html`<div role="row" aria-rowindex=${at + 2} class=${isOpen || isSelected ? "line open" : "line"} style=${{ top: `${at * LINE}px` }}>
    ${selection &&
    html`<span role="cell" class="pick">
      <input type="checkbox" aria-label=${`Select ${name}`} checked=${isSelected} onClick=${(/** @type {MouseEvent} */ event) => selection.toggle(at, event.shiftKey)} />
    </span>`}
    <span role="rowheader" class="first">${to ? html`<a class="row" href=${to} aria-current=${isOpen ? "true" : undefined}>${content}</a>` : html`<span class="row">${content}</span>`}</span>
    <span role="cell" class="number">${entry.folder ? "" : bytes(entry.size)}</span>
    <span role="cell" class="number wide soft" title=${entry.folder ? "" : preciseTime(entry.modified)}>${entry.folder ? "" : time(entry.modified)}</span>
    ${action && html`<span role="cell" class="last">${action(entry)}</span>`}
  </div>`;
}

/** @param {Props} props */
function Titles({ selection, order, sort, action, timeLabel = "Last modified" }) {
  const title = (/** @type {Order["by"]} */ by, /** @type {string} */ words, /** @type {string} */ style) => {
    const direction = order?.by === by ? (order.descending ? "descending" : "ascending") : undefined;
    // Sizes and times start with the largest and the newest.
    const next = { by, descending: direction ? direction === "ascending" : by !== "key" };
    return html`<span role="columnheader" class=${style} aria-sort=${direction}>
      ${sort ? html`<button onClick=${() => sort(next)}>${words}${direction && html`<${Icon} name=${order?.descending ? "down" : "up"} />`}</button>` : words}
    </span>`;
  };
  return html`<div role="row" class="titles" aria-rowindex="1">
    ${selection &&
    html`<span role="columnheader" class="pick">
      <input type="checkbox" aria-label="Select all listed objects" checked=${selection.isAll} indeterminate=${!selection.isAll && selection.items.length > 0} onChange=${selection.toggleAll} />
    </span>`}
    ${title("key", "Name", "first")}${title("size", "Size", "number")}${title("modified", timeLabel, "number wide")}
    ${action && html`<span role="columnheader" class="last"><span class="unseen">Actions</span></span>`}
  </div>`;
}

/** @param {Props} props */
export function EntryTable({ children, ...props }) {
  const { listing, label } = props;
  const { entries = [], isComplete } = listing;
  const [rows, from, to] = useVisibleRows(entries.length);
  useLayoutEffect(() => {
    if (to > entries.length - LOOKAHEAD) listing.more();
  }, [to, listing.entries, listing.state]);
  if (isComplete && entries.length === 0 && !listing.error) return children;
  return html`${listing.error && html`<${Failure} error=${listing.error} retry=${listing.reload} />`}
    <div class="lines" role="table" aria-label=${visible(label)} aria-rowcount=${isComplete ? entries.length + 1 : -1} onKeyDown=${moveFocus}>
      <${Titles} ...${props} />
      <div role="rowgroup" ref=${rows} style=${{ height: `${entries.length * LINE}px` }}>
        ${entries.slice(from, to).map((entry, at) => html`<${Row} key=${entry.key} ...${props} entry=${entry} at=${from + at} />`)}
      </div>
    </div>
    ${entries.length === 0 && listing.state === "loading" && html`<${Loading} />`}`;
}
