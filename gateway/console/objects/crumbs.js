// The path of a folder, as links to the folders above it.

import { html } from "../vendor/htm-preact.js";
import { visible } from "../lib/format.js";
import { link } from "../lib/route.js";

/** @param {{ bucket: string, prefix: string, query?: Record<string, string> }} props `query` is kept in the links */
export function Crumbs({ bucket, prefix, query }) {
  const names = prefix.split("/").filter((_, at, all) => at < all.length - 1);
  const steps = [{ name: bucket, to: `${bucket}/` }];
  for (const name of names) steps.push({ name, to: `${steps[steps.length - 1].to}${name}/` });
  return html`<nav class="crumbs" aria-label="Breadcrumbs">
    <a href=${link("buckets")}>Buckets</a>
    ${steps.map(({ name, to }, at) =>
      at === steps.length - 1 ? html`<h1 key=${to} tabindex="-1" aria-current="page">${visible(name) || "/"}</h1>` : html`<a key=${to} href=${link("buckets", to, query)}>${visible(name) || "/"}</a>`,
    )}
  </nav>`;
}
