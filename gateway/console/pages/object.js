// The side panel for one object: preview, properties, tags, versions and actions.

import { html, useEffect, useRef, useState } from "../vendor/htm-preact.js";
import { bytes, exactTime, time } from "../lib/format.js";
import { link } from "../lib/route.js";
import { deleteObjects, listVersions, readHead, readTags, readText, restoreVersion, shareLink, sign, writeTags } from "../lib/s3.js";
import { Code, Confirm, Dialog, Failure, Field, Icon, Loading, Switch, Tag, tell, useLoad, useWork } from "../lib/ui.js";

/** @typedef {import("../lib/s3.js").Version} Version */

const TEXT_BYTES = 64 << 10;

/** File extensions, for objects without a useful content type. */
const PICTURES = /\.(png|jpe?g|gif|webp|avif|bmp|ico)$/i;
const FILMS = /\.(mp4|m4v|webm|mov)$/i;
const SOUNDS = /\.(mp3|m4a|ogg|opus|wav|flac)$/i;
const TEXTS = /\.(txt|md|csv|tsv|json|jsonl|ya?ml|toml|xml|html?|css|m?js|ts|py|rs|go|sh|sql|log|ini|conf|env)$/i;

/**
 * @param {string} key
 * @param {string} type
 */
function kindOf(key, type) {
  if (type.startsWith("image/") || PICTURES.test(key)) return "image";
  if (type.startsWith("video/") || FILMS.test(key)) return "video";
  if (type.startsWith("audio/") || SOUNDS.test(key)) return "audio";
  return type.startsWith("text/") || /json|xml|yaml|javascript/.test(type) || TEXTS.test(key) ? "text" : "other";
}

/**
 * Images and media load from the S3 origin and cannot run scripts. Text is never rendered as markup.
 *
 * @param {{ bucket: string, name: string, version: string | undefined, type: string, size: number }} props
 */
function Preview({ bucket, name, version, type, size }) {
  const kind = size === 0 ? "other" : kindOf(name, type);
  const load = async () => {
    if (kind === "other") return "";
    if (kind === "text") return readText(bucket, name, version, TEXT_BYTES);
    return sign({ bucket, key: name, query: /** @type {Record<string, string>} */ (version ? { versionId: version } : {}) });
  };
  const { data, error, reload } = useLoad(load, [bucket, name, version, kind]);
  const [broken, setBroken] = useState(false);
  if (error || broken || kind === "other" || !data) return null;
  const failed = () => setBroken(true);
  if (kind === "image") return html`<div class="preview"><img src=${data} alt="" onError=${failed} /></div>`;
  if (kind === "video" || kind === "audio") return html`<div class="preview"><${Player} kind=${kind} url=${data} renew=${reload} failed=${failed} /></div>`;
  return html`<pre class="preview" tabindex="0">${data}</pre>${size > TEXT_BYTES && html`<p class="soft">Showing the first ${bytes(TEXT_BYTES)}.</p>`}`;
}

/**
 * Plays video or audio. The browser fetches it in ranges, and the presigned URL expires after a few minutes. The player then gets a
 * new URL and resumes at the same position.
 *
 * @param {{ kind: "video" | "audio", url: string, renew: () => Promise<void>, failed: () => void }} props
 */
function Player({ kind, url, renew, failed }) {
  const own = useRef(/** @type {HTMLMediaElement | null} */ (null));
  /** The position to resume at. Unplayable media fails before its metadata loads, and is not retried. */
  const stopped = useRef(/** @type {{ at: number, playing: boolean } | undefined} */ (undefined));
  const wasPlaying = useRef(false);
  const stop = () => {
    const player = own.current;
    const isKnown = player && player.readyState > 0;
    if (!isKnown || stopped.current) return failed();
    stopped.current = { at: player.currentTime, playing: wasPlaying.current };
    renew();
  };
  const goOn = () => {
    const [player, where] = [own.current, stopped.current];
    stopped.current = undefined;
    if (!player || !where) return;
    player.currentTime = where.at;
    if (where.playing) player.play().catch(() => {
      // The browser blocks autoplay until the user clicks.
    });
  };
  return html`<${kind}
    ref=${own}
    src=${url}
    controls
    preload="metadata"
    onError=${stop}
    onLoadedMetadata=${goOn}
    onPlay=${() => (wasPlaying.current = true)}
    onPause=${() => (wasPlaying.current = false)}
  ></${kind}>`;
}

const DAY = 86400;

