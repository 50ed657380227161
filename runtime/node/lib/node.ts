// A node embedded in this process.
import { EventEmitter } from "node:events";

import { checkCalls } from "./arguments/check.js";
import { NODE, NODE_CLASS } from "./arguments/signatures.js";
import { Actors } from "./game/actors.js";
import { Channel } from "./data/channel.js";
import { Dispatcher, nextCallId } from "./native/dispatcher.js";
import { type HeadcountError, createError } from "./errors.js";
import type { ValueOptions } from "./data/json-values.js";
import { Leaderboard, type LeaderboardOptions } from "./game/leaderboard.js";
import type { CallOptions, Handle } from "./handles.js";
import { fromJson, toJson } from "./native/json-arguments.js";
import { native, modulePath } from "./native/index.js";
import { readOptions, toPlain } from "./option-values.js";
import { type NodeOptions, checkRedisOptions, environment, selectsRedis, toOptionError, toToml } from "./options.js";
import { Lock } from "./data/lock.js";
import { Matchmaking } from "./game/matchmaking.js";
import { Presence } from "./data/presence.js";
import { failAtExit, stopWithProcess } from "./process-end.js";
import { type ClusterFeature, unsupportedError } from "./native/redis-backend.js";
import { RoomHost } from "./native/room-host.js";
import { Namespace, Rooms, type RoomsOptions } from "./game/rooms.js";
import { Roster, type RosterOptions } from "./data/roster.js";
import { Rosters } from "./data/rosters.js";
import { TypedHistory, type TypedHistoryOptions } from "./data/typed-history.js";
import { isSignal, untilAborted } from "./native/scope.js";
import { openStream, startStream } from "./native/streams.js";
import { warn } from "./warnings.js";
import { startHook } from "./testing/start-hook.js";
import { clearTimeout, performance, resolvesWithin, setTimeout } from "./timers.js";

/** The default timeout for requests and `save`, in milliseconds. */
const DEFAULT_TIMEOUT_MS = 5_000;

/** How long `leave` waits for the calls that are queued behind atomic commands. It covers a failover. */
const FLUSH_TIMEOUT_MS = 10_000;

/** How long `leave` waits for its warnings to be written, in milliseconds. */
const LOG_TIMEOUT_MS = 500;

/** Handles a request from another node. If it throws, the request fails, but the error's message is not sent. */
export type Handler = (value: unknown, from: string) => unknown;

/** One node's reply to a request, or an error. */
export type Told = { reply: unknown; error?: never } | { error: string; reply?: never };

/** The last arguments of a call that has a timeout, in milliseconds. */
type TimeoutAndOptions = [timeout?: number, options?: CallOptions] | [options: CallOptions];

/** The call's signature has removed the options. */
const timeoutOf = ([timeout]: TimeoutAndOptions): number => (timeout as number | undefined) ?? DEFAULT_TIMEOUT_MS;

async function sendReply(handle: () => unknown, requestId: number): Promise<void> {
  try {
    const reply = await handle();
    native.reply(requestId, toJson(reply));
  } catch (error) {
    native.reply(requestId, null);
    process.emitWarning(error instanceof Error ? error : String(error));
  }
}

/** Resolves once the lines are written, because the process may exit next, or after a short time if nothing reads them. */
async function writeLog(lines: string): Promise<void> {
  if (lines === "") return;
  let timer: NodeJS.Timeout | undefined;
  // A closed pipe must not end the process.
  const ignore = (): void => undefined;
  process.stderr.once("error", ignore);
  const error = await new Promise((resolve) => {
    timer = setTimeout(resolve, LOG_TIMEOUT_MS);
    // pm2 replaces this method with one that needs all three arguments.
    process.stderr.write(lines, "utf8", resolve);
  });
  clearTimeout(timer);
  if (!error) process.stderr.off("error", ignore);
}

/** A node that Redis has not answered has stopped all the same. */
function reportFailedLeave(error: unknown): string {
  const { code, message } = error as HeadcountError;
  if (code !== "BACKEND") throw error;
  warn(`the node could not leave gracefully: ${message}`);
  return message;
}

