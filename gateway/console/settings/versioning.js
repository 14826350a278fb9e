// A bucket's versioning state.

import { html } from "../vendor/htm-preact.js";
import { readVersioning, setVersioning } from "../lib/s3.js";
import { Failure, Switch, useLoad, useWork } from "../lib/ui.js";
import { Card } from "./card.js";

/** @param {import("./card.js").CardProps} props */
export function VersioningCard({ bucket, may }) {
  const mayWrite = may("PutBucketVersioning");
  const { data, error, reload } = useLoad(() => readVersioning(bucket), [bucket]);
  const [busy, run] = useWork();
  const turn = (/** @type {boolean} */ on) =>
    run(async () => {
      await setVersioning(bucket, on);
      await reload();
    });
  return html`<${Card} title="Bucket versioning" about="Keep the previous versions of overwritten and deleted objects so that you can restore them.">
    ${error && html`<${Failure} error=${error} />`}
    ${data !== undefined && html`<${Switch} on=${data === "Enabled"} disabled=${busy || !mayWrite} label="Enable versioning" change=${turn} />`}
  <//>`;
}
