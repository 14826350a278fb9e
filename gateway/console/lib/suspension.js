// Shows that a tenant is suspended, to its host and to its users.

import { html } from "../vendor/htm-preact.js";
import { ask } from "./api.js";
import { exactTime } from "./format.js";
import { Tag, Warning, useLoad } from "./ui.js";

/** @typedef {{ read_only: boolean, since: string }} Suspension */

/** @param {{ suspension?: Suspension | null }} props */
export function SuspensionTag({ suspension }) {
  if (!suspension) return null;
  const tag = suspension.read_only ? { text: "Suspended, read-only", kind: "warning" } : { text: "Suspended", kind: "bad" };
  return html`<span title=${`The tenant has been suspended since ${exactTime(suspension.since)}.`}><${Tag} ...${tag} /></span>`;
}

/**
 * Explains a read-only suspension, which hides the actions that change data. Under a full one, every request reports it.
 *
 * @param {{ page: string }} props it checks again on each page
 */
export function SuspensionBanner({ page }) {
  /** @type {Suspension | undefined} */
  const suspension = useLoad(() => ask("GET", "/console/v1/session"), [page]).data?.suspension;
  return suspension && html`<${Warning}>Your account is suspended. You can read and download your data, but not change it. Contact the administrator of this server.<//>`;
}