/** Parses a node's reply. A Rust handler can reply with any bytes. */
function parseReply(node: string, text: string): Told {
  try {
    return { reply: fromJson(text) };
  } catch {
    return {
      error: `the reply from ${node} is not valid JSON; a Rust handler must use serve_bytes and reply with JSON text`,
    };
  }
}

export interface Member {
  name: string;
  /** Empty on Redis. */
  address: string;
  /** Identifies one run of the node. It changes at every restart. */
  incarnation: string;
  /** `down` if the node is not responding. `gone` if it has left, restarted or been down for too long. */
  state: "up" | "down" | "gone";
}

export interface NodeEvents {
  /** A member's state has changed to up, down or gone. */
  member: [member: Member];
  /** The node has left, was killed, or has stopped because another process uses its name. */
  end: [];
}

/**
 * A node of a cluster, or with the option `backend` on Redis. It keeps the process running until it leaves or is killed.
 *
 * ```js
 * const node = await Node.start({ name: "game-1", seeds: ["127.0.0.1:7946", "127.0.0.1:7947"] });
 * await node.ready();
 * await node.roster("lobby").track("alice", { level: 7 });
 * ```
 *
 * If the process exits without `leave`, the node first passes on its writes, for at most a second, and the other nodes
 * see a crash. They also do when the worker thread that started it ends. If a signal such as SIGINT or SIGTERM ends the
 * process because the application has no listener for it, the node leaves first.
 */
export class Node extends EventEmitter<NodeEvents> {
  readonly presence: Presence;
  /** @internal */
  readonly modulePath = modulePath;
  /** @internal Callbacks that send buffered messages before the node leaves. */
  readonly beforeLeave = new Set<() => void>();
  /** @internal Callbacks that return a promise if they have messages that must wait until the node is ready. */
  readonly flushes = new Set<() => Promise<unknown> | undefined>();
  readonly #id: number;
  readonly #dispatcher: Dispatcher;
  /** The work that `leave` waits for. */
  readonly #delays = new Set<Promise<unknown>>();
  /** Resolves with the first call of `ready` that succeeds. */
  readonly #wasReady = Promise.withResolvers<undefined>();
  #leaving?: Promise<string>;
  readonly #forgetProcess: () => void;

  static {
    checkCalls(this, NODE_CLASS);
    checkCalls(this.prototype, NODE);
  }

