// Sends a request to one endpoint after another, until one serves it.
//
// Always true: all attempts of a write have the same idempotency key, and none starts after the server may have forgotten it.

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import type { TLSSocket } from "node:tls";

const RECEIPT_SECONDS = 600; // how long the server remembers an idempotency key
const MAX_RETRY_SECONDS = RECEIPT_SECONDS / 2;
const HEARTBEAT_SECONDS = 10; // the longest silence of a healthy watch
const TRANSIENT_CODES = ["NotDone", "SlowDown", "OutcomeUnknown", "BadGateway"];

/** The defaults of the keys and of `ca`, a PEM file, come from `minikv env`. */
export interface Options { accessKey?: string; secretKey?: string; ca?: string; timeout?: number; retryFor?: number }
interface Request { method: string; path: string; body?: Uint8Array | string; headers?: Record<string, string> }

/** A failed call. It changed nothing, unless it is an `OutcomeUnknown`. */
export class KvError extends Error {
  readonly code: string;

  constructor(code: string, message: string, options?: ErrorOptions) {
    super(message, options);
    this.code = code;
  }
}
/** A key does not meet its condition. */
export class ConditionFailed extends KvError {}
/** No endpoint served the request in time. */
export class Unavailable extends KvError {}
/** The write may have been applied, or may still be. */
export class OutcomeUnknown extends KvError {}

/** For `catch`: turns the errors with this code into undefined. */
export const except = (code: string) => (error: unknown): undefined => {
  if (!(error instanceof KvError && error.code === code)) throw error;
};

/** Returns a function that gives the seconds left. The monotonic clock stops while the machine is suspended, and the wall clock can be set back. */
export function countdown(seconds: number): () => number {
  const [monotonic, wall] = [performance.now(), Date.now()];
  return () => Math.max(0, seconds - Math.max(performance.now() - monotonic, Date.now() - wall) / 1000);
}

export const pause = (failures: number): Promise<void> => sleep(Math.random() * 10 * 2 ** Math.min(failures, 5));

function parseError(body: string, status = 200): KvError {
  let code: string, message: string;
  try {
    const { error } = JSON.parse(body) as { error: { code: string; message: string; fix?: string } };
    [code, message] = [error.code.toString(), error.message + (error.fix ? ` (fix: ${error.fix})` : "")];
  } catch { // from a proxy, or from the wrong port
    [code, message] = [status >= 500 ? "BadGateway" : "UnexpectedResponse", `HTTP ${status}: ${body.slice(0, 200)}`];
  }
  if ([502, 503, 504].includes(status) && !TRANSIENT_CODES.includes(code)) code = "BadGateway"; // a proxy's own JSON
  return new (TRANSIENT_CODES.includes(code) ? Unavailable : code === "ConditionFailed" ? ConditionFailed : KvError)(code, message);
}

function variable(name: string): string {
  const value = process.env[name];
  if (!value) throw new TypeError(`${name} is not set, and no argument replaces it (fix: eval "$(minikv env)")`);
  return value;
}

export class Transport {
  readonly #endpoints: { url: URL; agent: http.Agent }[];
  readonly #auth: string;
  readonly #timeout: number;
  readonly retryFor: number;
  #current = 0;
  #isClosed = false;