/** @param {{ bucket: string, name: string, version: string | undefined, session: import("../lib/api.js").Session, close: () => void }} props */
function Share({ bucket, name, version, session, close }) {
  const [seconds, setSeconds] = useState(session.single_sign_on ? 3600 : DAY);
  const [download, setDownload] = useState(false);
  const { data, error } = useLoad(() => shareLink(bucket, name, { seconds, version, download }), [seconds, download]);
  return html`<${Dialog} title="Share with a presigned URL" close=${close}>
    <p>Anyone with the URL can read this object until the URL expires. It grants no other access.</p>
    <div class="pair">
      <${Field} label="Expires in">
        <select value=${seconds} onChange=${(/** @type {any} */ event) => setSeconds(Number(event.target.value))}>
          <option value=${3600}>1 hour</option>
          <option value=${DAY}>1 day</option>
          <option value=${7 * DAY}>7 days</option>
        </select>
      <//>
      <${Switch} on=${download} label="Download as an attachment" change=${setDownload} />
    </div>
    ${error && html`<${Failure} error=${error} />`} ${data ? html`<${Code} text=${data} />` : !error && html`<${Loading} />`}
    <p class="soft">${session.single_sign_on ? "The URL stops working when your session ends or you sign out." : `The URL stops working if access key ${session.access_key} is disabled.`}</p>
  <//>`;
}

/** @param {{ bucket: string, name: string, mayWrite: boolean }} props */
function Tags({ bucket, name, mayWrite }) {
  const { data, error, reload } = useLoad(() => readTags(bucket, name), [bucket, name]);
  const [busy, run] = useWork();
  const write = (/** @type {[string, string][]} */ tags) =>
    run(async () => {
      await writeTags(bucket, name, tags);
      await reload();
    });
  const add = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    const fields = new FormData(form);
    const [tag, value] = [String(fields.get("tag")).trim(), String(fields.get("value")).trim()];
    write([...(data ?? []).filter(([other]) => other !== tag), [tag, value]]);
    form.reset();
  };
  if (error || !data || (!mayWrite && data.length === 0)) return null;
  return html`<section>
    <h3>Tags</h3>
    <ul class="tags">
      ${data.map(
        ([tag, value]) =>
          html`<li key=${tag}>
            <span><b>${tag}</b> ${value}</span>
            ${mayWrite && html`<button class="quiet" aria-label=${`Remove tag ${tag}`} disabled=${busy} onClick=${() => write(data.filter(([other]) => other !== tag))}><${Icon} name="close" /></button>`}
          </li>`,
      )}
    </ul>
    ${mayWrite &&
    data.length < 10 &&
    html`<form class="inline" onSubmit=${add}>
      <input name="tag" aria-label="Tag key" placeholder="Key" required maxlength="128" autocomplete="off" />
      <input name="value" aria-label="Tag value" placeholder="Value" maxlength="256" autocomplete="off" />
      <button class="button" disabled=${busy}>Add</button>
    </form>`}
  </section>`;
}

/**
 * @param {{ bucket: string, name: string, can: string[], shown: string | undefined, show: (version: string | undefined) => void, changed: () => void }} props
 */
