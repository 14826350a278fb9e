// The dialog that sets the request and bandwidth limits of a tenant.

import { html } from "../vendor/htm-preact.js";
import { ask, path } from "./api.js";
import { Form } from "./dialogs.js";
import { bytes, exactBytes, number, readBytes } from "./format.js";
import { Field, tell } from "./ui.js";

/** @typedef {{ tenant: string, requests_per_second?: number, bytes_per_second?: number }} RateLimits */

/** @param {RateLimits} limits */
export function describeRateLimits({ requests_per_second: requests, bytes_per_second: size }) {
  return `at most ${[requests && `${number(requests)} requests/s`, size && `${bytes(size)}/s`].filter(Boolean).join(" and ")}`;
}

/** @param {{ limits: RateLimits, close: () => void, reload: () => void }} props */
export function RateLimitsForm({ limits, close, reload }) {
  const { tenant, requests_per_second: requests, bytes_per_second: size } = limits;
  const send = async (/** @type {Record<string, string>} */ fields) => {
    const bandwidth = fields.bandwidth.trim().replace(/\/s$/, "");
    const wanted = bandwidth ? readBytes(bandwidth) : 0;
    if (wanted === null) throw new Error("Invalid bandwidth. Enter a value such as 100 MB or 1 GiB.");
    const asked = new URLSearchParams({ requests_per_second: fields.requests.trim() || "0", bytes_per_second: String(wanted) });
    await ask("PUT", `${path`/admin/v1/rate-limits/${tenant}`}?${asked}`);
    tell(`Saved the rate limits for "${tenant}".`);
    reload();
    close();
  };
  return html`<${Form} title=${`Rate limits for ${tenant}`} action="Save" close=${close} send=${send}>
    <p class="soft">Each server enforces these limits separately. Leave a field blank to set no limit.</p>
    <${Field} label="Requests per second" hint="Additional requests receive SlowDown.">
      <input name="requests" type="number" min="1" step="1" defaultValue=${requests ?? ""} autofocus />
    <//>
    <${Field} label="Bandwidth per second" hint="Applies to uploads, and separately to downloads.">
      <input name="bandwidth" defaultValue=${size === undefined ? "" : exactBytes(size)} placeholder="100 MB" autocomplete="off" />
    <//>
  <//>`;
}
