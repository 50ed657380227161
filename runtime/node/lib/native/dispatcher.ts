// Dispatches events from the native module to pending calls and open streams.
import { CallOrder } from "./call-order.js";
import { type HeadcountError, createError } from "../errors.js";
import { type NativeValue, copyIndex, native } from "./index.js";
import { tolerateOutage } from "./outages.js";
import { type ClusterFeature, unsupportedError } from "./redis-backend.js";
import { SignalScopes } from "./scope.js";
import { nextTick, queueMicrotask } from "../timers.js";

/** Receives a stream's items. `end` is called once: with an error, or without one if the stream or its node ended. */
export interface StreamListener {
  item(item: NativeValue): void;
  end(error?: HeadcountError): void;
}

interface PendingCall {
  resolve(result: NativeValue): void;
  reject(error: HeadcountError): void;
}

/** Event kinds. They must match the native module's. */
const [REPLY, FAILURE, ITEM, END, FAILURE_WITH_OUTCOME] = [0, 1, 2, 3, 4];

/** Returns the error that a native event reports, if any. */
function errorOf(kind: number, first: NativeValue, second: NativeValue): HeadcountError | undefined {
  if (kind === FAILURE) return createError(first as string, second as string);
  if (kind !== FAILURE_WITH_OUTCOME) return undefined;
  const [code, message] = first as [string, string];
  return Object.assign(createError(code, message), { outcome: second as NonNullable<HeadcountError["outcome"]> });
}

/**
 * The last call id allocated. Ids are unique in the thread, because the streams of all nodes share one table,
 * whichever copy of this code created them. Zero is the id of the node itself.
 */
let lastCallId = copyIndex * 2 ** 36;

export function nextCallId(): number {
  return ++lastCallId;
}

/** Calls a user callback. An exception is rethrown on the next tick, so that it does not interrupt other work. */
export function invokeCallback(call: () => void): void {
  try {
    call();
  } catch (error) {
    nextTick(() => {
      throw error;
    });
  }
}

/** The pending calls and open streams of one node or emitter. */
export class Dispatcher {
  /** @internal All presence handles of a node share it. */
  readonly order = new CallOrder();
  readonly signals = new SignalScopes();
  /** The number of the node's first presence handle, which lasts as long as the node. */
  handle = -1;
  /** Whether the node's backend is Redis. The native module then keeps the order of calls. */
  isOnRedis = false;
  readonly #closedMessage: string;
  readonly #calls = new Map<number, PendingCall>();
  readonly #streams = new Map<number, StreamListener>();
  #isClosed = false;
  #isSendDue = false;
  #isReady = false;

  /** `closedMessage` is the error message for calls that fail because of `close`. */
  constructor(closedMessage = "this node has left the cluster") {
    this.#closedMessage = closedMessage;
  }

  /** Whether the node has stopped. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Whether the node has become ready or has stopped. Until then calls on data wait, which no fast path can. */
  get isReady(): boolean {
    return (this.#isReady ||= !native.holdsCalls(this.handle));
  }

  throwIfClosed(): void {
    if (this.#isClosed) throw this.#closedError();
  }

  requireCluster(feature: ClusterFeature): void {
    if (this.isOnRedis) throw unsupportedError(feature);
  }

  /** Makes an outage of Redis no unhandled rejection of this call. */
  tolerateOutage<Result>(call: Promise<Result>): Promise<Result> {
    return this.isOnRedis ? tolerateOutage(call, ({ code }) => code === "BACKEND") : call;
  }

  /** Resolves when this process's copy of a topic on Redis has the node's earlier changes. */
  async catchUp(topic: string): Promise<void> {
    await this.call((call) => native.catchUp(this.handle, topic, call));
  }

  /** Makes a native call that leaves its frames to the calls that follow it at once, or else sends them afterwards. */
  endDeferred<Result>(end: (handle: number) => Result): Result {
    if (!this.#isSendDue && !this.isOnRedis) {
      this.#isSendDue = true;
      // This runs after all microtasks, so it includes the calls that follow an `await`.
      queueMicrotask(() => nextTick(() => this.#sendDeferred()));
    }
    return end(this.handle);
  }

  #sendDeferred(): void {
    this.#isSendDue = false;
    native.sendDeferred(this.handle);
  }

  /** Makes a native call that returns its result if it has one at once, and otherwise `undefined`. */
  call(start: (call: number) => NativeValue): NativeValue | Promise<NativeValue> {
    const call = nextCallId();
    const result = start(call);
    return result === undefined ? this.waitFor(call) : result;
  }

  /** Waits for the result of a call. */
  waitFor(call: number): Promise<NativeValue> {
    if (this.#isClosed) return Promise.reject(this.#closedError());
    return new Promise((resolve, reject) => this.#calls.set(call, { resolve, reject }));
  }

  /** Resolves a pending call without waiting for its result. */
  resolve(call: number): void {
    this.#calls.get(call)?.resolve(null);
    this.#calls.delete(call);
  }

  /** Rejects a pending call without waiting for its result. */
  reject(call: number, error: HeadcountError): void {
    this.#calls.get(call)?.reject(error);
    this.#calls.delete(call);
  }

  listen(stream: number, listener: StreamListener): void {
    this.#streams.set(stream, listener);
  }

  remove(stream: number): void {
    this.#streams.delete(stream);
  }

  /** Dispatches a batch of native events. Each has four elements: a call id, a kind and up to two values. */
  dispatch(events: NativeValue[]): void {
    for (let index = 0; index < events.length; index += 4) {
      const id = events[index] as number;
      const kind = events[index + 1] as number;
      const first = events[index + 2];
      if (kind === ITEM) {
        this.#streams.get(id)?.item(first);
        continue;
      }
      const error = errorOf(kind, first, events[index + 3]);
      const call = this.#calls.get(id);
      this.#calls.delete(id);
      if (kind === REPLY) call?.resolve(first);
      else if (error && call) call.reject(error);
      if (kind === END || (error && !call)) this.#endStream(id, error);
    }
  }

  /** Rejects all pending calls and ends all streams, because the node has stopped. */
  close(): void {
    this.#isClosed = true;
    for (const call of this.#calls.values()) call.reject(this.#closedError());
    this.#calls.clear();
    for (const stream of [...this.#streams.keys()]) this.#endStream(stream);
    this.signals.clear();
  }

  #closedError(): HeadcountError {
    return createError("CLOSED", this.#closedMessage);
  }

  #endStream(stream: number, error?: HeadcountError): void {
    const listener = this.#streams.get(stream);
    this.#streams.delete(stream);
    if (listener) invokeCallback(() => listener.end(error));
  }
}
