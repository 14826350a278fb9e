// Requests to the HTTP port on behalf of the signed-in user.
//
// A session needs both a cookie, which scripts cannot read, and a token (the proof). This file stores the proof and sends it with each
// request, which a page from another origin cannot do.

import { advised } from "./advice.js";

/**
 * @typedef {object} Session
 * @property {string} access_key
 * @property {string} user
 * @property {string} account of the user's tenant
 * @property {boolean} root
 * @property {string | null} display_name the name that the user's identity provider reports
 * @property {boolean} single_sign_on
 * @property {boolean} own_keys whether the user may manage its own access keys
 * @property {number} ends Unix time in seconds
 * @property {string[]} can the allowed server-level actions
 * @property {string} region
 * @property {string} version
 * @property {boolean} cluster
 * @property {boolean} drives whether the store has drives
 * @property {string | null} website the address of the website port, if the server has one
 */

/**
 * @typedef {object} Place
 * @property {string | null} s3 the URL of the S3 endpoint
 * @property {boolean} private whether the server accepts a secret key over this connection
 * @property {Session | null} session
 * @property {string} [proof] returned only at sign-in
 */

const PROOF = "minikv-proof";

/** A request that was rejected or did not reach the server. */
export class Refused extends Error {
  /**
   * @param {string} code
   * @param {string} message
   * @param {number} status 0 if there was no response
   */
  constructor(code, message, status) {
    super(message);
    this.code = code;
    this.status = status;
  }
}

/** Error codes that mean the session has ended. */
const ENDED = ["SessionEnded", "InvalidAccessKeyId"];

/** Whether this page has a session, as far as it knows. */
let isIn = false;
/** @type {(place: Place | undefined) => void} */
let told = () => {};
/** @type {PromiseWithResolvers<void> | undefined} resolved when the user signs in again */
let pause;
let downloads = 0;

/** @type {(body: string) => { code?: string, message?: string, kind?: string, cause?: string }} */
const parseError = (body) => (body.startsWith("{") && JSON.parse(body).error) || {};

/** @param {(place: Place | undefined) => void} listener called after sign-in, and with `undefined` when the session ends */
export function whenSessionChanges(listener) {
  told = listener;
}

/** Retries the requests that were waiting for sign-in. */
export function goOn() {
  pause?.resolve();
  pause = undefined;
}

/** @param {AbortSignal} [signal] */
async function signedInAgain(signal) {
  if (!pause) {
    pause = Promise.withResolvers();
    told(undefined);
  }
  const stopped = new Promise((_, reject) => signal?.addEventListener("abort", () => reject(signal.reason)));
  await Promise.race([pause.promise, stopped]);
}

/**
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body] sent as JSON, unless it is a string or a form
 * @param {AbortSignal} [signal]
 * @param {Record<string, string>} [headers]
 * @returns {Promise<Response>}
 */
async function send(method, path, body, signal, headers) {
  const proof = localStorage.getItem(PROOF);
  // Browsers remove the segments "." and "..", which earlier releases accepted as names. The server takes them with a tilde.
  const url = path.replace(/^\/admin\/[^?]*/, (route) => route.replace(/\/(?=\.\.?(\/|$))/g, "/~"));
  /** @type {Response} */
  let response;
  try {
    response = await fetch(url, {
      method,
      headers: proof ? { ...headers, "x-minikv-console": proof } : headers,
      signal,
      body: body === undefined || typeof body === "string" || body instanceof URLSearchParams ? body : JSON.stringify(body),
    });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Refused("Unreachable", "Cannot connect to the server. It may be restarting.", 0);
  }
  if (response.ok) return response;
  const text = await response.text();
  const { code = "Error", message = `The server returned HTTP ${response.status}.`, kind, cause } = parseError(text);
  throw new Refused(code, advised({ message, kind, cause }), response.status);
}

/**
 * Sends a request as the signed-in user. If the session has ended, waits for a new sign-in and retries, so that no input is lost.
 *
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {AbortSignal} [signal]
 * @param {Record<string, string>} [headers]
 */
export async function request(method, path, body, signal, headers) {
  for (;;) {
    const proof = localStorage.getItem(PROOF);
    try {
      // A missing proof means that another tab has signed out.
      if (proof || !isIn) return await send(method, path, body, signal, headers);
    } catch (error) {
      if (!isIn || !(error instanceof Refused) || !ENDED.includes(error.code)) throw error;
    }
    // The user may have signed in again in the meantime.
    if (localStorage.getItem(PROOF) === proof) await signedInAgain(signal);
  }
}

