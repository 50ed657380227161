// State shared by the presences of all rooms: the node, the subscriptions, and the reporting of failed calls.
import { EventEmitter } from "node:events";

import type { HeadcountError } from "../errors.js";
import type { Node, NodeSource } from "../node.js";
import type { Presence } from "../presence.js";
import { resolveReloadedNode } from "./hot-reload.js";
import { RequestCounter } from "./request-counter.js";
import { Topics } from "./topics.js";
import { warn } from "./warnings.js";

/** The hash in which each Colyseus process records its load, under its process id. */
export const PROCESSES_KEY = "roomcount";

/** A method, and the keys that it was called with. */
type Call = [method: string, ...keys: unknown[]];

/** Formats the start of a key for a warning. The application may have passed any value. */
const formatKey = (key: unknown): string => (typeof key === "string" ? JSON.stringify(key.slice(0, 100)) : typeof key);

export class SharedState {
  /** Resolves with the node once it is ready. */
  readonly node: Promise<Node>;
  readonly topics: Topics;
  readonly requestCounter: RequestCounter;
  readonly events = new EventEmitter<{ processId: [processId: string]; shutdown: [] }>();
  /** Resolves when the connections that this process forwards have closed at its shutdown. */
  draining: Promise<void> | undefined;
  #processId: string | undefined;
  readonly #ownsNode: boolean;
  /** Set once the node is ready. */
  #presence?: Presence;
  #isShutDown = false;

  constructor(source: NodeSource, callbacks: EventEmitter) {
    const { node, ownsNode } = resolveReloadedNode(source);
    this.#ownsNode = ownsNode;
    this.node = this.#open(node);
    this.topics = new Topics(callbacks, () => this.#getPresence());
    this.requestCounter = new RequestCounter(async () => (await this.#getPresence()).atomic());
  }

  async #open(starting: Promise<Node>): Promise<Node> {
    const node = await starting;
    await node.ready();
    this.#presence = node.presence;
    return node;
  }

  /**
   * Colyseus' id for this process, known once the process accepts rooms. It is taken from Colyseus' calls, because
   * importing `matchMaker` could load a different copy of Colyseus than the application's.
   */
  get processId(): string | undefined {
    return this.#processId;
  }

  noteProcessId(processId: string): void {
    if (this.#processId !== undefined) return;
    this.#processId = processId;
    this.events.emit("processId", processId);
  }

  async #getPresence(): Promise<Presence> {
    return this.#presence ?? (await this.node).presence;
  }

  /** Runs a command: immediately if the node is ready, otherwise once it is. */
  run<Result>(call: Call, command: (presence: Presence) => Promise<Result>): Promise<Result> {
    return this.warnOnFailure(call, this.#presence ? command(this.#presence) : this.#getPresence().then(command));
  }

  /** Like `run`, for commands that usually complete synchronously. It allocates one promise instead of two. */
  runNow<Result>(method: string, key: string, command: (presence: Presence) => Result | Promise<Result>): Promise<Result> {
    try {
      const result = this.#presence ? command(this.#presence) : this.#getPresence().then(command);
      return result instanceof Promise ? this.warnOnFailure([method, key], result) : Promise.resolve(result);
    } catch (error) {
      const cause = error as HeadcountError;
      return this.warnOnFailure([method, key], Promise.reject(cause));
    }
  }

  publish(topic: string, data: unknown): Promise<void> {
    if (!this.#presence || this.topics.hasQueuedCalls) return this.warnOnFailure(["publish", topic], this.topics.publish(topic, data));
    return this.runNow("publish", topic, (presence) => this.topics.publishNow(presence, topic, data));
  }

  /** Emits a warning if the promise is rejected, because callers may ignore it. */
  warnOnFailure<Result>([method, ...args]: Call, promise: Promise<Result>): Promise<Result> {
    promise.catch((error: unknown) => {
      const isAfterShutdown = this.#isShutDown && (error as HeadcountError).code === "CLOSED";
      if (!isAfterShutdown) warn(`presence.${method}(${args.map(formatKey).join(", ")}) failed`, error);
    });
    return promise;
  }

  async shutdown(): Promise<void> {
    this.#isShutDown = true;
    this.events.emit("shutdown");
    this.topics.removeAll();
    await this.draining;
    const node = await this.node;
    if (this.#ownsNode) await node.leave();
  }
}
