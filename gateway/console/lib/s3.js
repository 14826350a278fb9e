// Requests to the S3 port. The HTTP port presigns each one and the browser sends it directly, so objects never pass through the console's origin.

import { advised } from "./advice.js";
import { Refused, ask, path } from "./api.js";

/**
 * @typedef {object} Wanted
 * @property {string} [method]
 * @property {string} [bucket]
 * @property {string} [key]
 * @property {Record<string, string>} [query]
 * @property {Record<string, string>} [headers] only x-amz-… headers are signed
 * @property {XMLHttpRequestBodyInit} [body]
 * @property {AbortSignal} [signal]
 * @property {(sent: number) => void} [progress] reports the bytes of the body sent so far
 * @property {"document" | "arraybuffer"} [as]
 * @property {string} [url] the presigned URL, if the request has been signed already
 */

/** @type {string} */
let address = "the S3 endpoint";

/** @param {string | null} url of the S3 endpoint */
export function setAddress(url) {
  if (url) address = url;
}

export function s3Address() {
  return address;
}

/** @type {Record<number, string>} for responses without an error document */
const STATUS_MESSAGES = { 403: "Access denied.", 404: "The object does not exist." };

let objectReads = 0;

/** Whether a browser would rewrite the key in a URL. @param {string} key */
export function hasDotSegment(key) {
  return /(^|\/)\.\.?(\/|$)/.test(key);
}

/**
 * @param {string | undefined} version
 * @returns {Record<string, string>}
 */
export function versionQuery(version) {
  return version ? { versionId: version } : {};
}

/**
 * @param {Wanted} wanted
 * @returns {Promise<string>} a presigned URL, valid for a few minutes
 */
export async function sign({ method = "GET", bucket, key, query, headers = {}, signal }) {
  if (hasDotSegment(key ?? "")) throw new Error(`Browsers cannot address "${key}", because its path contains "." or "..". Use the minikv command.`);
  // URLs signed in the same second are equal, so the browser's cache could return an object that has just been replaced.
  if (key && ["GET", "HEAD"].includes(method)) query = { ...query, "x-id": String(++objectReads) };
  const signed = Object.entries(headers).filter(([name]) => name.startsWith("x-amz-"));
  const wanted = { method, bucket, key, query, headers: Object.fromEntries(signed) };
  return (await ask("POST", "/console/v1/sign", wanted, signal)).url;
}

/**
 * Uses XMLHttpRequest because fetch does not report upload progress, and Trusted Types forbids parsing a string as XML.
 *
 * @param {Wanted} wanted
 * @returns {Promise<XMLHttpRequest>}
 */
export async function s3(wanted) {
  const { method = "GET", headers = {}, body, signal, progress, as = "document" } = wanted;
  const url = wanted.url ?? (await sign(wanted));
  signal?.throwIfAborted();
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open(method, url);
    request.responseType = as;
    if (as === "document") request.overrideMimeType("application/xml");
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    // Browsers add their own Cache-Control to a conditional request that has none, and S3 would store it with the object.
    if (method === "PUT" && ("if-match" in headers || "if-none-match" in headers) && !("cache-control" in headers)) request.setRequestHeader("cache-control", "");
    const stop = () => request.abort();
    signal?.addEventListener("abort", stop);
    if (progress) request.upload.onprogress = (event) => progress(event.loaded);
    request.onabort = () => reject(new DOMException("stopped", "AbortError"));
    request.onerror = () =>
      reject(new Refused("S3Unreachable", `Cannot connect to ${address}, which serves S3 requests.`, 0));
    request.onload = () => {
      if (request.status < 400) return resolve(request);
      const xml = as === "document" ? request.responseXML : null;
      const said = (/** @type {string} */ name) => xml?.querySelector(name)?.textContent || undefined;
      const message = said("Message") ?? STATUS_MESSAGES[request.status] ?? `${address} returned HTTP ${request.status}.`;
      reject(new Refused(said("Code") ?? `Status${request.status}`, advised({ message, kind: said("Kind"), cause: said("Cause") }), request.status));
    };
    request.onloadend = () => signal?.removeEventListener("abort", stop);
    request.send(body ?? null);
  });
}

/** @param {XMLHttpRequest} request */
export function root(request) {
  return request.responseXML?.documentElement ?? document.createElement("nothing");
}

/**
 * The text of a child element.
 *
 * @param {Element} element
 * @param {string} name
 */
function text(element, name) {
  for (let child = element.firstElementChild; child; child = child.nextElementSibling) if (child.localName === name) return child.textContent ?? "";
  return "";
}

