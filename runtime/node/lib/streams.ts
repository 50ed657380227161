// Opens the native module's streams.
import { type Dispatcher, invokeCallback, nextCallId } from "./dispatcher.js";
import type { HeadcountError } from "./errors.js";
import { type NativeValue, native } from "./native.js";
import type { Ending } from "./presence.js";

/** Starts a stream, and resolves once it is active. */
export async function openStream(dispatcher: Dispatcher, start: (stream: number) => void, callbacks: { end?: (error?: HeadcountError) => void }, item: (item: NativeValue) => void): Promise<Ending> {
  const stream = nextCallId();
  start(stream);
  dispatcher.listen(stream, { item: (value) => invokeCallback(() => item(value)), end: (error) => callbacks.end?.(error) });
  try {
    await dispatcher.waitFor(stream);
  } catch (error) {
    dispatcher.remove(stream);
    throw error;
  }
  return {
    end: () => {
      dispatcher.remove(stream);
      native.endStream(stream);
    },
  };
}

/** Makes a call that the signal can cancel. */
export async function callAsStream(dispatcher: Dispatcher, start: (stream: number) => void, signal?: AbortSignal): Promise<string> {
  signal?.throwIfAborted();
  const stream = nextCallId();
  const abort = () => dispatcher.reject(stream, signal?.reason as HeadcountError);
  start(stream);
  signal?.addEventListener("abort", abort);
  try {
    return (await dispatcher.waitFor(stream)) as string;
  } finally {
    signal?.removeEventListener("abort", abort);
    native.endStream(stream);
  }
}

/** A lock or a session in the native module. */
export class Guard {
  readonly stream = nextCallId();
  /** Resolves when the native module ends the guard, with whether it sent an item first. Never resolves after `release`. */
  readonly ended: Promise<boolean>;
  readonly #dispatcher: Dispatcher;

  constructor(dispatcher: Dispatcher) {
    this.#dispatcher = dispatcher;
    this.ended = new Promise((resolve) => {
      dispatcher.listen(this.stream, {
        item: () => resolve(true),
        end: () => {
          this.release();
          resolve(false);
        },
      });
    });
  }

  /** Resolves with whether the guard was acquired. */
  async acquire(start: (stream: number) => void): Promise<boolean> {
    try {
      start(this.stream);
      return (await this.#dispatcher.waitFor(this.stream)) === 1;
    } catch (error) {
      this.release();
      throw error;
    }
  }

  get isValid(): boolean {
    return native.isGuardValid(this.stream);
  }

  release(): void {
    this.#dispatcher.remove(this.stream);
    native.releaseGuard(this.stream);
  }
}
