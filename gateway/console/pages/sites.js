// Replication sites, and the status of all replicated buckets.

import { html } from "../vendor/htm-preact.js";
import { Checkbox, TextArea, TextField } from "../lib/fields.js";
import { RemotesPage } from "../lib/remotes.js";
import { ReplicationStatus } from "../lib/replication-status.js";

const usesTls = (/** @type {string} */ endpoint) => /^https:/i.test(endpoint);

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
      <${TextArea} label="CA certificate (optional)" name="ca" hint="In PEM format. If blank, the system's CAs are trusted." />
      <div class="field"><${Checkbox} name="plain" label="Allow unencrypted replicas" hint="For a site that cannot encrypt objects." checked=${site?.allow_unencrypted} /></div>
      ${site && usesTls(site.endpoint) && html`<div class="field"><${Checkbox} name="system" label="Trust the system's CAs" hint="Removes a stored CA certificate." /></div>`}`,
  read: ({ endpoint, access_key, secret_key, region, ca, system, plain }, site) => {
    // The server does not report whether a site has a CA certificate.
    if (site && usesTls(site.endpoint) && usesTls(endpoint) && !ca.trim() && !system) throw new Error(`Enter the CA certificate again, or select "Trust the system's CAs".`);
    return { endpoint, access_key, secret_key, region, ca: ca.trim() || undefined, allow_unencrypted: plain ? true : undefined };
  },
};

export function Page() {
  return html`<${RemotesPage} type=${SITES}><${ReplicationStatus} /><//>`;
}
