// Topics that keep their last messages.
import { checkCalls } from "../arguments/check.js";
import { HISTORY } from "../arguments/signatures.js";
import type { CallOptions, Handle } from "../handles.js";
import { keyName, snapshot } from "../native/call-order.js";
import type { Dispatcher } from "../native/dispatcher.js";
import { type HeadcountError, needsLeader } from "../errors.js";
import { type Data, type NativeValue, native } from "../native/index.js";
import { tolerateOutage } from "../native/outages.js";
import type { Presence } from "./presence.js";
import { untilAborted } from "../native/scope.js";
import { openStream, startStream, warnOfGap } from "../native/streams.js";

/** The limits that each `publish` applies. */
export interface HistoryOptions {
  /** How many messages are kept, from 1 to 100,000. The default is 1,000. */
  maxLen?: number;
  /** How long a message is kept, in milliseconds. By default there is no age limit. */
  maxAge?: number;
}

export interface HistoryMessage<Value = string> {
  /** The id from which a subscriber resumes after this message, such as `1798267644000-0`. */
  id: string;
  payload: Value;
}

export interface HistorySubscribeOptions extends CallOptions {
  /** The id of the last message seen. Without it, the subscription starts at the oldest stored message. */
  after?: string | null | undefined;
  /** Called where messages are or may be missing. Without it, a gap emits a warning. */
  gap?: () => void;
  /** Called when the node stops. */
  end?: (error?: HeadcountError) => void;
}

/** A history is stored in the key with this prefix. */
const KEY_PREFIX = "headcount:history:1:";

function toMessage<Value>(item: NativeValue): HistoryMessage<Value> {
  const [id, payload] = item as [string, Value];
  return { id, payload };
}

/** A topic that keeps its last messages as bytes, in a cluster. For JSON on either backend, use `node.history`. */
export class History<Value extends string | Buffer = string> {
  readonly #presence: Presence<Value>;
  readonly #dispatcher: Dispatcher;
  readonly #topic: Data;
  readonly #keys: [string];
  readonly #options: HistoryOptions;

  static {
    checkCalls(this.prototype, HISTORY);
  }

  /** @internal */
  constructor(presence: Presence<Value>, dispatcher: Dispatcher, topic: Data, options: HistoryOptions) {
    this.#presence = presence;
    this.#dispatcher = dispatcher;
    this.#topic = snapshot(topic);
    this.#keys = [KEY_PREFIX + keyName(topic)];
    this.#options = options;
  }

  /**
   * Appends a message. Resolves with its id once most voters have it. Without a leader, it rejects with `TRYAGAIN` and
   * emits a warning. That rejection does not end the process if you ignore the promise.
   */
  publish(message: Data, options?: CallOptions): Promise<string> {
    return tolerateOutage(untilAborted(options?.signal, this.append(message)), needsLeader);
  }

  /** @internal */
  async append(message: Data): Promise<string> {
    const { maxLen, maxAge } = this.#options;
    return (await this.#presence.inOrder(this.#keys, "atomic", [message] as [Data], (handle, [message]) => {
      return this.#dispatcher.call((call) => native.historyPublish(handle, this.#topic, maxLen, maxAge, message, call));
    })) as string;
  }

  /**
   * Returns the last `count` messages that this node has, oldest first. It does not wait for a pending `publish` or
   * `clear`, and throws `TRYAGAIN` until the node is ready.
   */
  recent(count: number): HistoryMessage<Value>[] {
    return native.historyRecent(this.#presence.handle, this.#topic, count).map(toMessage<Value>);
  }

  /** @internal Like `recent`, on any backend, and after the earlier calls. */
  async read(count: number): Promise<HistoryMessage<Value>[]> {
    const messages = await this.#presence.inOrder(this.#keys, "local", [], (handle) =>
      this.#dispatcher.call((call) => native.historyRead(handle, this.#topic, count, call)),
    );
    return (messages as NativeValue[]).map(toMessage<Value>);
  }

  /** Calls `listener` with each stored and future message after an id, once and in order. */
  async subscribe(
    listener: (message: HistoryMessage<Value>) => void,
    options: HistorySubscribeOptions = {},
  ): Promise<Handle> {
    const { after } = options;
    const receive = (item: NativeValue): void => {
      if (item !== null) listener(toMessage(item));
      else if (options.gap) options.gap();
      else warnOfGap("history subscription", this.#topic);
    };
    const opening = this.#presence.inOrder(this.#keys, "local", [], (handle) => {
      const start = (stream: number): void => native.historySubscribe(handle, this.#topic, after, stream);
      return openStream(this.#dispatcher, options, (ends) => startStream(this.#dispatcher, start, ends, receive));
    });
    return untilAborted(options.signal, Promise.resolve(opening));
  }

  /** Removes all messages. Later messages still get greater ids. */
  clear(options?: CallOptions): Promise<void>;
  async clear(): Promise<void> {
    await this.#presence.inOrder(this.#keys, "atomic", [], (handle) =>
      this.#dispatcher.call((call) => native.historyClear(handle, this.#topic, call)),
    );
  }
}