  constructor(endpoints: readonly string[], { accessKey, secretKey, ca = process.env["AWS_CA_BUNDLE"], timeout = 5, retryFor = 60 }: Options) {
    this.#endpoints = (endpoints.length ? endpoints : [variable("MINIKV_HTTP_ENDPOINT")]).map((endpoint) => {
      const url = URL.parse(endpoint);
      const isLocal = url?.protocol === "http:" && ["localhost", "127.0.0.1", "[::1]"].includes(url.hostname);
      if (endpoint.includes("@") || url?.pathname !== "/" || !(isLocal || url.protocol === "https:")) {
        throw new TypeError("an endpoint must be https://HOST:PORT or http://localhost:PORT, without credentials or a path");
      }
      return { url, agent: isLocal ? new http.Agent({ keepAlive: true }) : new https.Agent({ keepAlive: true, ca: ca ? readFileSync(ca) : undefined }) };
    });
    if (retryFor > MAX_RETRY_SECONDS) throw new RangeError(`retryFor must be at most ${MAX_RETRY_SECONDS} seconds`);
    this.#auth = `${accessKey ?? variable("AWS_ACCESS_KEY_ID")}:${secretKey ?? variable("AWS_SECRET_ACCESS_KEY")}`;
    [this.#timeout, this.retryFor] = [timeout, retryFor];
  }

  close(): void {
    this.#isClosed = true;
    for (const { agent } of this.#endpoints) agent.destroy();
  }

  async #send(index: number, { method, path, body = "", headers }: Request, timeout: number): Promise<http.IncomingMessage> {
    if (this.#isClosed) throw new KvError("Closed", "the client is closed");
    const { url, agent } = this.#endpoints[index]!;
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      // Unlike a URL, `path` is not normalized, so a key can be `..`.
      const options = { method, path: `/kv/v1/${path}`, agent, auth: this.#auth, timeout: timeout * 1000 };
      const request = http.request(url, { ...options, headers: { ...headers, "Content-Length": Buffer.byteLength(body) } }, resolve);
      request.on("timeout", () => request.destroy(new Error("timed out"))).end(body);
      request.on("error", (error) => {
        const isUntrusted = (request.socket as TLSSocket | null)?.authorizationError;
        reject(isUntrusted ? new Unavailable("UntrustedCertificate", `${url.host}: ${error.message} (fix: pass the server's CA as \`ca\`)`) : error);
      });
    });
    if (response.statusCode! >= 300) throw parseError(String(await buffer(response)), response.statusCode);
    return response;
  }

  #failOver(index: number): void {
    if (this.#current === index) this.#current = (index + 1) % this.#endpoints.length;
  }

  async retry<T>(attempt: (index: number) => Promise<T>, once = false, isWrite = false): Promise<T> {
    const [remaining, receipt, untrusted] = [countdown(once ? 0 : this.retryFor), countdown(RECEIPT_SECONDS), new Set<number>()];
    for (let failures = 1, mayBeApplied = false; ; failures++) {
      const index = this.#current;
      try {
        return await attempt(index);
      } catch (cause) {
        if (cause instanceof TypeError) throw cause;
        let error = cause instanceof KvError ? cause : new Unavailable("Unreachable", `${this.#endpoints[index]!.url.host}: ${String(cause)}`, { cause });
        const wasRefused = (cause as NodeJS.ErrnoException).code === "ECONNREFUSED";
        mayBeApplied ||= !wasRefused && ["Unreachable", "OutcomeUnknown", "InternalError", "BadGateway"].includes(error.code);
        if (error.code === "UntrustedCertificate" && untrusted.add(index).size === this.#endpoints.length) error = new KvError(error.code, error.message);
        if (error instanceof Unavailable) {
          this.#failOver(index);
          await pause(failures);
          if (remaining()) continue;
        }
        // The server records only these two errors. Any other, or one that comes too late, says nothing about an earlier attempt.
        if (!isWrite || !mayBeApplied || (["ConditionFailed", "NoSuchKey"].includes(error.code) && receipt())) throw error;
        throw new OutcomeUnknown("OutcomeUnknown", `the write may have been applied; the last error was: ${error.message}`, { cause });
      }
    }
  }

  /** With `once`, makes a single attempt with that timeout. */
  request(request: Request, once = 0): Promise<{ body: Buffer; revision: string }> {
    const attempt = async (index: number) => {
      const response = await this.#send(index, request, once || this.#timeout);
      return { body: await buffer(response), revision: response.headers.etag?.slice(1, -1) ?? "" };
    };
    return this.retry(attempt, once > 0, !!request.headers?.["Idempotency-Key"]);
  }

  write(request: Request): Promise<{ body: Buffer; revision: string }> {
    return this.request({ ...request, headers: { ...request.headers, "Idempotency-Key": randomUUID() } });
  }

  async *#read<Line extends { type: string }>(index: number, path: string): AsyncGenerator<Line, void> {
    let rest = "";
    for await (const chunk of (await this.#send(index, { method: "GET", path }, HEARTBEAT_SECONDS + this.#timeout)).setEncoding("utf8")) {
      const texts = (rest + String(chunk)).split("\n");
      rest = texts.pop()!;
      for (const text of texts) {
        const line = JSON.parse(text) as Line;
        if (line.type === "error") throw parseError(text);
        yield line;
      }
    }
    throw new Error("the watch has ended");
  }

  /** The lines of a watch, until its connection fails. The caller resumes it. */
  async *stream<Line extends { type: string }>(path: string): AsyncGenerator<Line, void> {
    const attempt = async (index: number, lines = this.#read<Line>(index, path)) => [index, lines, await lines.next()] as const;
    const [index, opened, first] = await this.retry(attempt); // only a line shows that the watch works
    await using lines = opened;
    try {
      yield first.value!;
      yield* lines;
    } catch (error) {
      if (error instanceof SyntaxError || (error instanceof KvError && !(error instanceof Unavailable))) throw error; // not a failed connection
    }
    this.#failOver(index);
    await pause(5);
  }
}
