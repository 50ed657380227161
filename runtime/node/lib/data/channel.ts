// Channels: typed messages from any server to the subscribers on all servers.
import { checkCalls } from "../arguments/check.js";
import { CHANNEL } from "../arguments/signatures.js";
import type { CallOptions, Handle } from "../handles.js";
import { type ValueOptions, decode, encode, warnOfUndecodable } from "./json-values.js";
import type { Others, Presence } from "./presence.js";
import { untilAborted } from "../native/scope.js";

export interface ChannelSubscribeOptions extends Pick<Others, "gap" | "end" | "signal"> {
  /** Called with a message that is not valid JSON, or that `parse` rejects. Without it, such a message emits a warning. */
  undecodable?: ((bytes: Buffer, error: unknown) => void) | undefined;
}

/**
 * A pub/sub topic whose messages are JSON. It is cheap to create.
 *
 * ```js
 * const chat = node.channel("chat");
 * await chat.subscribe(({ from, text }) => console.log(from, text), { signal });
 * await chat.publish({ from: "alice", text: "hello" });
 * ```
 */
export class Channel<Message = unknown> {
  readonly name: string;
  readonly #presence: Presence;
  readonly #parse: ValueOptions<Message>["parse"];

  static {
    checkCalls(this.prototype, CHANNEL);
  }

  /** @internal */
  constructor(presence: Presence, name: string, options: ValueOptions<Message>) {
    this.name = name;
    this.#presence = presence;
    this.#parse = options.parse;
  }

  /** Sends a message to all subscribers, including this node's. It never waits for them. */
  publish(message: Message, options?: CallOptions): Promise<void> {
    return this.#presence.tolerateOutage(untilAborted(options?.signal, this.#publish(message)));
  }

  async #publish(message: Message): Promise<void> {
    await this.#presence.send(this.name, encode(message));
  }

  /** Calls `listener` with each message. Resolves once every live node knows about the subscription. */
  async subscribe(listener: (message: Message) => void, options: ChannelSubscribeOptions = {}): Promise<Handle> {
    const receive = (payload: string | Buffer): void => {
      let message: Message;
      try {
        message = decode(payload, this.#parse);
      } catch (error) {
        if (options.undecodable) options.undecodable(Buffer.from(payload), error);
        else warnOfUndecodable("channel", this.name);
        return;
      }
      listener(message);
    };
    const callbacks: Others = { prefersText: true, signal: options.signal, end: (error) => options.end?.(error) };
    if (options.gap) callbacks.gap = options.gap.bind(options);
    return this.#presence.raw().subscribe(this.name, receive, callbacks);
  }
}
