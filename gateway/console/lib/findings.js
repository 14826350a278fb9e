// A list of problems, each with its fix.

import { html } from "../vendor/htm-preact.js";
import { visible } from "./format.js";
import { Tag } from "./ui.js";

/** @typedef {{ severity: "error" | "warning", what: string, fix: string | null, link?: [string, string] }} Finding `link` is a label and an address. */

/** @param {string} text in which commands are enclosed in backticks */
function withCode(text) {
  return text.split("`").map((part, at) => (at % 2 === 1 ? html`<code key=${at}>${part}</code>` : part));
}

/** @param {{ title: string, findings: Finding[] }} props */
export function Findings({ title, findings }) {
  return html`<section class="card" aria-label=${title}>
    <h2>${title}</h2>
    <ul class="findings">
      ${findings.map(
        ({ severity, what, fix, link }) =>
          html`<li key=${what}>
            <${Tag} text=${severity} kind=${severity === "error" ? "bad" : "warning"} />
            <div>
              <p>${visible(what)}</p>
              ${fix && html`<p class="soft">Fix: ${withCode(fix)} ${link && html`<a href=${link[1]}>${link[0]}</a>`}</p>`}
            </div>
          </li>`,
      )}
    </ul>
  </section>`;
}