function Versions({ bucket, name, can, shown, show, changed }) {
  const load = async () => {
    const { versions } = await listVersions(bucket, { prefix: name });
    return versions.filter(({ key }) => key === name);
  };
  const { data, error, reload } = useLoad(load, [bucket, name]);
  const [busy, run] = useWork();
  const [doomed, setDoomed] = useState(/** @type {Version | undefined} */ (undefined));
  const restore = (/** @type {Version} */ version) =>
    run(async () => {
      await restoreVersion(bucket, name, version.id);
      tell(`Restored the version from ${time(version.modified)}.`);
      show(undefined);
      await reload();
      changed();
    });
  const remove = async () => {
    const left = await deleteObjects(bucket, doomed ? [doomed] : []);
    if (left.length > 0) throw new Error(left[0].message);
    show(undefined);
    await reload();
    changed();
  };
  // Hide the list if the object has only one version.
  if (error || !data || data.length < 2) return null;
  return html`<section>
    <h3>Versions</h3>
    <ul class="versions">
      ${data.map((version) => {
        const isShown = (shown ?? data.find(({ latest }) => latest)?.id) === version.id;
        return html`<li key=${version.id} class=${isShown ? "shown" : ""}>
          <button class="row" disabled=${version.marker} onClick=${() => show(version.latest ? undefined : version.id)} title=${exactTime(version.modified)}>
            <span>${exactTime(version.modified)}</span><small>${version.marker ? "Delete marker" : bytes(version.size)}${version.latest ? " · current version" : ""}</small>
          </button>
          ${!version.latest &&
          !version.marker &&
          can.includes("s3:PutObject") &&
          html`<button class="button" disabled=${busy} onClick=${() => restore(version)}>Restore</button>`}
          ${can.includes("s3:DeleteObjectVersion") &&
          html`<button class="quiet" aria-label=${`Permanently delete the version from ${exactTime(version.modified)}`} onClick=${() => setDoomed(version)}><${Icon} name="trash" /></button>`}
        </li>`;
      })}
    </ul>
    ${doomed &&
    html`<${Confirm} title="Permanently delete this version?" action="Permanently delete" close=${() => setDoomed(undefined)} work=${remove}>
      <p>The version from ${exactTime(doomed.modified)} will be deleted. This cannot be undone.</p>
    <//>`}
  </section>`;
}

/** @param {{ head: Record<string, string> }} props */
function Facts({ head }) {
  const own = Object.entries(head).filter(([name]) => name.startsWith("x-amz-meta-"));
  /** @type {[string, string | undefined][]} */
  const facts = [
    ["Size", bytes(Number(head["content-length"] ?? 0))],
    ["Content type", head["content-type"]],
    ["Last modified", head["last-modified"] && exactTime(head["last-modified"])],
    ["ETag", head.etag?.replaceAll('"', "")],
    ["Encryption", head["x-amz-server-side-encryption"]],
    ["Retain until", head["x-amz-object-lock-retain-until-date"] && exactTime(head["x-amz-object-lock-retain-until-date"])],
    ["Expires", head["x-amz-expiration"]?.match(/expiry-date="([^"]+)"/)?.[1]],
    ...own.map(([name, value]) => /** @type {[string, string]} */ ([name.slice("x-amz-meta-".length), value])),
  ];
  return html`<dl>
    ${facts.filter(([, value]) => value).map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}
  </dl>`;
}

/**
 * @param {{ bucket: string, name: string, can: string[], session: import("../lib/api.js").Session, close: () => void, changed: () => void }} props
 */
export function ObjectPanel({ bucket, name, can, session, close, changed }) {
  const [version, setVersion] = useState(/** @type {string | undefined} */ (undefined));
  const [dialog, setDialog] = useState("");
  const { data: head, error, reload } = useLoad(() => readHead(bucket, name, version), [bucket, name, version]);
  const title = useRef(/** @type {HTMLElement | null} */ (null));
  const [, run] = useWork();
  useEffect(() => {
    title.current?.focus({ preventScroll: true });
    const escape = (/** @type {KeyboardEvent} */ event) => {
      if (event.key === "Escape" && !document.querySelector("dialog[open]")) close();
    };
    addEventListener("keydown", escape);
    return () => removeEventListener("keydown", escape);
  }, []);
  const short = name.split("/").pop() || name;
  const of = /** @type {Record<string, string>} */ (version ? { versionId: version } : {});
  const download = () =>
    run(async () => {
      const query = { ...of, "response-content-disposition": `attachment; filename*=UTF-8''${encodeURIComponent(short)}` };
      location.assign(await sign({ bucket, key: name, query }));
    });
  const open = () =>
    run(async () => {
      // Open the tab before awaiting the response, so that the pop-up blocker allows it.
      const tab = window.open("about:blank");
      const url = await sign({ bucket, key: name, query: of });
      if (!tab) return location.assign(url);
      tab.opener = null;
      tab.location.replace(url);
    });
  const remove = async () => {
    const left = await deleteObjects(bucket, [{ key: name }]);
    if (left.length > 0) throw new Error(left[0].message);
    tell(`Deleted "${short}".`);
    changed();
    close();
  };
  return html`<aside class="panel" aria-label=${name}>
    <header>
      <h2 ref=${title} tabindex="-1">${short}</h2>
      <button class="quiet" aria-label="Close" onClick=${close}><${Icon} name="close" /></button>
    </header>
    ${error && html`<${Failure} error=${error} retry=${reload} />`} ${!head && !error && html`<${Loading} />`}
    ${head &&
    html`${version && html`<p><${Tag} text="Noncurrent version" /></p>`}
      <${Preview} bucket=${bucket} name=${name} version=${version} type=${head["content-type"] ?? ""} size=${Number(head["content-length"] ?? 0)} />
      <div class="actions">
        <button class="button primary" onClick=${download}><${Icon} name="download" />Download</button>
        <button class="button" onClick=${open}><${Icon} name="eye" />Open</button>
        <button class="button" onClick=${() => setDialog("share")}><${Icon} name="link" />Share</button>
        ${can.includes("s3:DeleteObject") && !version && html`<button class="quiet" aria-label="Delete" onClick=${() => setDialog("remove")}><${Icon} name="trash" /></button>`}
      </div>
      <${Facts} head=${head} />
      ${session.can.includes("minikv:ManageUsers") &&
      html`<p><a href=${link("policies", "", { show: "who", resource: `${bucket}/${name}` })}>Check who has access</a></p>`}
      ${can.includes("s3:GetObjectTagging") && !version && html`<${Tags} bucket=${bucket} name=${name} mayWrite=${can.includes("s3:PutObjectTagging")} />`}`}
    ${can.includes("s3:ListBucketVersions") &&
    html`<${Versions} bucket=${bucket} name=${name} can=${can} shown=${version} show=${setVersion} changed=${changed} />`}
    ${dialog === "share" && html`<${Share} bucket=${bucket} name=${name} version=${version} session=${session} close=${() => setDialog("")} />`}
    ${dialog === "remove" &&
    html`<${Confirm} title=${`Delete ${short}?`} action="Delete" close=${() => setDialog("")} work=${remove}>
      <p>If versioning is enabled, you can restore the object later. Otherwise, it is permanently deleted.</p>
    <//>`}
  </aside>`;
}
