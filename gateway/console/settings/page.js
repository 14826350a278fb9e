// A bucket's settings: cards in tabs. A card appears only if the user may read its setting.

import { html } from "../vendor/htm-preact.js";
import { ask, path } from "../lib/api.js";
import { Icon } from "../lib/icons.js";
import { go, link } from "../lib/route.js";
import { Head, LoadStatus, Tabs, useLoad } from "../lib/ui.js";
import { CorsCard } from "./cors.js";
import { DeletionCard } from "./deletion.js";
import { EncryptionCard } from "./encryption.js";
import { LifecycleCard } from "./lifecycle.js";
import { LoggingCard } from "./logging.js";
import { NotificationsCard } from "./notifications.js";
import { ObjectLockCard } from "./object-lock.js";
import { PolicyCard } from "./policy.js";
import { ReplicationCard } from "./replication.js";
import { SnapshotCards } from "./snapshots.js";
import { CompressionCard, QuotaCard } from "./storage.js";
import { TagsCard } from "./tags.js";
import { VersioningCard } from "./versioning.js";
import { WebsiteCard } from "./website.js";

/**
 * Each card is listed with the permissions that show it: S3 actions, server-level actions, or "root".
 *
 * @type {{ name: string, label: string, cards: [(props: import("./card.js").CardProps) => unknown, ...string[]][] }[]}
 */
const TABS = [
  {
    name: "general",
    label: "General",
    cards: [
      [VersioningCard, "s3:GetBucketVersioning"],
      [ObjectLockCard, "s3:GetBucketObjectLockConfiguration"],
      [EncryptionCard, "s3:GetEncryptionConfiguration"],
      [CompressionCard, "root"],
      [QuotaCard, "minikv:ReadUsage"],
      [TagsCard, "s3:GetBucketTagging"],
      [DeletionCard, "s3:DeleteBucket"],
    ],
  },
  { name: "permissions", label: "Permissions", cards: [[PolicyCard, "s3:GetBucketPolicy", "s3:ListBucket"], [CorsCard, "s3:GetBucketCORS"]] },
  { name: "lifecycle", label: "Lifecycle", cards: [[LifecycleCard, "s3:GetLifecycleConfiguration"]] },
  { name: "snapshots", label: "Snapshots", cards: [[SnapshotCards, "s3:ListBucketVersions"]] },
  { name: "events", label: "Events", cards: [[NotificationsCard, "s3:GetBucketNotification"], [LoggingCard, "s3:GetBucketLogging"]] },
  { name: "replication", label: "Replication", cards: [[ReplicationCard, "s3:GetReplicationConfiguration"]] },
  { name: "website", label: "Website", cards: [[WebsiteCard, "s3:GetBucketWebsite"]] },
];

/** @param {string[]} permissions */
function allowedTabs(permissions) {
  const tabs = TABS.map((tab) => ({ ...tab, cards: tab.cards.filter(([, ...needs]) => needs.some((need) => permissions.includes(need))) }));
  return tabs.filter(({ cards }) => cards.length > 0);
}

/** @param {string[]} can the allowed actions on the bucket */
export function hasSettings(can) {
  return allowedTabs(can).length > 0;
}

/** @param {{ bucket: string, tab?: string, session: import("../lib/api.js").Session }} props */
export function Settings({ bucket, tab, session }) {
  const rights = useLoad(() => ask("GET", path`/console/v1/rights?bucket=${bucket}`), [bucket]);
  const may = (/** @type {string} */ action) => rights.data.can.includes(`s3:${action}`);
  const tabs = rights.data ? allowedTabs([...rights.data.can, ...session.can, ...(session.root ? ["root"] : [])]) : [];
  const open = tabs.find(({ name }) => name === tab) ?? tabs.at(0);
  const choose = (/** @type {string} */ name) => go(link("buckets", `${bucket}/`, { show: "settings", tab: name }));
  return html`<${Head} title=${`Settings for ${bucket}`}>
      <a class="button" href=${link("buckets", `${bucket}/`)}><${Icon} name="back" />Objects</a>
    <//>
    <${LoadStatus} of=${rights} />
    ${rights.data && !open && html`<p>You do not have permission to view this bucket's settings.</p>`}
    ${open &&
    html`<${Tabs} label="Settings" tabs=${tabs.map(({ name, label }) => [name, label])} open=${open.name} choose=${choose} />
      <div key=${open.name} role="tabpanel" aria-label=${open.label} class=${open.name === "general" ? "columns" : ""}>
        ${open.cards.map(([card]) => html`<${card} key=${card.name} bucket=${bucket} may=${may} session=${session} />`)}
      </div>`}`;
}
