// A lock: a key with a TTL, which is renewed in the background.
//
// Always true:
// * the local deadline counts from before a request was sent, so it passes before the key can expire;
// * a renewal has no idempotency key, because the server would repeat its result without extending the TTL;
// * once `held` has been false, it stays false, even if a late renewal succeeds.

import { setTimeout as sleep } from "node:timers/promises";
import { ConditionFailed, countdown, except, type Transport, Unavailable } from "./transport.js";

export const USABLE_SHARE = 0.9; // of the TTL, because the server's clock may run faster than ours
export const MAX_TTL = 86_400; // a longer one follows the server's wall clock, which can jump ahead

/** From `Client.lock`. `await using` releases it. */
export class Lock implements AsyncDisposable {
  /** The fencing token: that of a later holder compares greater. */
  readonly token: string;
  /** The condition that the lock is still ours, for `transact`. */
  readonly fence: Record<string, string>;
  readonly #send: (method: string, query?: string, once?: number) => Promise<unknown>;
  #remaining: () => number;
  #isLost = false;

  constructor(transport: Transport, key: string, path: string, token: string, ttl: number, remaining: () => number) {
    [this.token, this.fence, this.#remaining] = [token, { [key]: token }, remaining];
    this.#send = (method, query = "", once) => transport.request({ method, path: path + query, headers: { "If-Match": `"${token}"` } }, once);
    void this.#keepAlive(ttl);
  }

  get held(): boolean {
    this.#isLost ||= !this.#remaining();
    return !this.#isLost;
  }

  async #keepAlive(ttl: number): Promise<void> {
    for (;;) {
      await sleep(Math.max(0, this.#remaining() - ttl * 0.7) * 1000, undefined, { ref: false });
      if (!this.held) return;
      const remaining = countdown(ttl * USABLE_SHARE);
      try {
        await this.#send("PATCH", `?ttl=${Math.round(ttl * 1000)}ms`, ttl / 5);
        this.#remaining = remaining;
      } catch (error) {
        this.#isLost ||= !(error instanceof Unavailable);
      }
    }
  }

  async release(): Promise<void> {
    this.#isLost = true;
    await this.#send("DELETE").catch(except("Closed")).catch((error: unknown) => {
      if (!(error instanceof ConditionFailed || error instanceof Unavailable)) throw error; // the key is already gone, or expires by itself
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}