  private constructor(id: number, dispatcher: Dispatcher) {
    super();
    this.#id = id;
    this.#dispatcher = dispatcher;
    dispatcher.isOnRedis = native.isOnRedis(id);
    dispatcher.handle = native.presence(id);
    this.presence = new Presence(dispatcher.handle, dispatcher, !dispatcher.isOnRedis);
    this.#forgetProcess = stopWithProcess({
      flush: () => native.flushAndStop(id),
      leave: () => {
        for (const flush of this.beforeLeave) flush();
        native.leaveBlocking(id);
      },
    });
    dispatcher.listen(0, {
      item: (member) => this.emit("member", JSON.parse(member as string) as Member),
      end: () => this.#end("it had stopped before"),
    });
  }

  /**
   * Starts a node. Resolves once it is listening and has contacted its seeds once. Call [`ready`](Node.ready) to wait
   * for the cluster's data. On Redis, it resolves once it has its lease. The node leaves when `signal` aborts.
   */
  static async start(options: NodeOptions & CallOptions = {}): Promise<Node> {
    return startHook()?.(options, (it) => Node.#start(it)) ?? Node.#start(options);
  }

  static async #start(options: NodeOptions & CallOptions): Promise<Node> {
    const { fromEnv, signal, ...settings } = readOptions("Node.start", options);
    if (signal && !isSignal(signal))
      throw createError("BADOPTION", "the option `signal` of Node.start must be an AbortSignal");
    signal?.throwIfAborted();
    if (fromEnv !== undefined && typeof fromEnv !== "boolean")
      throw createError("BADOPTION", `the option \`fromEnv\` must be true or false, not ${JSON.stringify(fromEnv)}`);
    checkRedisOptions(settings.redis);
    const toml = toToml(toPlain(settings));
    if (settings.redis && settings.backend === undefined && !fromEnv)
      throw createError("BADOPTION", 'the option `redis` needs `backend`, with a URL or "redis"');
    const dispatcher = new Dispatcher();
    const call = nextCallId();
    let id: number | undefined;
    try {
      const wake = (): void => dispatcher.dispatch(native.take(started));
      const started = native.start(toml, wake, call, environment(), fromEnv);
      id = started;
      await untilAborted(signal, dispatcher.waitFor(call));
      const node = new Node(id, dispatcher);
      dispatcher.signals.of(signal)?.add(() => void node.leaveInShutdown());
      return node;
    } catch (error) {
      if (id !== undefined) native.kill(id);
      signal?.throwIfAborted();
      throw toOptionError(error as HeadcountError);
    }
  }

  /** Waits until this node has loaded the cluster's data. Resolves with a description of where the data came from. */
  ready(options?: CallOptions): Promise<string>;
  async ready(): Promise<string> {
    const call = nextCallId();
    native.ready(this.#id, call);
    const source = (await this.#dispatcher.waitFor(call)) as string;
    this.#wasReady.resolve(undefined);
    return source;
  }

  /**
   * @internal Like `ready`, but once any call of `ready` has resolved, it needs no reply from the node's thread. It
   * therefore resolves before the application, which has seen that the node is ready, can accept a connection.
   */
  async readyWithoutDelay(): Promise<void> {
    this.#dispatcher.throwIfClosed();
    await Promise.race([this.ready(), this.#wasReady.promise]);
  }

  /** Returns the members that are up or down, with this node first. */
  members(): Member[] {
    return JSON.parse(native.members(this.#id)) as Member[];
  }

  /** Returns this node's own member record. */
  me(): Member {
    return this.members()[0] as Member;
  }

  /**
   * Removes nodes that will not return, as `FORGET` does. They no longer count when a majority is calculated, and no node
   * waits for their data files. All linked nodes are notified. If one is in fact running behind a partition, both sides may
   * then grant the same locks and seats.
   *
   * Throws `NODEUP` if a node is up, `VOTER` if the option `voters` names it, and `NOSUCHNODE` if no node with this name
   * is down or has timed out. Only the names before that one have been removed then.
   */
  forget(name: string, ...others: string[]): void {
    this.#dispatcher.requireCluster("node.forget");
    for (const it of [name, ...others]) native.forget(this.#id, it);
  }

  /**
   * Makes a node that is waiting for its seeds or for the rest of its cluster continue without the missing nodes and
   * their data, as `PROCEED` does. Returns whether it was waiting.
   */
  proceed(): boolean {
    this.#dispatcher.requireCluster("node.proceed");
    return native.proceed(this.#id);
  }

  /** The TCP address on which this node serves Redis clients, as `ip:port`, if it does. */
  get respAddress(): string | undefined {
    return native.respAddress(this.#id) ?? undefined;
  }

  /** Returns the counters and gauges that `/stats` serves, or on Redis those of its connection and its lease. */
  stats(): {
    presence: Record<string, number>;
    cluster: Record<string, unknown>;
  } {
    return JSON.parse(native.stats(this.#id)) as ReturnType<Node["stats"]>;
  }

  /** Returns the players in a topic, such as a lobby or a room, each with metadata of type `Meta`. */
  roster<Meta = unknown>(name: string, options: RosterOptions<Meta> = {}): Roster<Meta> {
    return new Roster({ node: this.#id, handle: this.presence.handle, name }, this.#dispatcher, options);
  }

  /** Returns the occupied rosters whose names begin with a prefix, such as all parties, each with info of type `Info`. */
  rosters<Info = unknown>(prefix: string, options: ValueOptions<Info> = {}): Rosters<Info> {
    return new Rosters({ node: this.#id, handle: this.presence.handle, name: prefix }, this.#dispatcher, options);
  }

  /** Returns a pub/sub topic with messages of type `Message`. */
  channel<Message = unknown>(name: string, options: ValueOptions<Message> = {}): Channel<Message> {
    return new Channel(this.presence, name, options);
  }

  /** Returns a topic that keeps its last messages, of type `Value`. It is unrelated to the channel of that name. */
  history<Value = unknown>(name: string, options: TypedHistoryOptions<Value> = {}): TypedHistory<Value> {
    return new TypedHistory(this.presence, this.#dispatcher, name, options);
  }

  /** Returns a handle to the actors of a kind. The actors are hosted by Rust nodes. */
  actors(kind: string): Actors {
    this.#dispatcher.requireCluster("node.actors");
    return new Actors({ node: this.#id, name: kind }, this.#dispatcher, this.presence);
  }

  /** Returns the matchmaking of a kind of match: its queues, its players' status, and its game servers. */
  matchmaking(kind: string): Matchmaking {
    this.#dispatcher.requireCluster("node.matchmaking");
    return new Matchmaking({ node: this.#id, name: kind, allowsServers: true }, this.#dispatcher, this.presence);
  }

  /** Opens the leaderboard at `key`. This builds a sorted index, so keep the result, and `close` it when you are done. */
  async leaderboard(key: string, options: LeaderboardOptions = {}): Promise<Leaderboard> {
    this.#dispatcher.requireCluster("node.leaderboard");
    return Leaderboard.open(this.#id, this.#dispatcher, key, options);
  }

  /** Opens a namespace of rooms, such as `"/"`, for sending packets to sockets on any node. */
  rooms(namespace: string, { application, signal }: RoomsOptions = {}): Promise<Rooms> {
    const opening = this.openRooms(namespace, Namespace, application).then((opened) => {
      opened.closeAt(signal);
      return new Rooms(opened, false);
    });
    return untilAborted(signal, opening);
  }

  /**
   * Acquires a cluster-wide lock, waiting until it is available. Waiters on all nodes get it in the order of their calls.
   * An abort of `signal` ends only the wait, because the work under a held lock may still be running.
   */
  lock(name: string, options: CallOptions = {}): Promise<Lock> {
    return Lock.acquire(this.#id, this.#dispatcher, name, true, options) as Promise<Lock>;
  }

  /** Like `lock`, but resolves with `null` if another caller holds the lock, waits for it or has only just released it. */
  tryLock(name: string, options: CallOptions = {}): Promise<Lock | null> {
    return Lock.acquire(this.#id, this.#dispatcher, name, false, options);
  }

  /** @internal */
  requireCluster(feature: ClusterFeature): void {
    this.#dispatcher.requireCluster(feature);
  }

  /** @internal */
  maxMessageBytes(): number {
    return native.maxMessageBytes(this.#id);
  }

  /** @internal */
  clusterTime(): number {
    return native.clusterTime(this.#id);
  }

  /** @internal */
  view(awaited: string[]): string {
    return native.view(this.#id, awaited);
  }

  /** @internal */
  heldNodes(): string[] {
    return native.heldNodes(this.#id);
  }

  /** @internal */
  patienceFor(peer: string): number | undefined {
    return native.patienceFor(this.#id, peer) ?? undefined;
  }

  /** @internal Waits until the peers that are not overdue have this node's writes, and fails after `subscribeWait`. */
  async replicate(): Promise<void> {
    await this.#dispatcher.call((call) => native.waitForReplication(this.presence.handle, call));
  }

  /** @internal */
  roomHost(name: string): RoomHost {
    return new RoomHost(this.#id, this.#dispatcher, name);
  }

  /** @internal */
  async openRooms<Opened>(
    namespace: string,
    Constructor: new (id: number, dispatcher: Dispatcher) => Opened,
    application: string | undefined,
  ): Promise<Opened> {
    this.#dispatcher.requireCluster("node.rooms");
    const call = nextCallId();
    const rooms = native.openRooms(this.#id, namespace, call, application);
    await this.#dispatcher.waitFor(call);
    return new Constructor(rooms, this.#dispatcher);
  }

  /**
   * Registers the handler for requests with this name. Its return value is the reply. Values are JSON. Resolves once
   * every live node knows about the handler.
   *
   * Rust nodes take part with `serve_bytes` and `ask_bytes`, and JSON text.
   */
  serve(name: string, handler: Handler, options: CallOptions = {}): Promise<Handle> {
    return this.#serve(name, false, (value, from) => handler(fromJson(value as string), from), options);
  }

  /** @internal Like `serve`, but requests are bytes. */
  serveBytes(name: string, handler: (value: Buffer) => unknown): Promise<Handle> {
    return this.#serve(name, true, (value) => handler(value as Buffer), {});
  }

  #serve(
    name: string,
    isRaw: boolean,
    handler: (value: string | Buffer, from: string) => unknown,
    options: CallOptions,
  ): Promise<Handle> {
    const start = (stream: number): void => native.serve(this.#id, name, isRaw, stream);
    const receive = (request: unknown): void => {
      const [requestId, from, value] = request as [number, string, string | Buffer];
      void sendReply(() => handler(value, from), requestId);
    };
    return openStream(this.#dispatcher, options, (ends) => {
      const end = (): void => {
        stream.end();
        ends.end();
      };
      const stream = startStream(this.#dispatcher, start, { end }, receive);
      return stream;
    });
  }

  /** Sends a request to a node and resolves with its reply. `timeout` is in milliseconds (default 5,000). */
  async ask(node: string, name: string, value: unknown = null, ...rest: TimeoutAndOptions): Promise<unknown> {
    const call = nextCallId();
    native.ask(this.#id, node, name, toJson(value), timeoutOf(rest), call);
    const { reply, error } = parseReply(node, (await this.#dispatcher.waitFor(call)) as string);
    if (error !== undefined) throw createError("UNKNOWN", error);
    return reply;
  }

  /** Sends a request to all nodes that serve `name`. Resolves with a `reply` or an `error` for each, by node name. */
  async askAll(name: string, value: unknown = null, ...rest: TimeoutAndOptions): Promise<Record<string, Told>> {
    const call = nextCallId();
    native.askAll(this.#id, name, toJson(value), timeoutOf(rest), call);
    const results = (await this.#dispatcher.waitFor(call)) as (string | null)[];
    const byNode = Object.create(null) as Record<string, Told>;
    for (let index = 0; index < results.length; index += 3) {
      const [node, reply, error] = results.slice(index, index + 3) as [string, string, string | null];
      byNode[node] = error === null ? parseReply(node, reply) : { error };
    }
    return byNode;
  }

  /**
   * Resolves once `nodes` nodes have persisted everything that this node holds now. A count of 1 means this node, if it
   * has a `dataDir`. Rejects with `NOTSAVED` on failure, after at most `timeout` milliseconds (default 5,000).
   */
  save(nodes?: number, ...rest: TimeoutAndOptions): Promise<void>;
  save(options: CallOptions): Promise<void>;
  async save(nodes: number | CallOptions = 1, ...rest: TimeoutAndOptions): Promise<void> {
    const timeout = timeoutOf(rest);
    this.#dispatcher.requireCluster("node.save");
    const deadline = performance.now() + timeout;
    const isEarly = !this.#dispatcher.isReady;
    if (isEarly && !(await resolvesWithin(this.ready(), timeout)))
      throw createError("NOTSAVED", "this node is not ready, so earlier calls are still waiting; save again later");
    const flushed = this.#dispatcher.order.flush(deadline - performance.now());
    if (flushed && !(await flushed))
      throw createError("NOTSAVED", "earlier calls are still waiting for atomic commands; save again later");
    const call = nextCallId();
    native.save(this.#id, nodes as number, isEarly || flushed ? deadline - performance.now() : timeout, call);
    await this.#dispatcher.waitFor(call);
  }

  /**
   * Leaves the cluster gracefully, so that this node's ephemeral entries are removed everywhere immediately. Resolves
   * with a text report, even if the node has already stopped.
   *
   * It first waits up to 10 s for the calls that are queued behind atomic commands. The rest reject with `CLOSED`. A
   * node that has messages or writes from before it was ready waits up to 4 s for that, and otherwise warns.
   *
   * A node that has the only copy of the data waits up to 7 s for one that is joining. Without such a successor or a
   * `dataDir`, a node on loopback saves the data for the next start. If it cannot, or listens on a network address, this
   * rejects with `DATALOST` once the node has stopped. Set `saveOnLeave` to false if the data is disposable.
   */
  leave(options?: CallOptions): Promise<string>;
  leave(): Promise<string> {
    return (this.#leaving ??= this.#leave());
  }

  /** Leaves, at the end of an `await using` block. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.leave();
  }

  /** @internal Like `leave`, for a framework's shutdown, which must continue. A loss of data sets the exit code. */
  async leaveInShutdown(): Promise<void> {
    try {
      await this.leave();
    } catch (error) {
      if ((error as HeadcountError).code !== "DATALOST") throw error;
      failAtExit();
    }
  }

  /** @internal Makes `leave` wait for work that ends soon, and does not fail. */
  delayLeave(work: Promise<unknown>): void {
    this.#delays.add(work);
    void work.then(() => this.#delays.delete(work));
  }

  async #leave(): Promise<string> {
    for (const sent of Array.from(this.flushes, (flush) => flush())) if (sent) await sent;
    for (const work of this.#delays) await work;
    const flushed = this.#dispatcher.order.flush(FLUSH_TIMEOUT_MS);
    if (flushed) await flushed;
    if (this.#dispatcher.isClosed) return "it had stopped before";
    for (const flush of this.beforeLeave) flush();
    const call = nextCallId();
    this.#dispatcher.remove(0);
    native.leave(this.#id, call);
    try {
      return (await this.#dispatcher.waitFor(call).catch(reportFailedLeave)) as string;
    } finally {
      const logged = writeLog(native.takeLeaveLog());
      this.#end("");
      await logged;
    }
  }

  /** Stops the node immediately, as if it had crashed. It neither flushes its writes nor saves the data. */
  kill(): void {
    native.kill(this.#id);
    this.#end("killed");
  }

  #end(report: string): void {
    this.#leaving ??= Promise.resolve(report);
    this.#forgetProcess();
    this.#dispatcher.remove(0);
    this.#dispatcher.close();
    native.kill(this.#id);
    this.emit("end");
    this.removeAllListeners();
  }
}

/** Options for starting a new node, or a node that the application has already started. */
export type NodeSource = NodeOptions | Node | Promise<Node>;

/** Resolves a source to a cluster node for `user`. If `ownsNode` is true, the node was started here and the caller must shut it down. */
export function resolveNode(source: NodeSource, user: ClusterFeature): { node: Promise<Node>; ownsNode: boolean } {
  // Avoid `instanceof`: test runners reload this file for each test, and have their own `Promise`.
  const given = source as Partial<Node & Promise<Node>> | null;
  if (given?.leave ?? given?.then) {
    given.requireCluster?.(user);
    const node = Promise.resolve(source as Node | Promise<Node>).then((it) => checkGivenNode(it, user));
    return { node, ownsNode: false };
  }
  if (selectsRedis(source as NodeOptions)) throw unsupportedError(user);
  return {
    node: Node.start(source as NodeOptions).then((it) => checkOwnNode(it, user)),
    ownsNode: true,
  };
}

/** The file in `HEADCOUNT_CONFIG` can select Redis too. */
function checkOwnNode(node: Node, user: ClusterFeature): Node {
  try {
    node.requireCluster(user);
    return node;
  } catch (error) {
    node.kill();
    throw error;
  }
}

function checkGivenNode(node: Node, user: ClusterFeature): Node {
  if (!(node as Partial<Node> | null)?.leave)
    throw createError("BADOPTION", `${user} takes a promise of a node, but not a promise of options; await them first`);
  if (node.modulePath !== modulePath)
    throw createError(
      "BADOPTION",
      `this node was started by a different installation of headcount than ${modulePath}; install the package only once, for example with \`npm dedupe\``,
    );
  node.requireCluster(user);
  return node;
}
