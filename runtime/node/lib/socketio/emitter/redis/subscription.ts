// The subscription to the channels of Redis emitters, which all namespaces of a server share.
//
// Every server subscribes, and delivers only to its own clients. No server therefore depends on another, and a packet
// arrives once without any agreement between them.
import type { Ending } from "../../../data/presence.js";
import type { Node } from "../../../node.js";
import { warnRarely } from "../../../warnings.js";
import type { Settings } from "../../options.js";
import { tryOrWarn, warn } from "../../warnings.js";
import { type RedisCall, channelPattern, decodePacket, isEmitterChannel } from "./packets.js";
import { isUsed, recordUse } from "./usage.js";

/** The argument of the adapter's event `malformed-packet`. */
export interface MalformedPacket {
  channel: string;
  /** Why it was dropped. The text may change between releases. */
  reason: string;
  /** How many packets this server has dropped so far, including this one. */
  count: number;
}

/** One namespace of a server. */
export interface Receiver {
  execute(call: RedisCall): void;
  /** Packets may have been lost, if the application is known to use Redis emitters. */
  gap(isUsed: boolean): void;
  malformed(packet: MalformedPacket): void;
}

/** Each call of `createAdapter` has its own settings. */
const subscriptions = new WeakMap<Settings, Subscription>();

/** Receives the calls for a namespace, until the result is ended. */
export function subscribe(node: Node, settings: Settings, namespace: string, receiver: Receiver): Promise<Ending> {
  const subscription = subscriptions.get(settings) ?? new Subscription(node, settings);
  subscriptions.set(settings, subscription);
  return subscription.add(namespace, receiver);
}

const quote = (channel: string): string => JSON.stringify(channel.slice(0, 100));

class Subscription {
  readonly #node: Node;
  readonly #settings: Settings;
  /** By namespace. Several servers may use the same result of `createAdapter`. */
  readonly #receivers = new Map<string, Set<Receiver>>();
  #active: Promise<Ending | undefined> | undefined;
  #malformed = 0;

  constructor(node: Node, settings: Settings) {
    this.#node = node;
    this.#settings = settings;
  }

  async add(namespace: string, receiver: Receiver): Promise<Ending> {
    const receivers = this.#receivers.get(namespace) ?? new Set();
    this.#receivers.set(namespace, receivers.add(receiver));
    await (this.#active ??= this.#start());
    const end = (): void => {
      if (receivers.delete(receiver) && receivers.size === 0) this.#receivers.delete(namespace);
      if (this.#receivers.size > 0) return;
      void this.#active?.then((subscription) => subscription?.end());
      this.#active = undefined;
    };
    return { end };
  }

  async #start(): Promise<Ending | undefined> {
    const gap = (): void => {
      const isRelevant = isUsed(this.#node, this.#settings);
      for (const receivers of this.#receivers.values())
        for (const receiver of receivers) tryOrWarn(() => receiver.gap(isRelevant));
    };
    try {
      return await this.#node.presence
        .raw()
        .psubscribe(channelPattern(this.#settings.application), this.#receive, { isInternal: true, gap });
    } catch (error) {
      const { message } = error as Error;
      if (isUsed(this.#node, this.#settings))
        warn(Object.assign(error as Error, { message: `Redis emitters do not reach this server: ${message}` }));
      return undefined;
    }
  }

  readonly #receive = (bytes: Buffer, channel: string): void => {
    if (!isEmitterChannel(this.#settings.application, channel)) return;
    const call = this.#decode(channel, bytes);
    if (!call) return;
    recordUse(this.#node, this.#settings);
    for (const receiver of this.#receivers.get(call.namespace) ?? []) tryOrWarn(() => receiver.execute(call));
  };

  #decode(channel: string, bytes: Buffer): RedisCall | undefined {
    try {
      return decodePacket(this.#settings.application, channel, bytes);
    } catch (error) {
      const [reason, count] = [(error as Error).message, ++this.#malformed];
      warnRarely(
        "malformed Redis packet",
        `dropped a Redis emitter's packet on ${quote(channel)} (${String(count)} so far): ${reason}`,
      );
      // Its namespace is unknown, and every server has the main one.
      for (const receiver of this.#receivers.get("/") ?? []) receiver.malformed({ channel, reason, count });
      return undefined;
    }
  }
}
