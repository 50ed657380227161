// Topics that keep their last messages.
import { type Dispatcher, nextCallId } from "./dispatcher.js";
import type { HeadcountError } from "./errors.js";
import { type Data, type NativeValue, native } from "./native.js";
import type { Ending } from "./presence.js";
import { openStream } from "./streams.js";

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

export interface HistorySubscribeOptions {
  /** The id of the last message seen. Without it, the subscription starts at the oldest stored message. */
  after?: string | null | undefined;
  /** Called where messages are or may be missing. */
  gap?: () => void;
  /** Called when the node stops. */
  end?: (error?: HeadcountError) => void;
}

function toMessage<Value>(item: NativeValue): HistoryMessage<Value> {
  const [id, payload] = item as [string, Value];
  return { id, payload };
}

/** A topic that keeps its last messages, such as a guild's chat. */
export class History<Value extends string | Buffer = string> {
  readonly #handle: number;
  readonly #dispatcher: Dispatcher;
  readonly #topic: Data;
  readonly #options: HistoryOptions;

  /** @internal */
  constructor(handle: number, dispatcher: Dispatcher, topic: Data, options: HistoryOptions) {
    this.#handle = handle;
    this.#dispatcher = dispatcher;
    this.#topic = topic;
    this.#options = options;
  }

  /** Appends a message. Resolves with its id once a second node has it, if one is reachable. */
  async publish(message: Data): Promise<string> {
    const call = nextCallId();
    const id = native.historyPublish(this.#handle, this.#topic, this.#options.maxLen, this.#options.maxAge, message, call);
    return (id ?? (await this.#dispatcher.waitFor(call))) as string;
  }

  /** Returns the last `count` messages that this node has, oldest first. */
  recent(count: number): HistoryMessage<Value>[] {
    return native.historyRecent(this.#handle, this.#topic, count).map(toMessage<Value>);
  }

  /** Calls `listener` with each stored and future message after an id, once and in order. */
  subscribe(listener: (message: HistoryMessage<Value>) => void, options: HistorySubscribeOptions = {}): Promise<Ending> {
    return openStream(this.#dispatcher, (stream) => native.historySubscribe(this.#handle, this.#topic, options.after, stream), options, (item) => {
      if (item === null) options.gap?.();
      else listener(toMessage(item));
    });
  }

  /** Removes all messages. Later messages still get greater ids. */
  async clear(): Promise<void> {
    const call = nextCallId();
    if (native.historyClear(this.#handle, this.#topic, call) === undefined) await this.#dispatcher.waitFor(call);
  }
}
