// State shared by the presences of all rooms: the node, the subscriptions, and the reporting of failed calls.
import { EventEmitter } from "node:events";

import { type HeadcountError, needsLeader } from "../../errors.js";
import type { Node, NodeSource } from "../../node.js";
import type { Data, Presence } from "../../data/presence.js";
import { resolveReloadedNode } from "./hot-reload.js";
import { RequestCounter } from "./request-counter.js";
import { RoomTypes } from "./room-types.js";
import { Topics } from "./topics.js";
import { warn, warnRarely } from "../warnings.js";

/** The hash in which each Colyseus process records its load, under its process id. */
export const PROCESSES_KEY = "roomcount";

/** Runs a command: immediately if the node is ready, otherwise once it is, in the order of the calls. */
export type WhenReady = <Result>(command: (presence: Presence) => Result | Promise<Result>) => Result | Promise<Result>;

/** A method, and the keys that it was called with. */
type Call = [method: string, ...keys: unknown[]];

/** Formats the start of a key for a warning. The application may have passed any value. */
const formatKey = (key: unknown): string => (typeof key === "string" ? JSON.stringify(key.slice(0, 100)) : typeof key);

export class SharedState {
  /** Resolves with the node once it is ready. */
  readonly node: Promise<Node>;
  readonly topics: Topics;
  readonly requestCounter: RequestCounter;
  readonly roomTypes = new RoomTypes();
  readonly events = new EventEmitter<{ processId: [processId: string]; shutdown: [] }>();
  /** Resolves when the connections that this process forwards have closed at its shutdown. */
  draining: Promise<void> | undefined;
  #processId: string | undefined;
  readonly #ownsNode: boolean;
  /** Set once the node is ready. */
  #presence?: Presence;
  /** The commands that wait for the node to be ready. */
  #backlog: ((presence: Presence) => void)[] | undefined = [];
  #isShutDown = false;

  constructor(source: NodeSource, callbacks: EventEmitter) {
    const { node, ownsNode } = resolveReloadedNode(source);
    this.#ownsNode = ownsNode;
    this.node = this.#open(node);
    this.topics = new Topics(callbacks, (command) => this.#whenReady(command), this);
    this.requestCounter = new RequestCounter((increment) =>
      this.#whenReady((presence) => increment(presence.atomic())),
    );
  }

  async #open(starting: Promise<Node>): Promise<Node> {
    try {
      const node = await starting;
      await node.ready();
      this.#presence = node.presence;
      // In this turn, before a later call can run.
      for (const command of this.#backlog ?? []) command(node.presence);
      return node;
    } finally {
      this.#backlog = undefined;
    }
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

  #whenReady<Result>(command: (presence: Presence) => Result | Promise<Result>): Result | Promise<Result> {
    return this.#presence ? command(this.#presence) : this.#addToBacklog(command);
  }

  #addToBacklog<Result>(command: (presence: Presence) => Result | Promise<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      // An executor runs at once, and turns an exception into a rejection.
      this.#backlog?.push((presence) => resolve(new Promise((settle) => settle(command(presence)))));
      this.node.catch(reject);
    });
  }

  /** Runs a command once the node is ready. A synchronous result costs only one promise. */
  run<Result>(
    method: string,
    key: unknown,
    command: (presence: Presence) => Result | Promise<Result>,
  ): Promise<Result> {
    try {
      return this.#toPromise(method, key, this.#whenReady(command));
    } catch (error) {
      return this.#fail(method, key, error);
    }
  }

  /** Like `run`, for a command that calls a fast path, and so does not wait for earlier calls on its key by itself. */
  runFast<Result>(method: string, key: Data, command: (presence: Presence) => Result, field?: Data): Promise<Result> {
    return this.#presence?.isFree(key, field)
      ? this.run(method, key, command)
      : this.#runInOrder(method, key, command, field);
  }

  // A separate method, because the variables of its closures would be allocated on the fast path too.
  #runInOrder<Result>(
    method: string,
    key: Data,
    command: (presence: Presence) => Result,
    field?: Data,
  ): Promise<Result> {
    return this.run(method, key, (presence) => presence.inOrder([key], "local", [], () => command(presence), field));
  }

  publish(topic: string, data: unknown): Promise<void> {
    try {
      return this.#toPromise("publish", topic, this.topics.publish(topic, data));
    } catch (error) {
      return this.#fail("publish", topic, error);
    }
  }

  #toPromise<Result>(method: string, key: unknown, result: Result | Promise<Result>): Promise<Result> {
    return result instanceof Promise ? this.warnOnFailure([method, key], result) : Promise.resolve(result);
  }

  #fail(method: string, key: unknown, error: unknown): Promise<never> {
    const cause = error as HeadcountError;
    return this.warnOnFailure([method, key], Promise.reject(cause));
  }

  /** Emits a warning if the promise is rejected, because callers may ignore it. */
  warnOnFailure<Result>([method, ...args]: Call, promise: Promise<Result>): Promise<Result> {
    promise.catch((error: unknown) => {
      const isAfterShutdown = this.#isShutDown && (error as HeadcountError).code === "CLOSED";
      if (isAfterShutdown) return;
      const message = `presence.${method}(${args.map(formatKey).join(", ")}) failed`;
      // Without a leader, every atomic command of every room fails.
      if (needsLeader(error as HeadcountError)) warnRarely(`presence.${method} without a leader`, message, error);
      else warn(message, error);
    });
    return promise;
  }

  async shutdown(): Promise<void> {
    this.#isShutDown = true;
    this.events.emit("shutdown");
    this.topics.removeAll();
    await this.draining;
    const node = await this.node;
    if (this.#ownsNode) await node.leaveInShutdown();
  }
}
