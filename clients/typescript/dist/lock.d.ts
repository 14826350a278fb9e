import { type Transport } from "./transport.js";
export declare const USABLE_SHARE = 0.9;
export declare const MAX_TTL = 86400;
/** From `Client.lock`. `await using` releases it. */
export declare class Lock implements AsyncDisposable {
    #private;
    /** The fencing token: that of a later holder compares greater. */
    readonly token: string;
    /** The condition that the lock is still ours, for `transact`. */
    readonly fence: Record<string, string>;
    constructor(transport: Transport, key: string, path: string, token: string, ttl: number, remaining: () => number);
    get held(): boolean;
    release(): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
