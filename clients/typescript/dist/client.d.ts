import { Lock } from "./lock.js";
import { type Options } from "./transport.js";
export { ConditionFailed, KvError, type Options, OutcomeUnknown, Unavailable } from "./transport.js";
export type { Lock };
export type Value = Uint8Array | string;
/** The revision that a key must have, or whether it must exist. */
export type Condition = string | boolean;
export interface Item {
    key: string;
    value: Buffer;
    revision: string;
}
/** A put's `value` is undefined if the server has omitted it. `token` resumes a watch after this event. */
export interface Event {
    type: "put" | "delete" | "expire";
    key: string;
    revision: string;
    value: Buffer | undefined;
    token: string;
}
/** A key that is only in `ttl` is renewed. */
export interface Transaction {
    expect?: Record<string, Condition>;
    put?: Record<string, Value>;
    delete?: string[];
    ttl?: Record<string, number>;
}
/** `value` identifies the holder; the default is HOST:PID. */
export interface LockOptions {
    ttl?: number;
    value?: Value;
}
/** A call tries the next endpoint after `timeout` (5) of silence, and gives up after `retryFor` (60). */
export declare class Client {
    #private;
    constructor(endpoints?: readonly string[], options?: Options);
    /** Also makes running calls and watches fail. Locks that are still held expire by themselves. */
    close(): void;
    get(key: string): Promise<Item | undefined>;
    /** Returns the new revision. Copies the value, so that every attempt sends the same bytes. */
    put(key: string, value: Value, options?: {
        ttl?: number | undefined;
        expect?: Condition;
    }): Promise<string>;
    delete(key: string, options?: {
        expect?: Condition;
    }): Promise<void>;
    /** The key then lives for at least `ttl` from the start of this call. */
    renew(key: string, ttl: number | undefined, options?: {
        expect?: Condition;
    }): Promise<void>;
    /** Replaces the value atomically. Calls `change` again if another client writes first. */
    update(key: string, change: (old: Buffer | undefined) => Value | Promise<Value>, { ttl }?: {
        ttl?: number;
    }): Promise<Item>;
    /** Applies all writes or none, and returns the revisions of the puts. */
    transact(transaction: Transaction): Promise<Record<string, string>>;
    /** Those of up to 1,000 keys that exist. Never shows part of a transaction. */
    getMany(...keys: string[]): Promise<Map<string, Item>>;
    /** The keys in order. A transaction can fall between two pages; `view` prevents that. */
    range(prefix: string): AsyncGenerator<Item, void>;
    /** Every change after this call resolves, or after an event's token, at least once and in order per key. */
    watch(prefix: string, after?: string): Promise<AsyncGenerator<Event, void>>;
    /** All keys with the prefix, now and after changes. Never shows part of a transaction. */
    view(prefix: string): AsyncGenerator<Map<string, Item>, void>;
    /** Returns undefined if another client holds the lock. */
    tryLock(key: string, { ttl, value }?: LockOptions): Promise<Lock | undefined>;
    /** Waits for the lock. Waiters are not served in order. */
    lock(key: string, options?: LockOptions): Promise<Lock>;
}
