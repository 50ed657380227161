// State shared by the presences of all rooms: the node, the subscriptions, and the reporting of failed calls.
import type { EventEmitter } from "node:events";

import type { HeadcountError } from "../mail.js";
import { type Node, type NodeSource, nodeOf } from "../node.js";
import type { Presence } from "../presence.js";
import { Counts } from "./counts.js";
import { Topics } from "./topics.js";
import { warn } from "./warnings.js";

/** A method, and the keys that it was called with. */
type Call = [method: string, ...keys: unknown[]];

/** Formats the start of a key for a warning. The application may have passed any value. */
const inWords = (key: unknown): string => (typeof key === "string" ? JSON.stringify(key.slice(0, 100)) : typeof key);

export class Shared {
  /** Resolves with the node once it is ready. */
  readonly node: Promise<Node>;
  readonly topics: Topics;
  readonly counts: Counts;
  readonly #isOurs: boolean;
  /** Set once the node is ready. */
  #presence?: Presence;
  #isShutDown = false;

  constructor(source: NodeSource, callbacks: EventEmitter) {
    const { node, isOurs } = nodeOf(source);
    this.#isOurs = isOurs;
    this.node = this.#open(node);
    this.topics = new Topics(callbacks, () => this.#data());
    this.counts = new Counts(async () => (await this.#data()).atomic());
  }

  async #open(starting: Promise<Node>): Promise<Node> {
    const node = await starting;
    await node.ready();
    this.#presence = node.presence;
    return node;
  }

  async #data(): Promise<Presence> {
    return this.#presence ?? (await this.node).presence;
  }

  /** Runs a command: immediately if the node is ready, otherwise once it is. */
  ask<Answer>(call: Call, ask: (presence: Presence) => Promise<Answer>): Promise<Answer> {
    return this.told(call, this.#presence ? ask(this.#presence) : this.#data().then(ask));
  }

  /** Like `ask`, for commands that usually complete synchronously. It allocates one promise instead of two. */
  askNow<Answer>(method: string, key: string, ask: (presence: Presence) => Answer | Promise<Answer>): Promise<Answer> {
    try {
      const answer = this.#presence ? ask(this.#presence) : this.#data().then(ask);
      return answer instanceof Promise ? this.told([method, key], answer) : Promise.resolve(answer);
    } catch (error) {
      const failure = error as HeadcountError;
      return this.told([method, key], Promise.reject(failure));
    }
  }

  publish(topic: string, data: unknown): Promise<void> {
    if (!this.#presence || this.topics.isBehind) return this.told(["publish", topic], this.topics.publish(topic, data));
    return this.askNow("publish", topic, (presence) => this.topics.publishNow(presence, topic, data));
  }

  /** Emits a warning if the promise is rejected, because callers may ignore it. */
  told<Answer>([method, ...args]: Call, promise: Promise<Answer>): Promise<Answer> {
    promise.catch((error: unknown) => {
      const isLate = this.#isShutDown && (error as HeadcountError).code === "CLOSED";
      if (!isLate) warn(`presence.${method}(${args.map(inWords).join(", ")}) failed`, error);
    });
    return promise;
  }

  async shutdown(): Promise<void> {
    this.#isShutDown = true;
    this.topics.removeAll();
    const node = await this.node;
    if (this.#isOurs) await node.leave();
  }
}
