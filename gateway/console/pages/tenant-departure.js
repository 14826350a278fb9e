// The dialogs that suspend, export and delete a tenant.
//
// Always true: a purge runs only while its dialog is open, and can be repeated.

import { html, useState } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Confirm, Dialog, Form } from "../lib/dialogs.js";
import { Checkbox } from "../lib/fields.js";
import { bytes, counted, exactTime, number } from "../lib/format.js";
import { Bar, Code, LoadStatus, Properties, tell, useLoad, useUnloadWarning, useUnmountSignal } from "../lib/ui.js";

/** @typedef {{ tenant: import("./tenants.js").Tenant, close: () => void, reload: () => Promise<void> }} Props */

/** @param {Props} props */
export function Suspend({ tenant: { name, suspension }, close, reload }) {
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = async ({ reads }) => {
    await ask("PUT", path`/admin/v1/tenants/${name}/suspension`, { read_only: Boolean(reads) });
    tell(`Suspended tenant "${name}".${reads ? " Its data can still be read." : ""}`);
    await reload();
    close();
  };
  return html`<${Form} title=${`Suspend tenant "${name}"?`} action="Suspend" close=${close} send=${send}>
    <p>Requests from its users and to its buckets are denied, including shared links, public access and websites. Root keeps its access. Nothing is deleted, and resuming restores everything.</p>
    <${Checkbox} name="reads" label="Read-only" hint="Keep allowing downloads and listings." checked=${suspension?.read_only} />
  <//>`;
}

/** A tenant's name has no characters that a shell interprets, but it can look like a flag. @param {{ name: string }} props */
function ExportCommand({ name }) {
  return html`<${Code} text=${`minikv tenant export ${name.startsWith("-") ? "-- " : ""}${name} ./${name}-export`} />`;
}

/** @param {Props} props */
export function Export({ tenant: { name }, close }) {
  return html`<${Dialog} title=${`Export tenant "${name}"`} close=${close}>
    <p>Run this command with the root key. It writes a folder for each bucket, and the tenant's users, policies and settings. Old versions and secret keys are not exported.</p>
    <${ExportCommand} name=${name} />
    <p class="soft">Suspend the tenant first, so that nothing changes during the export.</p>
  <//>`;
}

/** @param {Props} props */
export function DeleteEmpty({ tenant: { name }, close, reload }) {
  return html`<${Confirm} title=${`Delete tenant "${name}"?`} action="Delete" close=${close} work=${() => ask("DELETE", path`/admin/v1/tenants/${name}`).then(reload)}>
    <p>Only an empty tenant can be deleted. To delete a tenant with its buckets and users, suspend it first, and delete it as root.</p>
  <//>`;
}

/** @typedef {{ bucket: string, versions: number, until: string | null, legal_holds: number, keys: string[] }} Locked the versions in one bucket that Object Lock protects */

const NAMED_KEYS = 5;

/**
 * Consecutive steps of a purge can report the same bucket.
 *
 * @param {Locked[]} all
 * @param {Locked} more
 */
function addLocked(all, more) {
  const known = all.at(-1);
  if (known?.bucket !== more.bucket) return void all.push(more);
  known.versions += more.versions;
  known.legal_holds += more.legal_holds;
  if ((more.until ?? "") > (known.until ?? "")) known.until = more.until;
  known.keys = [...new Set([...known.keys, ...more.keys])].slice(0, NAMED_KEYS);
}

/** @param {Locked} locked */
function describeLocked({ versions, until, legal_holds: holds, keys }) {
  const reasons = [until && `retained until ${exactTime(until)}`, holds > 0 && `${number(holds)} with a legal hold`].filter(Boolean);
  return `${counted(versions, "version")}, including ${keys.join(", ")}: ${reasons.join("; ")}`;
}

/** @param {any} plan */
function describePlan({ buckets, bucket_names: names, buckets_with_lock: locks, ...plan }) {
  const identities = [counted(plan.users, "user"), counted(plan.groups, "group"), counted(plan.access_keys, "access key"), counted(plan.policies, "policy", "policies")];
  return [
    ["Buckets", `${names.join(", ") || "None"}${buckets > names.length ? ` and ${number(buckets - names.length)} more` : ""}`],
    ["Data", `${bytes(plan.bytes)} in ${counted(plan.versions, "version")} and ${counted(plan.uploads, "incomplete upload")}`],
    ["Access", [...identities, ...(plan.identity_providers > 0 ? [counted(plan.identity_providers, "identity provider")] : [])].join(", ")],
    ["Object Lock", locks > 0 && `Enabled for ${counted(locks, "bucket")}. Locked versions are kept.`],
  ];
}

/** @param {Props} props */
export function Purge({ tenant: { name, account }, close, reload }) {
  const url = path`/admin/v1/tenants/${name}/purge`;
  const plan = useLoad(() => ask("GET", url), []);
  const [progress, setProgress] = useState(/** @type {{ versions: number, buckets: number } | undefined} */ (undefined));
  const [remaining, setRemaining] = useState(/** @type {Locked[]} */ ([]));
  const closed = useUnmountSignal();
  useUnloadWarning(progress !== undefined);
  const purge = async () => {
    /** @type {Locked[]} */
    const locked = [];
    for (let after, versions = 0, buckets = 0; !closed.aborted; ) {
      setProgress({ versions, buckets });
      // The account number keeps a later tenant with the same name from being deleted.
      /** @type {{ done: boolean, next: string | null, deleted_versions: number, deleted_buckets: number, locked: Locked[] }} */
      const step = await ask("POST", url, { account, after });
      if (step.done) return tell(`Deleted tenant "${name}".`);
      for (const more of step.locked) addLocked(locked, more);
      [after, versions, buckets] = [step.next, versions + step.deleted_versions, buckets + step.deleted_buckets];
      if (after) continue;
      setRemaining(locked);
      throw new Error(`Tenant "${name}" still has locked versions. Everything else was deleted. Delete it again when the locks have ended.`);
    }
    throw new Error(`Stopped deleting tenant "${name}". Delete it again to continue.`);
  };
  const work = async () => {
    setRemaining([]);
    try {
      await purge();
    } catch (error) {
      await plan.reload();
      throw error;
    } finally {
      setProgress(undefined);
      await reload();
    }
  };
  const title = `Delete tenant "${name}" and all its data?`;
  if (!plan.data) return html`<${Dialog} title=${title} close=${close}><${LoadStatus} of=${plan} /><//>`;
  return html`<${Confirm} title=${title} action="Permanently delete" word=${name} close=${close} work=${work}>
    <${Properties} items=${describePlan(plan.data)} />
    <p>This cannot be undone. The tenant's monthly usage is kept. To keep its data, export it first:</p>
    <${ExportCommand} name=${name} />
    ${progress &&
    html`<${Bar} used=${progress.versions} limit=${plan.data.versions || undefined} label="Progress" />
      <p role="status">${counted(progress.versions, "version")} and ${counted(progress.buckets, "bucket")} deleted so far. Closing this dialog stops the deletion.</p>`}
    ${remaining.length > 0 && html`<section aria-label="What remains"><h3>What remains</h3><${Properties} items=${remaining.map((one) => [one.bucket, describeLocked(one)])} /></section>`}
  <//>`;
}
