// Shows that a tenant is suspended.

import { html } from "../vendor/htm-preact.js";
import { exactTime } from "./format.js";
import { Tag } from "./ui.js";

/** @typedef {{ read_only: boolean, since: string }} Suspension */

/** @param {{ suspension?: Suspension | null }} props */
export function SuspensionTag({ suspension }) {
  if (!suspension) return null;
  const tag = suspension.read_only ? { text: "Suspended, read-only", kind: "warning" } : { text: "Suspended", kind: "bad" };
  return html`<span title=${`The tenant has been suspended since ${exactTime(suspension.since)}.`}><${Tag} ...${tag} /></span>`;
}
