// Giving a bucket to a user or group, and taking it back. The server stores a grant as the attached policy `bucket-LEVEL+BUCKET`.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "./api.js";
import { Form } from "./dialogs.js";
import { SelectField, TextField } from "./fields.js";
import { Icon } from "./icons.js";
import { reduceAccess } from "./own-access.js";
import { listBuckets } from "./s3.js";
import { tell, tellError, useLoad, useWork } from "./ui.js";

/** @typedef {import("./api.js").Session} Session */
/** @typedef {{ kind: "user" | "group", name: string, tenant: string }} Holder */

/** @type {Record<string, string>} */
const LEVELS = { "read-only": "Read-only", "read-write": "Read and write" };

/** @param {string} policy */
export function parseGrant(policy) {
  const found = /^bucket-(read-only|read-write)\+(.+)$/.exec(policy);
  return found && { level: found[1], bucket: found[2] };
}

/**
 * @param {Holder} holder
 * @param {string} bucket
 * @param {string} [level] if omitted, the grant is revoked
 */
export async function setGrant({ kind, name, tenant }, bucket, level) {
  const url = path`/admin/v1/buckets/${bucket}/access?${kind}=${name}&tenant=${tenant}`;
  const { other_policies: policies, groups = [], bucket_policy: isInBucketPolicy } = await (level ? ask("PUT", url + path`&level=${level}`) : ask("DELETE", url));
  const done = level ? `Granted ${name} ${level} access to "${bucket}".` : `Revoked the grant of "${bucket}" to ${name}.`;
  const others = [
    policies.length > 0 && `${policies.join(", ")}${groups.length > 0 ? ` (${groups.length > 1 ? "groups" : "group"} ${groups.join(", ")})` : ""}`,
    isInBucketPolicy && "the bucket's policy",
  ].filter(Boolean);
  if (others.length === 0) tell(done);
  else tellError(`${done} Other policies may still allow ${level ? "writing" : "access"}: ${others.join(" and ")}.`);
}

/**
 * Only the usage report has the buckets of another tenant.
 *
 * @param {Session} session
 * @param {string} tenant
 * @returns {Promise<string[]>}
 */
async function bucketsOf(session, tenant) {
  if (!session.can.includes("minikv:ReadUsage")) return (await listBuckets()).map(({ name }) => name);
  /** @type {{ tenants: import("../pages/usage.js").Tenant[] }} */
  const { tenants } = await ask("GET", "/admin/v1/usage");
  return tenants.find(({ name }) => name === tenant)?.buckets.map(({ name }) => name.replace(`${tenant}/`, "")) ?? [];
}

/** The fields `bucket` and `level`. @param {{ session: Session, tenant: string, required?: boolean }} props */
export function GrantFields({ session, tenant, required = false }) {
  const { data, error } = useLoad(() => bucketsOf(session, tenant), [tenant]);
  return html`<div class="columns">
    <${TextField} label=${required ? "Bucket" : "Bucket (optional)"} name="bucket" suggestions=${data} hint=${error?.message} required=${required} autofocus=${required} />
    <${SelectField} label="Access level" name="level" options=${LEVELS} />
  </div>`;
}

/** @param {{ holder: Holder, policies: string[], mayChange: boolean, isOwn?: boolean, session: Session, reload: () => Promise<void> }} props */
export function Grants({ holder, policies, mayChange, isOwn = false, session, reload }) {
  const [adds, setAdds] = useState(false);
  const [busy, run] = useWork();
  const grants = policies.flatMap((policy) => parseGrant(policy) ?? []).sort((one, other) => one.bucket.localeCompare(other.bucket));
  const mayGrant = mayChange && session.can.includes("minikv:ManagePolicies");
  /** @type {import("./dialogs.js").Submit} */
  const send = ({ bucket, level }) =>
    reduceAccess(isOwn && level === "read-only" && grants.some((grant) => grant.bucket === bucket.trim()), "Change my access", async () => {
      await setGrant(holder, bucket.trim(), level);
      await reload();
      setAdds(false);
    });
  const revoke = (/** @type {string} */ bucket) => run(() => reduceAccess(isOwn, "Revoke my access", () => setGrant(holder, bucket).then(reload)));
  if (!mayGrant && grants.length === 0) return null;
  return html`<section aria-label="Bucket access">
    <h3>Bucket access</h3>
    <ul class="keys members">
      ${grants.map(
        ({ bucket, level }) =>
          html`<li key=${`${level} ${bucket}`}>
            <span>${bucket}<small>${LEVELS[level]}</small></span>
            ${mayGrant && html`<button class="button" disabled=${busy} aria-label=${`Revoke ${bucket}`} onClick=${() => revoke(bucket)}>Revoke</button>`}
          </li>`,
      )}
    </ul>
    ${mayGrant && html`<button class="button" onClick=${() => setAdds(true)}><${Icon} name="plus" />Grant a bucket</button>`}
    ${adds &&
    html`<${Form} title=${`Grant a bucket to ${holder.name}`} action="Grant" close=${() => setAdds(false)} send=${send}>
      <${GrantFields} session=${session} tenant=${holder.tenant} required />
      <p class="soft">This replaces an earlier grant of the same bucket. Neither level can change the bucket's settings.</p>
    <//>`}
  </section>`;
}
