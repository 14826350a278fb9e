// The calls of minikv's key-value API; see docs/guides/kv.md. Keys and prefixes start with `BUCKET/`, and durations are seconds.
//
// Elsewhere: failover and retries (transport.ts), renewing a lock (lock.ts).
// compat-tests/interfaces/kv_clients/lint.sh generates dist/ from src/.

import { hostname } from "node:os";
import { Lock, MAX_TTL, USABLE_SHARE } from "./lock.js";
import { countdown, except, type Options, pause, Transport, Unavailable } from "./transport.js";

export { ConditionFailed, KvError, type Options, OutcomeUnknown, Unavailable } from "./transport.js";
export type { Lock };
export type Value = Uint8Array | string;
/** The revision that a key must have, or whether it must exist. */
export type Condition = string | boolean;
export interface Item { key: string; value: Buffer; revision: string }
/** A put's `value` is undefined if the server has omitted it. `token` resumes a watch after this event. */
export interface Event { type: "put" | "delete" | "expire"; key: string; revision: string; value: Buffer | undefined; token: string }
/** A key that is only in `ttl` is renewed. */
export interface Transaction { expect?: Record<string, Condition>; put?: Record<string, Value>; delete?: string[]; ttl?: Record<string, number> }
/** `value` identifies the holder; the default is HOST:PID. */
export interface LockOptions { ttl?: number; value?: Value }

interface Fields { key: string; revision: string; value?: string; value64?: string }
interface Page { items: Fields[]; next?: string; watch?: string }
type Line = { token: string; whole?: true } & ({ type: "token" } | (Fields & { type: Event["type"] }));

const duration = (seconds?: number) => (seconds === undefined ? "never" : `${Math.round(seconds * 1000)}ms`);
const valueIn = ({ value, value64 }: Fields) => (value64 ? Buffer.from(value64, "base64") : value === undefined ? value : Buffer.from(value));

function split(key: string): [bucket: string, name: string] {
  const [bucket = "", ...name] = key.split("/");
  if (!bucket) throw new TypeError(`invalid key or prefix "${key}": it must start with BUCKET/`);
  return [encodeURIComponent(bucket), encodeURIComponent(name.join("/")).replaceAll(".", "%2E")];
}

function keyPath(key: string): string {
  if (split(key).includes("")) throw new TypeError(`invalid key "${key}": expected BUCKET/KEY`);
  return split(key).join("/");
}

const rangePath = (prefix: string, query: string) => `${split(prefix).join("?prefix=")}&${query}`;

/** The server rejects `expect: undefined`, so that a missing revision cannot make a write unconditional. */
function condition(options: { expect?: Condition }): Record<string, string> {
  if (!("expect" in options)) return {};
  return options.expect === false ? { "If-None-Match": "*" } : { "If-Match": options.expect === true ? "*" : `"${encodeURIComponent(options.expect)}"` };
}

/** A call tries the next endpoint after `timeout` (5) of silence, and gives up after `retryFor` (60). */
export class Client {
  readonly #transport: Transport;

  constructor(endpoints: readonly string[] = [], options: Options = {}) {
    this.#transport = new Transport(endpoints, options);
  }

  /** Also makes running calls and watches fail. Locks that are still held expire by themselves. */
  close(): void {
    this.#transport.close();
  }

  async get(key: string): Promise<Item | undefined> {
    const found = await this.#transport.request({ method: "GET", path: keyPath(key) }).catch(except("NoSuchKey"));
    return found && { key, value: found.body, revision: found.revision };
  }