/**
 * @param {Element} element
 * @param {string} name
 */
function children(element, name) {
  return [...element.children].filter((child) => child.localName === name);
}

/** @param {string} name encoded by `encoding-type=url`, because XML cannot represent every character */
function decoded(name) {
  return decodeURIComponent(name.replaceAll("+", " "));
}

/** @param {string} value */
export function escaped(value) {
  return value.replace(/[&<>"\r]/g, (sign) => `&#${sign.charCodeAt(0)};`);
}

/**
 * The SHA-256 checksum header that S3 requires for batch and configuration requests, and for locked objects.
 *
 * @param {string | Blob} body
 */
export async function checksum(body) {
  const hash = await crypto.subtle.digest("SHA-256", typeof body === "string" ? new TextEncoder().encode(body) : await body.arrayBuffer());
  return { "x-amz-checksum-sha256": btoa(String.fromCharCode(...new Uint8Array(hash))) };
}

// ---- buckets ----

/** The buckets that the user may use, even if it may not call ListBuckets. */
export async function listBuckets() {
  /** @type {{ buckets: { name: string, created: string }[] }} */
  const { buckets } = await ask("GET", "/console/v1/buckets");
  return buckets.sort((one, other) => (one.name < other.name ? -1 : 1));
}

/**
 * @param {string} bucket
 * @param {boolean} withLock
 */
export async function createBucket(bucket, withLock) {
  await s3({ method: "PUT", bucket, headers: withLock ? { "x-amz-bucket-object-lock-enabled": "true" } : {} });
}

/** @param {string} bucket */
export async function deleteBucket(bucket) {
  await s3({ method: "DELETE", bucket });
}

/**
 * @param {string} bucket
 * @returns {Promise<"" | "Enabled" | "Suspended">}
 */
export async function readVersioning(bucket) {
  const found = root(await s3({ bucket, query: { versioning: "" } }));
  return /** @type {"" | "Enabled" | "Suspended"} */ (text(found, "Status"));
}

/**
 * @param {string} bucket
 * @param {boolean} on
 */
export async function setVersioning(bucket, on) {
  const status = on ? "Enabled" : "Suspended";
  const body = `<VersioningConfiguration><Status>${status}</Status></VersioningConfiguration>`;
  await s3({ method: "PUT", bucket, query: { versioning: "" }, body, headers: await checksum(body) });
}

/**
 * Whether an element is in one of a bucket's configurations. `false` if the user may not read it.
 *
 * @param {string} bucket
 * @param {string} resource
 * @param {string} element
 */
export async function isConfigured(bucket, resource, element) {
  try {
    return root(await s3({ bucket, query: { [resource]: "" } })).querySelector(element) !== null;
  } catch (error) {
    if (error instanceof Refused && [403, 404].includes(error.status)) return false;
    throw error;
  }
}

// ---- objects ----

/**
 * @typedef {object} Entry
 * @property {string} key the full key, or the full prefix of a folder
 * @property {boolean} folder
 * @property {number} size
 * @property {string} modified
 * @property {string} [version] set if the entry is not the current version
 */

/**
 * Lists one page of a folder.
 *
 * @param {string} bucket
 * @param {{ prefix: string, after?: string, folders?: boolean, limit?: number, signal?: AbortSignal }} options
 * @returns {Promise<{ entries: Entry[], next: string | undefined }>}
 */
export async function listObjects(bucket, { prefix, after, folders = true, limit = 1000, signal }) {
  /** @type {Record<string, string>} */
  const query = { "list-type": "2", "encoding-type": "url", "max-keys": String(limit), prefix };
  if (folders) query.delimiter = "/";
  if (after) query["continuation-token"] = after;
  const found = root(await s3({ bucket, query, signal }));
  /** @type {Entry[]} */
  const entries = [];
  for (const element of found.children) {
    if (element.localName === "CommonPrefixes") {
      entries.push({ key: decoded(text(element, "Prefix")), folder: true, size: 0, modified: "" });
    } else if (element.localName === "Contents") {
      const key = decoded(text(element, "Key"));
      // Skip the placeholder object that other consoles create for an empty folder.
      if (key === prefix && key.endsWith("/") && folders) continue;
      const size = Number(text(element, "Size"));
      entries.push({ key, folder: false, size, modified: text(element, "LastModified") });
    }
  }
  // S3 returns objects and folders separately. Show folders first.
  entries.sort((one, other) => Number(other.folder) - Number(one.folder));
  const next = text(found, "NextContinuationToken") || undefined;
  // A page among very many delete markers is empty without being the last.
  return next && text(found, "KeyCount") === "0" ? listObjects(bucket, { prefix, after: next, folders, limit, signal }) : { entries, next };
}

/**
 * Whether a folder has any objects. `undefined` if the user may not list it, or its bucket does not exist.
 *
 * @param {string} bucket
 * @param {string} prefix
 */
export async function folderExists(bucket, prefix) {
  try {
    return (await listObjects(bucket, { prefix, folders: false, limit: 1 })).entries.length > 0;
  } catch (error) {
    if (error instanceof Refused && [403, 404].includes(error.status)) return undefined;
    throw error;
  }
}

/**
 * @typedef {object} Version
 * @property {string} key
 * @property {string} id
 * @property {boolean} latest
 * @property {boolean} marker whether it is a delete marker
 * @property {number} size
 * @property {string} modified
 */

/**
 * @param {string} bucket
 * @param {{ prefix: string, after?: Record<string, string>, folders?: boolean, signal?: AbortSignal }} options
 * @returns {Promise<{ versions: Version[], next: Record<string, string> | undefined }>}
 */
export async function listVersions(bucket, { prefix, after = {}, folders = false, signal }) {
  /** @type {Record<string, string>} */
  const query = { versions: "", "encoding-type": "url", prefix, ...after };
  if (folders) query.delimiter = "/";
  const found = root(await s3({ bucket, query, signal }));
  const listed = [...found.children].filter((one) => ["Version", "DeleteMarker"].includes(one.localName));
  const versions = listed.map((element) => ({
    key: decoded(text(element, "Key")),
    id: text(element, "VersionId"),
    latest: text(element, "IsLatest") === "true",
    marker: element.localName === "DeleteMarker",
    size: Number(text(element, "Size")),
    modified: text(element, "LastModified"),
  }));
  const more = text(found, "IsTruncated") === "true";
  const next = {
    "key-marker": decoded(text(found, "NextKeyMarker")),
    "version-id-marker": text(found, "NextVersionIdMarker"),
  };
  if (!next["version-id-marker"]) delete (/** @type {Record<string, string>} */ (next)["version-id-marker"]);
  return { versions, next: more ? next : undefined };
}

/** @typedef {{ key: string, id: string, began: number }} Upload An incomplete multipart upload. `began` is in milliseconds since 1970. */

/**
 * @param {string} bucket
 * @param {{ prefix: string, after?: Record<string, string>, signal?: AbortSignal }} options
 * @returns {Promise<{ uploads: Upload[], next: Record<string, string> | undefined }>}
 */
export async function listUploads(bucket, { prefix, after, signal }) {
  const found = root(await s3({ bucket, query: { uploads: "", "encoding-type": "url", prefix, ...after }, signal }));
  const uploads = children(found, "Upload").map((one) => ({ key: decoded(text(one, "Key")), id: text(one, "UploadId"), began: Date.parse(text(one, "Initiated")) }));
  const next = { "key-marker": decoded(text(found, "NextKeyMarker")), "upload-id-marker": text(found, "NextUploadIdMarker") };
  return { uploads, next: text(found, "IsTruncated") === "true" ? next : undefined };
}

/**
 * The bytes in an upload's parts.
 *
 * @param {string} bucket
 * @param {Upload} upload
 * @param {AbortSignal} signal
 */
export async function uploadSize(bucket, { key, id }, signal) {
  for (let [size, after] = [0, "0"]; ; ) {
    const found = root(await s3({ bucket, key, query: { uploadId: id, "part-number-marker": after }, signal }));
    for (const part of children(found, "Part")) size += Number(text(part, "Size"));
    if (text(found, "IsTruncated") !== "true") return size;
    after = text(found, "NextPartNumberMarker");
  }
}

/**
 * Returns an object's headers. User-defined metadata has the prefix x-amz-meta-.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 */
export async function readHead(bucket, key, version) {
  // The details are the revision and the TTL.
  const query = { ...versionQuery(version), "x-minikv-details": "true" };
  const request = await s3({ method: "HEAD", bucket, key, query, as: "arraybuffer" }).catch((error) => {
    // The response to a HEAD has no error document.
    if (error.status === 400) error.message = "The server rejected the request. The object may be encrypted with a customer-provided key (SSE-C), which the console does not support.";
    throw error;
  });
  const lines = request.getAllResponseHeaders().trim().split("\r\n");
  return Object.fromEntries(
    lines.map((line) => {
      const at = line.indexOf(": ");
      return [line.slice(0, at).toLowerCase(), line.slice(at + 2)];
    }),
  );
}

/** Makes the server omit an object's Content-Encoding, so that the browser does not decode it. */
export const AS_STORED = { "response-content-encoding": "identity" };

/**
 * The first bytes of an object, as they are stored.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string | undefined} version
 * @param {number} limit bytes
 */
export async function readStart(bucket, key, version, limit) {
  const query = { ...versionQuery(version), ...AS_STORED };
  const headers = { range: `bytes=0-${limit - 1}` };
  const request = await s3({ bucket, key, query, headers, as: "arraybuffer" });
  return new Uint8Array(request.response);
}

/**
 * The first bytes of an object that has a Content-Encoding, or `undefined` if the browser cannot read or decode it. Browsers do not decode
 * a range, so this requests the whole object and stops early.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string | undefined} version
 * @param {number} limit bytes
 */
export async function readDecodedStart(bucket, key, version, limit) {
  const url = await sign({ bucket, key, query: versionQuery(version) });
  const control = new AbortController();
  try {
    const response = await fetch(url, { cache: "no-store", signal: control.signal });
    const reader = response.ok && response.body?.getReader();
    if (!reader) return undefined;
    const start = new Uint8Array(limit);
    for (let size = 0; size < limit; ) {
      const { done, value } = await reader.read();
      if (done) return start.subarray(0, size);
      start.set(value.subarray(0, limit - size), size);
      size += value.length;
    }
    return start;
  } catch {
    return undefined;
  } finally {
    control.abort();
  }
}

/**
 * @param {string} bucket
 * @param {{ key: string, id?: string }[]} objects up to 1000
 * @returns {Promise<{ key: string, message: string, snapshot?: string }[]>} the objects that could not be deleted, and the snapshot that protects each
 */
export async function deleteObjects(bucket, objects) {
  const version = (/** @type {string | undefined} */ id) => (id ? `<VersionId>${escaped(id)}</VersionId>` : "");
  const names = objects.map(({ key, id }) => `<Object><Key>${escaped(key)}</Key>${version(id)}</Object>`);
  const body = `<Delete><Quiet>true</Quiet>${names.join("")}</Delete>`;
  const headers = await checksum(body);
  const found = root(await s3({ method: "POST", bucket, query: { delete: "", "x-minikv-details": "true" }, body, headers }));
  return children(found, "Error").map((error) => ({ key: text(error, "Key"), message: text(error, "Message"), snapshot: text(error, "Snapshot") }));
}

/**
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 * @returns {Promise<[string, string][]>}
 */
export async function readTags(bucket, key, version) {
  const found = root(await s3({ bucket, key, query: { tagging: "", ...versionQuery(version) } }));
  return [...found.querySelectorAll("Tag")].map((tag) => [text(tag, "Key"), text(tag, "Value")]);
}

/**
 * @param {string} bucket
 * @param {string} key
 * @param {[string, string][]} tags
 */
export async function writeTags(bucket, key, tags) {
  const all = tags.map(([name, value]) => `<Tag><Key>${escaped(name)}</Key><Value>${escaped(value)}</Value></Tag>`);
  const body = `<Tagging><TagSet>${all.join("")}</TagSet></Tagging>`;
  await s3({ method: "PUT", bucket, key, query: { tagging: "" }, body, headers: await checksum(body) });
}

/**
 * Creates a presigned URL that lets anyone read an object.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {{ seconds: number, version?: string, download?: boolean }} options
 * @returns {Promise<string>}
 */
export async function shareLink(bucket, key, { seconds, version, download = false }) {
  const name = key.split("/").map(encodeURIComponent).join("/");
  const of = version ? path`&version=${version}` : "";
  const way = `/console/v1/links/${encodeURIComponent(bucket)}/${name}?seconds=${seconds}&download=${download}${of}`;
  return (await ask("POST", way)).url;
}

// ---- bucket policy ----

/**
 * @param {string} bucket
 * @returns {Promise<string>} JSON; empty if there is none
 */
export async function readPolicy(bucket) {
  try {
    const request = await s3({ bucket, query: { policy: "" }, as: "arraybuffer" });
    return new TextDecoder().decode(request.response);
  } catch (error) {
    if (error instanceof Refused && error.status === 404) return "";
    throw error;
  }
}

/**
 * @param {string} bucket
 * @param {string} policy an empty string deletes the policy
 */
export async function writePolicy(bucket, policy) {
  const query = { policy: "" };
  if (policy.trim() === "") await s3({ method: "DELETE", bucket, query });
  else await s3({ method: "PUT", bucket, query, body: policy, headers: await checksum(policy) });
}
