// Dispatches events from the native module to pending calls and open streams.
import { type Piece, copy } from "./native.js";

/** An error with a Redis or headcount error code, such as `WRONGTYPE`, `TRYAGAIN` or `CLOSED`. */
export type HeadcountError = Error & {
  code: string;
  /**
   * Set if a failed command has or may have taken effect. `unconfirmed`: the write was applied and is still being
   * replicated, but too few nodes acknowledged it in time. `unknown`: the atomic command may or may not have run.
   */
  outcome?: "unconfirmed" | "unknown";
};

export function failure(code: string, text: string): HeadcountError {
  return Object.assign(new Error(text), { code });
}

/** Receives a stream's items. `end` is called once: with an error, or without one if the stream or its node ended. */
export interface Listener {
  item(item: Piece): void;
  end(error?: HeadcountError): void;
}

interface Call {
  resolve(answer: Piece): void;
  reject(error: HeadcountError): void;
}

/** Event kinds. They must match the native module's. */
const [ANSWER, FAILURE, ITEM, END, FAILURE_WITH_OUTCOME] = [0, 1, 2, 3, 4];

/** Returns the error that a native event reports, if any. */
function errorOf(kind: number, first: Piece, second: Piece): HeadcountError | undefined {
  if (kind === FAILURE) return failure(first as string, second as string);
  if (kind !== FAILURE_WITH_OUTCOME) return undefined;
  const [code, message] = first as [string, string];
  return Object.assign(failure(code, message), { outcome: second as NonNullable<HeadcountError["outcome"]> });
}

/**
 * The last address allocated. Addresses are unique in the thread, because the streams of all nodes share one table,
 * whichever copy of this code created them. Zero addresses the node itself.
 */
let last = copy * 2 ** 36;

export function nextAddress(): number {
  return ++last;
}

/** Calls a user callback. An exception is rethrown on the next tick, so that it does not interrupt other work. */
export function callUser(call: () => void): void {
  try {
    call();
  } catch (error) {
    process.nextTick(() => {
      throw error;
    });
  }
}

/** The pending calls and open streams of one node or emitter. */
export class Mail {
  readonly #whenClosed: string;
  readonly #calls = new Map<number, Call>();
  readonly #streams = new Map<number, Listener>();
  #isClosed = false;

  /** `whenClosed` is the error message for calls that fail because of `close`. */
  constructor(whenClosed = "this node has left the cluster") {
    this.#whenClosed = whenClosed;
  }

  /** Whether the node has stopped. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Waits for the result of a call. */
  answer(call: number): Promise<Piece> {
    if (this.#isClosed) return Promise.reject(this.#closed());
    return new Promise((resolve, reject) => this.#calls.set(call, { resolve, reject }));
  }

  /** Rejects a pending call without waiting for its result. */
  reject(call: number, error: HeadcountError): void {
    this.#calls.get(call)?.reject(error);
    this.#calls.delete(call);
  }

  listen(stream: number, listener: Listener): void {
    this.#streams.set(stream, listener);
  }

  forget(stream: number): void {
    this.#streams.delete(stream);
  }

  /** Dispatches a batch of native events. Each has four elements: an address, a kind and up to two values. */
  deliver(news: Piece[]): void {
    for (let at = 0; at < news.length; at += 4) {
      const [address, kind, first, second] = news.slice(at, at + 4) as [number, number, Piece, Piece];
      if (kind === ITEM) {
        this.#streams.get(address)?.item(first);
        continue;
      }
      const error = errorOf(kind, first, second);
      const call = this.#calls.get(address);
      this.#calls.delete(address);
      if (kind === ANSWER) call?.resolve(first);
      else if (error && call) call.reject(error);
      if (kind === END || (error && !call)) this.#endStream(address, error);
    }
  }

  /** Rejects all pending calls and ends all streams, because the node has stopped. */
  close(): void {
    this.#isClosed = true;
    for (const call of this.#calls.values()) call.reject(this.#closed());
    this.#calls.clear();
    for (const stream of [...this.#streams.keys()]) this.#endStream(stream);
  }

  #closed(): HeadcountError {
    return failure("CLOSED", this.#whenClosed);
  }

  #endStream(stream: number, error?: HeadcountError): void {
    const listener = this.#streams.get(stream);
    this.#streams.delete(stream);
    if (listener) callUser(() => listener.end(error));
  }
}
