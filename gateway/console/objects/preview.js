// The preview of an image, video, audio file, PDF or text.

import { html, useRef, useState } from "../vendor/htm-preact.js";
import { bytes, visible } from "../lib/format.js";
import { readDecodedStart, readStart, sign, versionQuery } from "../lib/s3.js";
import { useLoad } from "../lib/ui.js";
import { decodeText } from "./encoding.js";

const OTHER_ENCODING = "Some bytes are not text in this encoding. If the object is not in UTF-8, name its charset in Content-Type, such as text/plain; charset=windows-1252.";
const TEXT_BYTES = 64 << 10;

/** Overrides the stored content type, so that a web page named "x.pdf" is not rendered in the frame. */
const AS_PDF = { "response-content-type": "application/pdf", "response-content-disposition": "inline" };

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
  if (type.startsWith("application/pdf") || /\.pdf$/i.test(key)) return navigator.pdfViewerEnabled ? "pdf" : "other";
  if (type.startsWith("image/") || PICTURES.test(key)) return "image";
  if (type.startsWith("video/") || FILMS.test(key)) return "video";
  if (type.startsWith("audio/") || SOUNDS.test(key)) return "audio";
  return type.startsWith("text/") || /json|\bxml\b|yaml|javascript/.test(type) || TEXTS.test(key) ? "text" : "other";
}

/**
 * Images and media load from the S3 origin and cannot run scripts. Text is never rendered as markup.
 *
 * @param {{ bucket: string, name: string, version: string | undefined, head: Record<string, string>, fallback?: unknown }} props
 *   `fallback` is shown for a type that has no preview
 */
export function Preview({ bucket, name, version, head, fallback = null }) {
  const [type, size] = [head["content-type"] ?? "", Number(head["content-length"] ?? 0)];
  const kind = size === 0 ? "other" : kindOf(name, type);
  const [isTruncated, setTruncated] = useState(false);
  const load = async () => {
    if (kind === "other") return "";
    if (kind === "text") {
      const decoded = "content-encoding" in head && (await readDecodedStart(bucket, name, version, TEXT_BYTES + 1));
      const start = decoded || (await readStart(bucket, name, version, TEXT_BYTES + 1));
      setTruncated(start.length > TEXT_BYTES);
      return decodeText(start.subarray(0, TEXT_BYTES), type, start.length > TEXT_BYTES);
    }
    return sign({ bucket, key: name, query: { ...versionQuery(version), ...(kind === "pdf" && AS_PDF) } });
  };
  const { data, error, reload } = useLoad(load, [bucket, name, version, kind]);
  const [broken, setBroken] = useState(false);
  if (error || broken) return html`<p class="soft">The preview is not available. ${visible(error?.message ?? "The browser cannot display this format.")}</p>`;
  if (kind === "other") return fallback;
  if (!data) return null;
  if (kind === "pdf") return html`<iframe class="preview" title="PDF preview" src=${`${data}#toolbar=0&view=FitH`}></iframe>`;
  const failed = () => setBroken(true);
  if (kind === "image") return html`<div class="preview"><img src=${data} alt="" onError=${failed} /></div>`;
  if (kind === "video" || kind === "audio") return html`<div class="preview"><${Player} kind=${kind} url=${data} renew=${reload} failed=${failed} /></div>`;
  const isUnreadable = data.includes("\ufffd") || data.includes("\0");
  return html`<pre class="preview" tabindex="0">${data}</pre>${isUnreadable && html`<p class="soft">${OTHER_ENCODING}</p>`}${isTruncated && html`<p class="soft">Showing the first ${bytes(TEXT_BYTES)}.</p>`}`;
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
  const resume = () => {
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
    onLoadedMetadata=${resume}
    onPlay=${() => (wasPlaying.current = true)}
    onPause=${() => (wasPlaying.current = false)}
  ></${kind}>`;
}
