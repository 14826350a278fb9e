// The dialog that creates a bucket, with its versioning, Object Lock and quota.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Form } from "../lib/dialogs.js";
import { Checkbox, TextField } from "../lib/fields.js";
import { parseSize } from "../lib/quota.js";
import { go, link } from "../lib/route.js";
import { createBucket, setVersioning } from "../lib/s3.js";
import { tell } from "../lib/ui.js";
import { writeConfiguration } from "../settings/configuration.js";
import { OBJECT_LOCK, RetentionFields, lockConfiguration } from "../settings/object-lock.js";

/** @param {{ session: import("../lib/api.js").Session, close: () => void, reload: () => void }} props */
export function CreateBucket({ session, close, reload }) {
  const [locks, setLocks] = useState(false);
  // If a setting fails, the dialog stays open to correct it.
  const [created, setCreated] = useState(false);
  const [isVersioned, setVersioned] = useState(false);
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = async (fields) => {
    const { name } = fields;
    const quota = parseSize(fields.quota ?? "");
    if (!created) {
      // CreateBucket can succeed for an existing bucket, whose settings must not be replaced.
      const { can } = await ask("GET", path`/console/v1/rights?bucket=${name}`);
      if (can.length > 0) throw new Error(`Bucket "${name}" already exists.`);
      await createBucket(name, locks);
      setCreated(true);
    }
    const failed = (/** @type {string} */ setting) => (/** @type {Error} */ cause) => {
      reload();
      throw new Error(`Created bucket "${name}", but could not set its ${setting}: ${cause.message}`);
    };
    if (fields.versioning) await setVersioning(name, true).then(() => setVersioned(true), failed("versioning"));
    if (locks) await writeConfiguration(name, OBJECT_LOCK, lockConfiguration(fields)).catch(failed("default retention"));
    if (quota !== undefined) await ask("PUT", path`/admin/v1/quotas/buckets/${name}?bytes=${quota}`).catch(failed("quota"));
    tell(`Created bucket "${name}".`);
    go(link("buckets", `${name}/`));
  };
  return html`<${Form} title="Create bucket" action=${created ? "Save" : "Create"} close=${close} send=${send}>
    <${TextField} label="Bucket name" name="name" hint="Use 3 to 63 lowercase letters, numbers, hyphens and periods." required minlength="3" maxlength="63" pattern="[a-z0-9][a-z0-9.\\-]+[a-z0-9]" readonly=${created} autofocus />
    <div class="field">
      <${Checkbox} key=${String(locks)} label="Versioning" name="versioning" hint="Keep overwritten and deleted objects so that you can restore them." checked=${locks} disabled=${locks || isVersioned} />
      <${Checkbox} label="Object Lock" name="lock" hint="Allow retention periods and legal holds. This cannot be turned off later." disabled=${created} onChange=${(/** @type {any} */ event) => setLocks(event.target.checked)} />
    </div>
    ${locks && html`<${RetentionFields} retention=${{}} />`}
    ${session.can.includes("minikv:ManageQuotas") && html`<${TextField} label="Quota (optional)" name="quota" hint="The maximum size of all versions, such as 10 GiB." />`}
  <//>`;
}
