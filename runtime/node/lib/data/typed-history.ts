// Histories: typed messages that are kept, so that a client who reconnects misses none.
import { checkCalls } from "../arguments/check.js";
import { TYPED_HISTORY } from "../arguments/signatures.js";
import { needsLeader } from "../errors.js";
import type { CallOptions, Handle } from "../handles.js";
import type { Dispatcher } from "../native/dispatcher.js";
import { tolerateOutage } from "../native/outages.js";
import { untilAborted } from "../native/scope.js";
import { History, type HistoryMessage, type HistoryOptions, type HistorySubscribeOptions } from "./history.js";
import { type ValueOptions, decode, encode, warnOfUndecodable } from "./json-values.js";
import type { Presence } from "./presence.js";

/** `maxAge` must be at least 1,000, so that a number of seconds is refused. */
export interface TypedHistoryOptions<Value> extends HistoryOptions, ValueOptions<Value> {}

/** It can be sent to a browser as it is. */
export interface TypedHistoryMessage<Value> {
  /** The id from which a subscriber resumes after this message, such as `1798267644000-0`. */
  id: string;
  /** `null` if it is not valid JSON, or if `parse` rejects it. */
  value: Value | null;
}

/**
 * A topic that keeps its last messages as JSON, in a cluster or on Redis. It is cheap to create.
 *
 * ```js
 * const chat = node.history("guild:7", { maxLen: 200 });
 * await chat.subscribe(({ id, value }) => console.log(id, value), { after: lastSeenId, signal });
 * await chat.publish({ from: "alice", text: "hello" });
 * ```
 */
export class TypedHistory<Value = unknown> {
  readonly name: string;
  readonly #bytes: History<Buffer>;
  readonly #dispatcher: Dispatcher;
  readonly #parse: ValueOptions<Value>["parse"];

  static {
    checkCalls(this.prototype, TYPED_HISTORY);
  }

  /** @internal */
  constructor(presence: Presence, dispatcher: Dispatcher, name: string, options: TypedHistoryOptions<Value>) {
    this.name = name;
    this.#bytes = new History(presence.raw(), dispatcher, name, options);
    this.#dispatcher = dispatcher;
    this.#parse = options.parse;
  }

  /**
   * Appends a message. Resolves with its id once most voters have it, or Redis. Without a leader or without Redis, it
   * rejects and emits a warning. That rejection does not end the process if you ignore the promise.
   */
  publish(message: Value, options?: CallOptions): Promise<string> {
    const appending = untilAborted(options?.signal, this.#append(message));
    return this.#dispatcher.isOnRedis
      ? this.#dispatcher.tolerateOutage(appending)
      : tolerateOutage(appending, needsLeader);
  }

  async #append(message: Value): Promise<string> {
    return this.#bytes.append(encode(message));
  }

  /** Resolves with the last `count` messages, oldest first. */
  recent(count: number, options?: CallOptions): Promise<TypedHistoryMessage<Value>[]>;
  async recent(count: number): Promise<TypedHistoryMessage<Value>[]> {
    return (await this.#bytes.read(count)).map((message) => this.#decode(message));
  }

  /** Calls `listener` with each stored and future message after an id, once and in order. */
  async subscribe(
    listener: (message: TypedHistoryMessage<Value>) => void,
    options: HistorySubscribeOptions = {},
  ): Promise<Handle> {
    return this.#bytes.subscribe((message) => listener(this.#decode(message)), options);
  }

  /** Removes all messages. Later messages still get greater ids. */
  clear(options?: CallOptions): Promise<void>;
  async clear(): Promise<void> {
    await this.#bytes.clear();
  }

  #decode({ id, payload }: HistoryMessage<Buffer>): TypedHistoryMessage<Value> {
    try {
      return { id, value: decode(payload, this.#parse) };
    } catch {
      warnOfUndecodable("history", this.name);
      return { id, value: null };
    }
  }
}