  /** Returns the new revision. Copies the value, so that every attempt sends the same bytes. */
  async put(key: string, value: Value, options: { ttl?: number | undefined; expect?: Condition } = {}): Promise<string> {
    const path = `${keyPath(key)}?ttl=${duration(options.ttl)}`;
    return (await this.#transport.write({ method: "PUT", path, body: Buffer.from(value), headers: condition(options) })).revision;
  }

  async delete(key: string, options: { expect?: Condition } = {}): Promise<void> {
    await this.#transport.write({ method: "DELETE", path: keyPath(key), headers: condition(options) });
  }

  /** The key then lives for at least `ttl` from the start of this call. */
  async renew(key: string, ttl: number | undefined, options: { expect?: Condition } = {}): Promise<void> {
    await this.#transport.write({ method: "PATCH", path: `${keyPath(key)}?ttl=${duration(ttl)}`, headers: condition(options) });
  }

  /** Replaces the value atomically. Calls `change` again if another client writes first. */
  async update(key: string, change: (old: Buffer | undefined) => Value | Promise<Value>, { ttl }: { ttl?: number } = {}): Promise<Item> {
    for (let conflicts = 0; ; await pause(conflicts++)) {
      const old = await this.get(key);
      const value = Buffer.from(await change(old?.value));
      const revision = await this.put(key, value, { ttl, expect: old?.revision ?? false }).catch(except("ConditionFailed"));
      if (revision) return { key, value, revision };
    }
  }

  /** Applies all writes or none, and returns the revisions of the puts. */
  async transact(transaction: Transaction): Promise<Record<string, string>> {
    const { expect, put = {}, delete: deletes = [], ttl = {} } = { expect: {}, ...transaction }; // `expect: undefined` must not mean "no condition"
    const isRecord = (part: unknown) => Object.prototype.toString.call(part) === "[object Object]"; // a Map or a number would look empty
    if (![expect, put, ttl].every(isRecord)) throw new TypeError("`expect`, `put` and `ttl` must be objects with a property for each key");
    const checks = Object.entries(expect).map(([key, state]) => ({ key, [typeof state === "boolean" ? "present" : "revision"]: state }));
    const writes = [
      ...Object.entries(put).map(([key, value]) => ({ put: key, value64: Buffer.from(value).toString("base64"), ttl: duration(ttl[key]) })),
      ...deletes.map((key) => ({ delete: key })),
      ...Object.keys(ttl).filter((key) => !(key in put)).map((key) => ({ renew: key, ttl: duration(ttl[key]) })),
    ];
    const { body } = await this.#transport.write({ method: "POST", path: "_txn", body: JSON.stringify({ if: checks, do: writes }) });
    const { results } = JSON.parse(String(body)) as { results: Fields[] };
    return Object.fromEntries(Object.keys(put).map((key, number) => [key, results[number]!.revision]));
  }

  /** Fetches a value that the server has omitted. Returns undefined if it has been replaced. */
  async #item(fields: Fields): Promise<Item | undefined> {
    const value = valueIn(fields);
    const item = value ? { key: fields.key, value, revision: fields.revision } : await this.get(fields.key);
    return item?.revision === fields.revision ? item : undefined;
  }

  #page(method: string, path: string, body = ""): Promise<[Item[], Page]> {
    return this.#transport.retry(async () => {
      const page = JSON.parse(String((await this.#transport.request({ method, path, body })).body)) as Page;
      const items = await Array.fromAsync(page.items.filter((fields) => "revision" in fields), (fields) => this.#item(fields));
      if (items.every((item) => item !== undefined)) return [items, page];
      throw new Unavailable("NotDone", "large values change faster than they can be read together");
    });
  }

  /** Those of up to 1,000 keys that exist. Never shows part of a transaction. */
  async getMany(...keys: string[]): Promise<Map<string, Item>> {
    const [items] = await this.#page("POST", "_get", JSON.stringify({ keys }));
    return new Map(items.map((item) => [item.key, item]));
  }

  /** The keys in order. A transaction can fall between two pages; `view` prevents that. */
  async *range(prefix: string): AsyncGenerator<Item, void> {
    for (let position = ""; ; ) {
      const [items, { next }] = await this.#page("GET", rangePath(prefix, `values=1&limit=1000${position}`));
      yield* items;
      if (!next) return;
      position = `&next=${encodeURIComponent(next)}`;
    }
  }

  #token(prefix: string): Promise<string> {
    const path = rangePath(prefix, "limit=1");
    return this.#transport.retry(async () => {
      const { watch } = JSON.parse(String((await this.#transport.request({ method: "GET", path })).body)) as Page;
      if (watch) return watch;
      throw new Unavailable("NotDone", "the server cannot start a watch (fix: check minikv status)");
    });
  }

  async *#lines(prefix: string, token: string): AsyncGenerator<Line, void> {
    for (;;) {
      for await (const line of this.#transport.stream<Line>(rangePath(prefix, `values=1&watch=${encodeURIComponent(token)}`))) {
        token = line.token;
        yield line;
      }
    }
  }

