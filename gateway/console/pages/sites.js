// Replication sites, and the status of all replicated buckets.

import { html } from "../vendor/htm-preact.js";
import { TextArea, TextField } from "../lib/fields.js";
import { RemotesPage } from "../lib/remotes.js";
import { ReplicationStatus } from "../lib/replication-status.js";

/** @type {import("../lib/remotes.js").RemoteType} */
const SITES = {
  kind: "sites",
  title: "Replication sites",
  about: "The S3 stores that buckets can be replicated to, such as minikv, MinIO or AWS.",
  icon: "sync",
  tested: "accepted the access key",
  describe: (site) => [
    ["Endpoint", site.endpoint],
    ["Region", site.region],
    ["Access key", site.access_key],
    ["Buckets", site.buckets.join(", ") || "None"],
  ],
  form: (site) =>
    html`${site && html`<p>Saving replaces the whole definition. Enter the secret key again, and the CA certificate if the site has one.</p>`}
      <${TextField} label="Endpoint" name="endpoint" type="url" value=${site?.endpoint} placeholder="https://s3.example.org" required />
      <div class="columns">
        <${TextField} label="Access key" name="access_key" value=${site?.access_key} required />
        <${TextField} label="Secret key" name="secret_key" type="password" autocomplete="new-password" required />
      </div>
      <${TextField} label="Region" name="region" value=${site?.region ?? "us-east-1"} required />
      <${TextArea} label="CA certificate (optional)" name="ca" hint="In PEM format. If blank, the system's CAs are trusted." />`,
  read: ({ endpoint, access_key, secret_key, region, ca }) => ({ endpoint, access_key, secret_key, region, ca: ca.trim() || undefined }),
};

export function Page() {
  return html`<${RemotesPage} type=${SITES}><${ReplicationStatus} /><//>`;
}
