// The side panel for one object: preview, properties, tags, versions and actions.

import { html, useEffect, useState } from "../vendor/htm-preact.js";
import { baseName, bytes, duration, exactTime, preciseTime, visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { link } from "../lib/route.js";
import { readHead, sign, versionQuery } from "../lib/s3.js";
import { Failure, Loading, Menu, PanelHeader, Properties, Tag, useLoad, useWork } from "../lib/ui.js";
import { whenUploaded } from "../lib/uploads.js";
import { downloadObject } from "./download.js";
import { ObjectLock } from "./lock.js";
import { Metadata } from "./metadata.js";
import { Preview } from "./preview.js";
import { Share } from "./share.js";
import { Tags } from "./tags.js";
import { Versions } from "./versions.js";
import { Viewer } from "./viewer.js";

/** @param {{ head: Record<string, string>, listed?: string }} props `listed` is the object's time in the listing. Unlike the header, it has milliseconds. */
function Facts({ head, listed }) {
  const modified = head["last-modified"];
  /** @type {[string, string | undefined][]} */
  const facts = [
    ["Size", bytes(Number(head["content-length"] ?? 0))],
    ["Last modified", listed && new Date(listed).toUTCString() === modified ? preciseTime(listed) : modified && exactTime(modified)],
    ["ETag", head.etag?.replaceAll('"', "")],
    ["Revision", head["x-minikv-revision"]],
    ["TTL", head["x-minikv-ttl-ms"] && `${duration(Number(head["x-minikv-ttl-ms"]) / 1000)} left`],
    ["Encryption", head["x-amz-server-side-encryption"]],
    ["Version ID", head["x-amz-version-id"]],
    ["Storage class", head["x-amz-storage-class"]],
    ["Expires", head["x-amz-expiration"]?.match(/expiry-date="([^"]+)"/)?.[1]],
  ];
  return html`<${Properties} items=${facts} />`;
}

/**
 * @param {{ bucket: string, name: string, lastVersion?: string, can: string[], session: import("../lib/api.js").Session, listing: import("./listing.js").Listing, close: () => void, show: (key: string) => void, act: (dialog: string, version?: string) => void }} props
 *   `lastVersion` is set for a deleted object. `show` opens another object's panel. `act` opens one of the folder's dialogs for this object
 */
export function ObjectPanel({ bucket, name, lastVersion, can, session, listing, close, show, act }) {
  const [chosen, setVersion] = useState(/** @type {string | undefined} */ (undefined));
  const version = chosen ?? lastVersion;
  const [dialog, setDialog] = useState("");
  const [revision, setRevision] = useState(0);
  const { data: head, error, reload } = useLoad(() => readHead(bucket, name, version), [bucket, name, version, revision]);
  const refresh = () => setRevision((count) => count + 1);
  const replaced = () => {
    refresh();
    listing.reload();
  };
  useEffect(() => whenUploaded((of, key) => of === bucket && key === name && refresh()), []);
  const [mayWrite, mayDelete] = [can.includes("s3:PutObject"), can.includes("s3:DeleteObject")];
  const mayRestore = lastVersion !== undefined && can.includes("s3:DeleteObjectVersion");
  const [, run] = useWork();
  useEffect(() => {
    const escape = (/** @type {KeyboardEvent} */ event) => {
      if (event.key === "Escape" && !document.querySelector("dialog[open]")) close();
    };
    addEventListener("keydown", escape);
    return () => removeEventListener("keydown", escape);
  }, []);
  const download = () => run(() => downloadObject(bucket, name, version));
  const open = () =>
    run(async () => {
      // Open the tab before awaiting the response, so that the pop-up blocker allows it.
      const tab = window.open("about:blank");
      const url = await sign({ bucket, key: name, query: versionQuery(version) });
      if (!tab) return location.assign(url);
      tab.opener = null;
      tab.location.replace(url);
    });
  const closeViewer = (/** @type {string} */ last) => {
    setDialog("");
    show(last);
  };
  return html`<aside class="panel" aria-label=${visible(name)}>
    <${PanelHeader} title=${visible(baseName(name))} close=${close}>
      <button class="quiet" aria-label="Large preview" title="Large preview" onClick=${() => setDialog("viewer")}><${Icon} name="enlarge" /></button>
    <//>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!head && !error && html`<${Loading} />`}
    ${head &&
    html`${version && html`<p><${Tag} text=${lastVersion ? "Deleted object" : "Noncurrent version"} /></p>`}
      ${dialog !== "viewer" && html`<${Preview} key=${head.etag} bucket=${bucket} name=${name} version=${version} head=${head} />`}
      <div class="actions">
        <button class="button primary" onClick=${download}><${Icon} name="download" />Download</button>
        <button class="button" onClick=${() => setDialog("share")}><${Icon} name="link" />Share</button>
        <${Menu}
          label="Actions"
          items=${[
            ["Open in new tab", open],
            mayRestore && ["Restore", () => act("restore")],
            mayRestore && ["Permanently delete", () => act("purge", lastVersion)],
            !version && ["Copy", () => act("copy")],
            !version && mayDelete && ["Move", () => act("move")],
            !version && mayDelete && mayWrite && ["Rename", () => act("rename")],
            !version && mayDelete && ["Delete", () => act("delete")],
          ]}
        />
      </div>
      <${Facts} head=${head} listed=${version ? undefined : listing.entries?.find(({ key }) => key === name)?.modified} />
      ${session.can.includes("minikv:ManageUsers") &&
      html`<p><a href=${link("policies", "", { show: "who", resource: `${bucket}/${name}` })}>Check who has access</a></p>`}
      <${Metadata} bucket=${bucket} name=${name} head=${head} mayWrite=${mayWrite && !version} changed=${replaced} />
      <${ObjectLock} bucket=${bucket} name=${name} head=${head} can=${can} changed=${reload} />
      ${can.includes("s3:GetObjectTagging") && !version && html`<${Tags} bucket=${bucket} name=${name} mayWrite=${can.includes("s3:PutObjectTagging")} />`}`}
    ${can.includes("s3:ListBucketVersions") &&
    html`<${Versions} key=${revision} bucket=${bucket} name=${name} can=${can} shown=${version} show=${setVersion} changed=${replaced} />`}
    ${dialog === "share" && html`<${Share} bucket=${bucket} name=${name} version=${version} session=${session} close=${() => setDialog("")} />`}
    ${dialog === "viewer" && html`<${Viewer} bucket=${bucket} first=${name} version=${version} listing=${listing} close=${closeViewer} />`}
  </aside>`;
}
