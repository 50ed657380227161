// An emitter's call queue: executes calls in order, one batch at a time.
//
// A call's timeout starts when it leaves the queue, so a long burst does not time out while it waits for its turn.
import { type HeadcountError, createError } from "../../errors.js";
import { performance } from "../../timers.js";

/** The queue's capacity. A single call may exceed it. */
const MAX_QUEUED_BYTES = 256 * 1024 * 1024;

/** What each call counts towards the capacity in addition to its own size, so that small calls are limited too. */
const CALL_OVERHEAD_BYTES = 256;

/** The size of a batch. It has no more calls than a node accepts from one client at a time. */
const MAX_BATCH_CALLS = 256;
const MAX_BATCH_BYTES = 256 * 1024;

/** The native module's timeout for a request, in milliseconds. */
export const REQUEST_TIMEOUT_MS = 5_000;

export interface QueuedCall<Call> {
  call: Call;
  resolve: (result: unknown) => void;
  reject: (error: unknown) => void;
}

interface Entry<Call> extends QueuedCall<Call> {
  bytes: number;
  queuedAt: number;
  next?: Entry<Call>;
}

export type CallBatch<Call> = [QueuedCall<Call>, ...QueuedCall<Call>[]];

export interface Executor<Call> {
  /** Whether `next` may be in the batch that starts with `first`. */
  canBatch(first: Call, next: Call): boolean;
  /** Executes a batch and settles its calls. If it throws, the unsettled calls fail with that error. */
  execute(batch: CallBatch<Call>): Promise<void>;
}

/** Whether a request that started at this time has failed because no node could be reached. */
export function isUnreachable(error: unknown, startedAt: number): boolean {
  return (error as Partial<HeadcountError>).code === "NOTSENT" && performance.now() - startedAt >= REQUEST_TIMEOUT_MS;
}

export class CallQueue<Call> {
  readonly #executor: Executor<Call>;
  #first: Entry<Call> | undefined;
  #last: Entry<Call> | undefined;
  #bytes = 0;
  #draining: Promise<void> | undefined;

  constructor(executor: Executor<Call>) {
    this.#executor = executor;
  }

  /** Queues a call of this size, and resolves with its result. */
  add(call: Call, size: number): Promise<unknown> {
    const bytes = size + CALL_OVERHEAD_BYTES;
    if (this.#first && this.#bytes + bytes > MAX_QUEUED_BYTES) {
      return Promise.reject(
        createError(
          "NOTSENT",
          `the emitter's queue is full (${String(MAX_QUEUED_BYTES)} bytes); await some calls before making more`,
        ),
      );
    }
    return new Promise((resolve, reject) => {
      const entry = { call, resolve, reject, bytes, queuedAt: performance.now() };
      if (this.#last) this.#last.next = entry;
      else this.#first = entry;
      this.#last = entry;
      this.#bytes += bytes;
      // Start after the caller's current calls, so that they share a batch.
      this.#draining ??= Promise.resolve().then(() => this.#drain());
    });
  }

  /** Resolves once the queue is empty and no batch is running. */
  async drained(): Promise<void> {
    await this.#draining;
  }

  async #drain(): Promise<void> {
    while (this.#first) {
      const batch = this.#takeBatch(this.#first);
      const startedAt = performance.now();
      try {
        await this.#executor.execute(batch);
      } catch (error) {
        for (const call of batch) call.reject(error);
        if (isUnreachable(error, startedAt)) this.#rejectExpired(error);
      }
    }
    this.#draining = undefined;
  }

  #takeBatch(first: Entry<Call>): CallBatch<Call> {
    const batch: CallBatch<Call> = [this.#remove(first)];
    let { bytes } = first;
    while (this.#first && batch.length < MAX_BATCH_CALLS && this.#executor.canBatch(first.call, this.#first.call)) {
      bytes += this.#first.bytes;
      if (bytes > MAX_BATCH_BYTES) break;
      batch.push(this.#remove(this.#first));
    }
    return batch;
  }

  /** Fails the calls that have also waited for a node for a whole timeout. Otherwise each would wait for another. */
  #rejectExpired(error: unknown): void {
    const now = performance.now();
    while (this.#first && now - this.#first.queuedAt >= REQUEST_TIMEOUT_MS) this.#remove(this.#first).reject(error);
  }

  #remove(first: Entry<Call>): Entry<Call> {
    this.#first = first.next;
    if (!this.#first) this.#last = undefined;
    this.#bytes -= first.bytes;
    return first;
  }
}
