// Handles: what a call returns for something that stays active, and the ways to end it.

/** Anything that stays active until `end` is called. */
export interface Ending {
  end(): void;
}

/** A subscription, session or other resource. It stays active until `end`, its `signal` or the end of a `using` block. */
export interface Handle extends Ending {
  [Symbol.dispose](): void;
}

/** The last argument of a call that returns a promise or a handle. */
export interface CallOptions {
  /**
   * When it aborts, the call rejects with its reason, and the handle that the call has returned is disposed of. A write
   * or a request that has begun may still take effect.
   */
  signal?: AbortSignal | undefined;
}

/** Any number of arguments, or one array of them, and then perhaps the options. */
export type Variadic<Item> = Item[] | [...Item[], CallOptions] | [readonly Item[], CallOptions?];

/** @internal */
export const toHandle = (end: () => void): Handle => ({ end, [Symbol.dispose]: end });
