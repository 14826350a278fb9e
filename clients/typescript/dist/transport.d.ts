/** The defaults of the keys and of `ca`, a PEM file, come from `minikv env`. */
export interface Options {
    accessKey?: string;
    secretKey?: string;
    ca?: string;
    timeout?: number;
    retryFor?: number;
}
interface Request {
    method: string;
    path: string;
    body?: Uint8Array | string;
    headers?: Record<string, string>;
}
/** A failed call. It changed nothing, unless it is an `OutcomeUnknown`. */
export declare class KvError extends Error {
    readonly code: string;
    constructor(code: string, message: string, options?: ErrorOptions);
}
/** A key does not meet its condition. */
export declare class ConditionFailed extends KvError {
}
/** No endpoint served the request in time. */
export declare class Unavailable extends KvError {
}
/** The write may have been applied, or may still be. */
export declare class OutcomeUnknown extends KvError {
}
/** For `catch`: turns the errors with this code into undefined. */
export declare const except: (code: string) => (error: unknown) => undefined;
/** Returns a function that gives the seconds left. The monotonic clock stops while the machine is suspended, and the wall clock can be set back. */
export declare function countdown(seconds: number): () => number;
export declare const pause: (failures: number) => Promise<void>;
export declare class Transport {
    #private;
    readonly retryFor: number;
    constructor(endpoints: readonly string[], { accessKey, secretKey, ca, timeout, retryFor }: Options);
    close(): void;
    retry<T>(attempt: (index: number) => Promise<T>, once?: boolean, isWrite?: boolean): Promise<T>;
    /** With `once`, makes a single attempt with that timeout. */
    request(request: Request, once?: number): Promise<{
        body: Buffer;
        revision: string;
    }>;
    write(request: Request): Promise<{
        body: Buffer;
        revision: string;
    }>;
    /** The lines of a watch, until its connection fails. The caller resumes it. */
    stream<Line extends {
        type: string;
    }>(path: string): AsyncGenerator<Line, void>;
}
export {};