  /** Every change after this call resolves, or after an event's token, at least once and in order per key. */
  async watch(prefix: string, after?: string): Promise<AsyncGenerator<Event, void>> {
    const lines = this.#lines(prefix, after ?? (await this.#token(prefix)));
    return (async function* () {
      for await (const line of lines) {
        if (line.type !== "token") yield { type: line.type, key: line.key, revision: line.revision, value: valueIn(line), token: line.token };
      }
    })();
  }

  /** All keys with the prefix, now and after changes. Never shows part of a transaction. */
  async *view(prefix: string): AsyncGenerator<Map<string, Item>, void> {
    for (;;) {
      const lines = this.#lines(prefix, await this.#token(prefix));
      const items = new Map(await Array.fromAsync(this.range(prefix), (item) => [item.key, item] as const));
      const pending = new Map<string, Line & Fields>();
      let [isNew, untilFirstMark] = [true, countdown(this.#transport.retryFor)];
      try {
        for await (const line of lines) {
          if (line.whole) untilFirstMark = () => Infinity;
          if (!untilFirstMark()) throw new Unavailable("NotDone", "the server does not mark whole transactions (fix: check minikv status)");
          if (line.type !== "token") pending.set(line.key, line);
          isNew ||= line.type !== "token";
          if (!line.whole || !isNew) continue;
          for (const [key, event] of pending) {
            const item = event.type === "put" ? await this.#item(event) : undefined;
            if (item) items.set(key, item);
            else if (event.type !== "put") items.delete(key);
            else continue; // the event that replaces it will follow
            pending.delete(key);
          }
          isNew = false;
          if (!pending.size) yield new Map(items);
        }
      } catch (error) {
        except("TokenTooOld")(error);
      }
    }
  }

  /** Returns undefined if another client holds the lock. */
  async tryLock(key: string, { ttl = 10, value = `${hostname()}:${process.pid}` }: LockOptions = {}): Promise<Lock | undefined> {
    if (!(ttl >= 1 && ttl <= MAX_TTL)) throw new RangeError("the TTL of a lock must be between 1 second and 1 day");
    try {
      let remaining = countdown(ttl * USABLE_SHARE);
      const token = await this.put(key, value, { ttl, expect: false });
      const confirm = async () => { // a late response may repeat an old result, so only a prompt renewal shows that the key is ours
        remaining = countdown(ttl * USABLE_SHARE);
        await this.renew(key, ttl, { expect: token });
        if (remaining() < ttl / 2) throw new Unavailable("NotDone", "the server responds too slowly for this lock (fix: use a longer TTL)");
      };
      if (remaining() < ttl / 2) await this.#transport.retry(confirm);
      return new Lock(this.#transport, key, keyPath(key), token, ttl, remaining);
    } catch (error) {
      return except("ConditionFailed")(error);
    }
  }

  /** Waits for the lock. Waiters are not served in order. */
  async lock(key: string, options: LockOptions = {}): Promise<Lock> {
    for (let waits = 0; ; ) {
      const lock = await this.tryLock(key, options);
      if (lock) return lock;
      while (await this.get(key)) await pause(waits++);
    }
  }
}
