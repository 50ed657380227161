// What the presences of all rooms share: the node, who hears which topic, and what becomes of a call that fails.
import type { EventEmitter } from "node:events";

import type { HeadcountError } from "../mail.js";
import { type Node, type NodeSource, nodeOf } from "../node.js";
import type { Presence } from "../presence.js";
import { Counts } from "./counts.js";
import { Topics } from "./topics.js";
import { warn } from "./warnings.js";

/** A method, and the keys that it was called with. */
type Call = [method: string, ...keys: unknown[]];

/** The beginning of a key. A game may have passed anything. */
const inWords = (key: unknown): string => (typeof key === "string" ? JSON.stringify(key.slice(0, 100)) : typeof key);

export class Shared {
  /** The node, when it has what the cluster knew as it joined. */
  readonly node: Promise<Node>;
  readonly topics: Topics;
  readonly counts: Counts;
  readonly #isOurs: boolean;
  /** The data, from when the node is ready. */
  #presence?: Presence;
  #isShutDown = false;

  constructor(source: NodeSource, callbacks: EventEmitter) {
    const { node, isOurs } = nodeOf(source);
    this.#isOurs = isOurs;
    this.node = this.#open(node);
    this.topics = new Topics(callbacks, () => this.#data());
    this.counts = new Counts(async () => (await this.#data()).homed());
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

  /** Asks the data, at once from when the node is ready. */
  ask<Answer>(call: Call, ask: (presence: Presence) => Promise<Answer>): Promise<Answer> {
    return this.told(call, this.#presence ? ask(this.#presence) : this.#data().then(ask));
  }

  /** The same for a question that is mostly answered at once. It makes one promise, where `ask` makes two. */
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

  /** Tells by a warning why a promise is rejected, for callers that drop it. */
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
