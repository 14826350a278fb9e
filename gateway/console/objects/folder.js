// The page of a folder: its header, and uploads.
//
// Elsewhere: the current objects (`contents`), the deleted ones (`deleted`), and drag and drop (`drop`).

import { html, useRef, useState } from "../vendor/htm-preact.js";
import { Refused, ask, path } from "../lib/api.js";
import { Form } from "../lib/dialogs.js";
import { visible } from "../lib/format.js";
import { Icon } from "../lib/icons.js";
import { go, link } from "../lib/route.js";
import { checksum, s3 } from "../lib/s3.js";
import { Empty, Field, LoadStatus, Menu, Switch, tell, tellError, useLoad } from "../lib/ui.js";
import { upload } from "../lib/uploads.js";
import { hasSettings } from "../settings/page.js";
import { Contents } from "./contents.js";
import { isPreconditionFailure } from "./copy.js";
import { Crumbs } from "./crumbs.js";
import { Deleted } from "./deleted.js";
import { downloadItems } from "./download.js";
import { DropZone } from "./drop.js";
import { FolderSize } from "./size.js";

/** @param {{ bucket: string, prefix: string, close: () => void }} props */
function NewFolder({ bucket, prefix, close }) {
  const send = async (/** @type {Record<string, string>} */ { name }) => {
    const trimmed = name.replace(/^[\s/]+|[\s/]+$/g, "");
    if (!trimmed) throw new Error("Enter a name for the folder.");
    const key = `${prefix}${trimmed}/`;
    try {
      // S3 has no folders. An empty object with the folder's name keeps it listed.
      await s3({ method: "PUT", bucket, key, headers: { "if-none-match": "*", ...(await checksum("")) } });
    } catch (error) {
      // A policy may allow only certain files.
      if (error instanceof Refused && error.code === "AccessDenied") tell("You may not store an empty folder here. It appears with its first upload.");
      else if (!isPreconditionFailure(error)) throw error;
    }
    close();
    go(link("buckets", `${bucket}/${key}`));
  };
  return html`<${Form} title="Create folder" action="Create" close=${close} send=${send}>
    <${Field} label="Folder name"><input name="name" required autofocus autocomplete="off" /><//>
  <//>`;
}

/** @param {{ bucket: string, prefix: string, folders: string[] }} props */
function UsableFolders({ bucket, prefix, folders }) {
  const row = (/** @type {string} */ folder) =>
    html`<tr key=${folder}>
      <th scope="row"><a class="row" href=${link("buckets", `${bucket}/${folder}`)}><${Icon} name="folder" /><span class="name">${visible(folder.slice(prefix.length))}</span></a></th>
    </tr>`;
  return html`<table class="list"><thead><tr><th>Folders that you have access to</th></tr></thead><tbody>${folders.map(row)}</tbody></table>`;
}

/**
 * @param {{ bucket: string, prefix: string, query: Record<string, string>, session: import("../lib/api.js").Session }} props
 */
export function Folder({ bucket, prefix, query, session }) {
  const [creates, setCreates] = useState(false);
  const [measures, setMeasures] = useState(false);
  const fileInput = useRef(/** @type {HTMLInputElement | null} */ (null));
  const folderInput = useRef(/** @type {HTMLInputElement | null} */ (null));
  const rights = useLoad(() => ask("GET", path`/console/v1/rights?bucket=${bucket}&prefix=${prefix}`), [bucket, prefix]);
  /** @type {string[]} */
  const can = rights.data?.can ?? [];
  const may = (/** @type {string} */ action) => can.includes(`s3:${action}`);
  const mayWrite = may("PutObject");
  const add = (/** @type {import("./drop.js").NamedFile[]} */ files) => upload(bucket, files.map(({ name, file }) => ({ key: prefix + name, file })));
  const chosen = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    add([...(target.files ?? [])].map((file) => ({ name: file.webkitRelativePath || file.name, file })));
    target.value = "";
  };
  const view = (/** @type {string} */ show) => link("buckets", `${bucket}/${prefix}`, { show });
  const showsDeleted = query.show === "deleted";
  const invitation = html`<p>Drag and drop files or folders here to upload them.</p>
    <div class="actions">
      <button class="button primary" onClick=${() => fileInput.current?.click()}>Choose files</button>
      <button class="button" onClick=${() => folderInput.current?.click()}>Choose folder</button>
    </div>`;
  const unlisted = () => {
    if (rights.data.folders) return html`<${UsableFolders} bucket=${bucket} prefix=${prefix} folders=${rights.data.folders} />`;
    if (mayWrite) return html`<${Empty} title="You can upload objects but not list them" icon="upload">${invitation}<//>`;
    return may("GetObject") && html`<${Empty} title="You can download objects but not list them" icon="folder"><p>Use an S3 client, or ask your administrator for read-only access to this bucket.</p><//>`;
  };
  const body = () => {
    if (!rights.data) return html`<${LoadStatus} of=${rights} />`;
    if (showsDeleted) return html`<${Deleted} bucket=${bucket} prefix=${prefix} object=${query.object} can=${can} session=${session} />`;
    return html`<${Contents} bucket=${bucket} prefix=${prefix} object=${query.object} can=${can} session=${session} unlisted=${unlisted()}>
      <${Empty} title="No objects yet" icon="folder">${mayWrite ? invitation : html`<p>You do not have permission to upload to this folder.</p>`}<//>
    <//>`;
  };
  return html`<div class=${query.object ? "folder beside" : "folder"}>
    <header class="head">
      <${Crumbs} bucket=${bucket} prefix=${prefix} query=${showsDeleted ? { show: "deleted" } : {}} />
      <div class="actions">
        ${may("ListBucketVersions") && html`<${Switch} on=${showsDeleted} label="Show deleted" change=${(/** @type {boolean} */ on) => go(view(on ? "deleted" : ""))} />`}
        ${hasSettings(can) && html`<a class="button" href=${view("settings")} aria-label="Settings"><${Icon} name="settings" /><span class="wide">Settings</span></a>`}
        <${Menu}
          label="More"
          items=${[
            mayWrite && ["Upload folder", () => folderInput.current?.click()],
            mayWrite && ["Create folder", () => setCreates(true)],
            may("ListBucket") && may("GetObject") && ["Download folder as ZIP", () => downloadItems(bucket, prefix, [{ key: prefix, folder: true }]).catch(tellError)],
            may("ListBucket") && ["Calculate size", () => setMeasures(true)],
            may("ListBucketVersions") && ["Restore to a point in time", () => go(view("rewind"))],
            may("ListBucketVersions") && ["Snapshots", () => go(link("buckets", `${bucket}/`, { show: "settings", tab: "snapshots" }))],
            may("ListBucket") && ["Watch changes", () => go(view("changes"))],
          ]}
        />
        ${mayWrite &&
        html`<button class="button primary" aria-label="Upload" onClick=${() => fileInput.current?.click()}><${Icon} name="upload" /><span class="wide">Upload</span></button>
          <input ref=${fileInput} type="file" multiple hidden onChange=${chosen} />
          <input ref=${folderInput} type="file" webkitdirectory hidden onChange=${chosen} />`}
      </div>
    </header>
    ${body()}
    ${rights.data && html`<${DropZone} destination=${prefix || bucket} add=${mayWrite && add} />`}
    ${creates && html`<${NewFolder} bucket=${bucket} prefix=${prefix} close=${() => setCreates(false)} />`}
    ${measures && html`<${FolderSize} bucket=${bucket} prefix=${prefix} may=${may} close=${() => setMeasures(false)} />`}
  </div>`;
}
