// Brings what the native module tells to the calls and streams that wait for it.
import { type Piece, copy } from "./native.js";

/** An error with the code that Redis, or headcount itself, has for it: `WRONGTYPE`, `TRYAGAIN`, `CLOSED`, .. */
export type HeadcountError = Error & { code: string };

export function failure(code: string, text: string): HeadcountError {
  return Object.assign(new Error(text), { code });
}


/** Hears a stream. `end` is called once: with an error, or without one when its node has ended. */
export interface Listener {
  item(item: Piece): void;
  end(error?: HeadcountError): void;
}

interface Call {
  resolve(answer: Piece): void;
  reject(error: HeadcountError): void;
}

/** Of these kinds is news; `mail.rs` has the same. */
const [ANSWER, FAILURE, ITEM, END] = [0, 1, 2, 3];

/**
 * Numbers are unique in the thread, because streams of all nodes stand in one table, whichever copy of this code made
 * them. Zero is the node itself.
 */
let last = copy * 2 ** 36;

export function nextAddress(): number {
  return ++last;
}

/** Calls a user's function. What it throws ends nobody else's work: it is thrown again when that is done. */
export function callUser(call: () => void): void {
  try {
    call();
  } catch (error) {
    process.nextTick(() => {
      throw error;
    });
  }
}

/** All that waits for news of one node, or of one emitter. */
export class Mail {
  readonly #whenClosed: string;
  readonly #calls = new Map<number, Call>();
  readonly #streams = new Map<number, Listener>();
  #isClosed = false;

  /** Calls fail with these words after its end. */
  constructor(whenClosed = "this node has left the cluster") {
    this.#whenClosed = whenClosed;
  }

  /** Whether the node has ended. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Waits for the answer to a call. */
  answer(call: number): Promise<Piece> {
    if (this.#isClosed) return Promise.reject(this.#closed());
    return new Promise((resolve, reject) => this.#calls.set(call, { resolve, reject }));
  }

  /** Stops waiting for the answer to a call. */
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

  /** Takes news as the native module has it: an address, a kind, and one or two pieces. */
  deliver(news: Piece[]): void {
    for (let at = 0; at < news.length; at += 4) {
      const [address, kind, first, second] = news.slice(at, at + 4) as [number, number, Piece, Piece];
      if (kind === ITEM) {
        this.#streams.get(address)?.item(first);
        continue;
      }
      const error = kind === FAILURE ? failure(first as string, second as string) : undefined;
      const call = this.#calls.get(address);
      this.#calls.delete(address);
      if (kind === ANSWER) call?.resolve(first);
      else if (error && call) call.reject(error);
      if (kind === END || (error && !call)) this.#endStream(address, error);
    }
  }

  /** The node has ended, and tells no more. */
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