/** @param {Response} response */
async function json(response) {
  const text = await response.text();
  return text.startsWith("{") ? JSON.parse(text) : {};
}

/**
 * Adds a page to the list before it. In a usage report, a tenant's buckets can continue on the next page.
 *
 * @param {Record<string, any>} list
 * @param {Record<string, any>} page
 */
function append(list, page) {
  for (const [field, entries] of Object.entries(page)) {
    if (Array.isArray(entries)) {
      const last = list[field].at(-1);
      if (last?.buckets && last.name === entries[0]?.name) last.buckets.push(...entries.shift().buckets);
      list[field].push(...entries);
    } else Object.assign(list[field], entries);
  }
  return list;
}

/**
 * Like `request`, but parses the response as JSON, and collects all pages of a list.
 *
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function ask(method, path, body, signal) {
  let list;
  for (let token = "first"; token !== "end"; ) {
    const response = await request(method, path, body, signal, { "x-minikv-page": token });
    const page = await json(response);
    const next = response.headers.get("x-minikv-next-page");
    if (next === null) return page;
    list = list ? append(list, page) : page;
    token = next;
  }
  return list;
}

/**
 * Adds a hidden frame for a download. In the page itself, an error would replace the console, and the browser would ask whether to leave it.
 *
 * @param {(error: Error) => void} failed called if the response is not a download
 * @param {string} [src]
 */
export function downloadFrame(failed, src = "about:blank") {
  // No event signals that the download has started, and removing the frame earlier would cancel it, so the frame stays.
  const frame = Object.assign(document.createElement("iframe"), { name: `download-${++downloads}`, hidden: true, src });
  document.body.append(frame);
  frame.onload = () => {
    if (frame.contentDocument?.URL === "about:blank") return;
    const text = frame.contentDocument?.querySelector("pre")?.textContent ?? "";
    failed(new Error(parseError(text).message ?? "The download failed. Try again, and check the server's log if it fails again."));
    frame.remove();
  };
  return frame;
}

/**
 * Downloads the response to a form. The browser streams it to disk, which it cannot do for `fetch`. The request is checked first, and
 * sent from a hidden frame, so that an error appears in the page instead of replacing it.
 *
 * @param {string} action
 * @param {Record<string, string>} fields
 * @param {(error: Error) => void} failed called if the download cannot start although it passed the check
 */
export async function downloadForm(action, fields, failed) {
  // Renew an ended session before its proof is put into the form.
  await request("POST", "/console/v1/sign", {});
  const body = new URLSearchParams({ ...fields, proof: localStorage.getItem(PROOF) ?? "" });
  await request("POST", `${action}?check=true`, body);
  const frame = downloadFrame(failed);
  const form = Object.assign(document.createElement("form"), { method: "POST", action, target: frame.name, hidden: true });
  for (const [name, value] of body) form.append(Object.assign(document.createElement("input"), { type: "hidden", name, value }));
  document.body.append(form);
  form.submit();
  form.remove();
}

/** @param {Place} place */
function enter(place) {
  isIn = place.session !== null;
  told(place);
}

export async function readSession() {
  enter(await json(await send("GET", "/console/v1/session")));
}

/**
 * @param {string} access_key
 * @param {string} secret_key
 */
export function signIn(access_key, secret_key) {
  return startSession("/console/v1/session", { access_key, secret_key });
}

/**
 * Like `ask`, for a request that needs no session.
 *
 * @param {string} method
 * @param {string} path
 */
export async function askAnonymously(method, path) {
  return json(await send(method, path));
}

/**
 * @param {string} path
 * @param {unknown} credentials
 */
export async function startSession(path, credentials) {
  /** @type {Place} */
  const place = await json(await send("POST", path, credentials));
  localStorage.setItem(PROOF, place.proof ?? "");
  enter(place);
}

export async function signOut() {
  isIn = false;
  try {
    await send("DELETE", "/console/v1/session");
  } finally {
    localStorage.removeItem(PROOF);
  }
}

/** @param {() => void} listener called after a sign-in in another tab */
export function whenOthersSignIn(listener) {
  addEventListener("storage", ({ key, newValue }) => {
    if (key === PROOF && newValue) listener();
  });
}

/**
 * A template tag that URL-encodes each value in a path or query.
 *
 * @param {TemplateStringsArray} strings
 * @param {...(string | number)} words
 */
export function path(strings, ...words) {
  return String.raw({ raw: strings }, ...words.map((word) => encodeURIComponent(word)));
}
