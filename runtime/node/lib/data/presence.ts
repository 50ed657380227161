// A node's data and pub/sub API. Methods are named after the Redis commands.
import { checkCalls } from "../arguments/check.js";
import { PRESENCE } from "../arguments/signatures.js";
import { type NativeBytes, fromNativeBytes } from "../bytes.js";
import { type CallKind, type CallOrder, snapshot } from "../native/call-order.js";
import { type Dispatcher, nextCallId } from "../native/dispatcher.js";
import type { HeadcountError } from "../errors.js";
import { type CallOptions, type Handle, type Variadic, toHandle } from "../handles.js";
import { History, type HistoryOptions } from "./history.js";
import { type Data, type NativeValue, fastPaths, native } from "../native/index.js";
import { type EndCallback, type StartedStream, openStream, reportGap, startStream } from "../native/streams.js";
import { eitherScope, endAll, untilAborted } from "../native/scope.js";
import { startWatch } from "../native/shared-watches.js";
import { type Tracked, track } from "./tracked.js";
import { sleep } from "../timers.js";

export type { Data } from "../native/index.js";
export type { Ending } from "../handles.js";

/** A change to a key, as observed by this node. */
export interface Change<Value = string> {
  key: string;
  kind: "set" | "added" | "pushed" | "removed" | "expired" | "deadline";
  type: "string" | "set" | "hash" | "list";
  /** The hash field or set member that changed. */
  field: Value | null;
  old: Value | null;
  new: Value | null;
  /** The node that made the change, if known. */
  node: string | null;
}

/** A tracked session, such as a player's connection. */
export interface Session<Value = string> {
  reference: string;
  node: string | null;
  meta: Value;
}

/** Tracked sessions, grouped by key. */
export type Sessions<Value = string> = Record<string, Session<Value>[]>;

/** The sessions that have joined and left a topic. */
export interface PresenceDiff<Value = string> {
  /** Keys that had no session and now have one. */
  arrived: string[];
  /** Keys that had a session and now have none. */
  gone: string[];
  joins: Sessions<Value>;
  leaves: Sessions<Value>;
  /** `true` in the first diff, which lists everyone who is present. */
  snapshot?: boolean;
}

/** How many are present in a topic. A player has one session for each call of `track`. */
export interface PresenceCount {
  topic: string;
  players: number;
  sessions: number;
}

/** The topics whose counts have changed. A count of zero means that the topic has become empty. */
export interface CountUpdate {
  counts: PresenceCount[];
  /** `true` in the first update, which lists all occupied topics. */
  snapshot: boolean;
}

/** Some of a topic's players, in the byte order of their keys. */
export interface PresencePage<Value = string> {
  players: { key: string; sessions: Session<Value>[] }[];
  /** The `after` of the next page, or `null` on the last. It is a `Buffer` only if the last key is not valid UTF-8. */
  next: string | Buffer | null;
}

/** The options of a subscription or watch: its `signal`, `gap` for missed events, and `end` for when the node stops. */
export interface Others extends CallOptions {
  /** @internal Makes a subscription wait only for the nodes that respond promptly. */
  isInternal?: boolean;
  /** @internal Makes a `raw` handle pass short messages as strings, if they are valid UTF-8. */
  prefersText?: boolean;
  /**
   * Called where events were missed, with their number, or `undefined` if it is unknown. Without it, a gap emits a
   * warning, at most once in ten seconds.
   */
  gap?: (missed: number | undefined) => void;
  end?: (error?: HeadcountError) => void;
}

/** The largest number of nodes that the native module can represent. */
const MAX_ACK_COUNT = 2 ** 31 - 1;

/** Converts the argument of `acknowledged` to the native module's form. */
function encodeAckCount(nodes: number | "majority" | "all"): number {
  if (nodes === "all") return 0;
  if (nodes === "majority") return -1;
  return nodes === 0 ? -2 : Math.min(nodes, MAX_ACK_COUNT);
}

/** No native handle has this number. The native module reuses the numbers of ended ones. */
const ENDED_HANDLE = 2 ** 32 - 1;

/** The longest interval at which a blocking pop checks whether it has become blocked. */
const MAX_POP_CHECK_INTERVAL_MS = 100;

/**
 * A handle to a node's data and topics. Values are strings, numbers or bytes, and are returned as strings, or
 * as `Buffer`s after {@link raw}. Promises reject with a {@link HeadcountError}.
 *
 * Commands take no flags such as `"EX"` or `"NX"`, and refuse them. Each takes `{ signal }` as its last argument.
 *
 * ## Before the node is ready
 *
 * Calls on data and on tracked sessions wait until the node is ready, and then take effect in order. One that has waited
 * for `homeWait` rejects with `TRYAGAIN`, and has had no effect. `subscribe` and `publish` do not wait, but a message is
 * delivered after the writes that were waiting when it was published.
 *
 * ## Order of calls
 *
 * Calls on one key or topic take effect in the order in which they were made, through any handle of the node, whether
 * or not they are awaited. Calls on other keys, and messages, do not wait for them.
 *
 * - An atomic command delays the later calls on its key until it has its reply. Consecutive atomic commands are
 *   pipelined: up to 1,000 on one key and 8,000 on the node. Alternating atomic and plain commands on one key needs a
 *   round trip for each pair.
 * - `hget`, `hexists` and `hset` do not wait for increments of the hash's other fields, unless another call already
 *   waits on that key. `hdel`, `hgetall` and `hlen` do wait.
 * - A command on several keys waits for each of them. A write through `acknowledged` delays later calls only if it is
 *   atomic.
 * - `blpop` and `brpop` keep their order if an element is available. Once they block, they delay nothing, so a later
 *   `lpop` may get a new element first.
 * - Subscriptions, watches and tracked sessions also begin and end in order, and so do a session's updates. A roster's
 *   `tryTrack` takes effect when it resolves. The watch of a prefix begins at once, and may report an earlier atomic
 *   command.
 * - `node.save`, `node.leave` and a session's `end` follow the waiting calls.
 * - While 250,000 calls are waiting, the next one that would wait rejects with `TRYAGAIN`.
 *
 * A message can therefore overtake these writes, unless you await them before you publish it:
 *
 * - an atomic command, which includes the counters of `HeadcountPresence`, pops, and the writes of a history or a
 *   leaderboard;
 * - any write that waits for one, such as `expire` after `incr`, or `rpush` after `lpop`;
 * - a Colyseus room's change to its listing, such as `setMetadata`.
 *
 * On Redis, all commands and messages of a node keep one order, and are pipelined. `docs/guides/nodejs/redis.md` lists
 * the calls that do not.
 */
export class Presence<Value extends string | Buffer = string> {
  #handle: number;
  readonly #dispatcher: Dispatcher;
  /** Shared by a session's handles. Each of them, and each tracked session, would keep the session open. */
  readonly #scope: Set<() => void> | undefined;
  readonly #isRaw: boolean;
  readonly #order: CallOrder;
  /** Whether a ready node's commands complete synchronously and return strings, so that the fast paths can be used. */
  readonly #useFastPaths: boolean;
  readonly #incrementKind: CallKind;
  /** The number of this handle's calls that wait for earlier ones. */
  #waitingCalls = 0;
  #owned?: Presence<Value>;
  #atomic?: Presence<Value>;
  #raw?: Presence<Buffer>;
  /** By their arguments, because a native handle lasts as long as its node or session. */
  #acknowledged?: Map<string, Presence<Value>>;

  static {
    checkCalls(this.prototype, PRESENCE);
  }

  /** @internal */
  constructor(
    handle: number,
    dispatcher: Dispatcher,
    useFastPaths = true,
    incrementKind: CallKind = "local",
    isRaw = false,
    scope?: Set<() => void>,
  ) {
    this.#handle = handle;
    this.#dispatcher = dispatcher;
    this.#order = dispatcher.order;
    this.#useFastPaths = useFastPaths;
    this.#incrementKind = incrementKind;
    this.#isRaw = isRaw;
    this.#scope = scope;
    scope?.add(() => this.#endHandle());
  }

  /** @internal Whether no earlier call on the key or its field is still to take effect, so that a fast path keeps the order. */
  isFree(key: Data, field?: Data): boolean {
    return this.#order.isFree(key, "local", field);
  }

  #isFast(key: Data): boolean {
    return this.#useFastPaths && this.#dispatcher.isReady && this.#order.isFree(key);
  }

  /**
   * @internal Calls `start` with the native handle and `args`, after the earlier calls on the keys. `field` is for a call
   * that neither reads nor changes any other field of its hash.
   */
  inOrder<Args extends unknown[], Result>(
    keys: Data[],
    kind: CallKind,
    args: Args,
    start: (handle: number, args: Args) => Result | Promise<Result>,
    field?: Data,
  ): Result | Promise<Result> {
    const handle = this.#handle;
    if (handle === ENDED_HANDLE || keys.every((key) => this.#order.isFree(key, kind, field)))
      return this.#holdIfAtomic(keys, kind, start(handle, args), field);
    const [keptKeys, keptArgs, keptField] = [keys.map(snapshot), args.map(snapshot) as Args, snapshot(field)];
    const result = this.#order.enqueue(keptKeys, kind, () => {
      try {
        this.#dispatcher.throwIfClosed();
        return this.#holdIfAtomic(keptKeys, kind, start(handle, keptArgs), keptField);
      } finally {
        if (--this.#waitingCalls === 0 && this.#handle === ENDED_HANDLE) native.endHandle(handle);
      }
    });
    this.#waitingCalls++;
    return result;
  }

  #holdIfAtomic<Result>(keys: Data[], kind: CallKind, result: Result, field?: Data): Result {
    if (kind === "atomic" && result instanceof Promise && !this.#dispatcher.isOnRedis)
      this.#order.hold(keys, kind, result, field);
    return result;
  }

  /** Runs a command whose first argument is its only key. */
  #run(kind: CallKind, ...args: [command: string, key: Data, ...rest: Data[]]): Promise<NativeValue> | NativeValue {
    if (kind === "local" && this.#order.isFree(args[1])) return this.#execute(this.#handle, args);
    return this.#runOn([args[1]], kind, args);
  }

  /** Runs a command that neither reads nor changes any other field of its hash. */
  #runOnField(
    kind: CallKind,
    ...args: [command: string, key: Data, field: Data, ...rest: Data[]]
  ): Promise<NativeValue> | NativeValue {
    if (kind === "local" && this.isFree(args[1], args[2])) return this.#execute(this.#handle, args);
    return this.#runOn([args[1]], kind, args, args[2]);
  }

  #runOn(keys: Data[], kind: CallKind, args: Data[], field?: Data): Promise<NativeValue> | NativeValue {
    return this.inOrder(keys, kind, args, (handle, args) => this.#execute(handle, args), field);
  }

  #execute(handle: number, args: Data[]): Promise<NativeValue> | NativeValue {
    const call = nextCallId();
    const result = native.run(handle, args, call);
    return result === undefined ? this.#dispatcher.waitFor(call) : result;
  }

  async #incrementBigInt(by: bigint, command: string, key: Data, ...field: Data[]): Promise<bigint> {
    const sum = this.inOrder(
      [key],
      this.#incrementKind,
      [command, key, ...field, String(by)],
      (handle, args) => this.#dispatcher.call((call) => native.count(handle, args, call)),
      field[0],
    );
    return BigInt((await sum) as string);
  }

  /** An abort keeps a pop from starting. One that has started may have an element, which a rejection would lose. */
  async #pop(
    keys: Data[],
    kind: CallKind,
    signal: AbortSignal | undefined,
    start: (handle: number, keys: Data[]) => Promise<NativeValue> | NativeValue,
  ): Promise<NativeValue> {
    if (!signal) return this.inOrder(keys, kind, keys, start);
    let hasStarted = false;
    const popping = this.inOrder(keys, kind, keys, (handle, keys) => {
      signal.throwIfAborted();
      hasStarted = true;
      return start(handle, keys);
    });
    const popped = await untilAborted(signal, Promise.resolve(popping), () => !hasStarted);
    if (popped === null) signal.throwIfAborted();
    return popped;
  }

  #popNow(command: string, key: Data, signal: AbortSignal | undefined): Promise<Value | null> {
    const start = (handle: number, keys: Data[]) => this.#execute(handle, [command, ...keys]);
    return this.#pop([key], "atomic", signal, start) as Promise<Value | null>;
  }

  #blockingPop(
    command: string,
    keys: Data[],
    seconds: number,
    signal: AbortSignal | undefined,
  ): Promise<[string, Value] | null> {
    return this.#pop(keys, "blockingPop", signal, (handle, keys) => {
      const args = [command, ...keys, seconds];
      const popped = signal ? this.#executeUntilAborted(handle, args, signal) : this.#execute(handle, args);
      if (popped instanceof Promise && !this.#dispatcher.isOnRedis && anyExists(handle, keys))
        this.#order.hold(keys, "blockingPop", untilServedOrBlocked(handle, keys.map(snapshot), popped));
      return popped;
    }) as Promise<[string, Value] | null>;
  }

  /** An abort ends the wait as a timeout does. */
  async #executeUntilAborted(handle: number, args: Data[], signal: AbortSignal): Promise<NativeValue> {
    const call = nextCallId();
    const scope = this.#dispatcher.signals.of(signal);
    const cancel = (): void => native.endStream(call);
    try {
      const result = native.runCancellable(handle, args, call);
      if (result !== undefined) return result;
      scope?.add(cancel);
      return await this.#dispatcher.waitFor(call);
    } finally {
      scope?.delete(cancel);
      cancel();
    }
  }

  /** Returns a handle that writes ephemeral entries, which are removed when this node leaves or crashes. */
  owned(): Presence<Value> {
    return (this.#owned ??= new Presence(
      native.derive(this.#handle, "owned"),
      this.#dispatcher,
      this.#useFastPaths,
      this.#incrementKind,
      this.#isRaw,
    ));
  }

  /**
   * Returns a handle that writes ephemeral entries, which are removed when `end` is called or this node stops. `end` also
   * ends the handles from its `raw`, `atomic` and `acknowledged`.
   */
  session(options?: CallOptions): Presence<Value> & Handle {
    const scope = new Set<() => void>();
    const signalScope = this.#dispatcher.signals.of(options?.signal);
    const handle = native.derive(this.#handle, "session");
    const session = new Presence<Value>(
      handle,
      this.#dispatcher,
      this.#useFastPaths,
      this.#incrementKind,
      this.#isRaw,
      scope,
    );
    const end = (): void => {
      signalScope?.delete(end);
      endAll(scope);
      if (this.#dispatcher.isOnRedis) native.followEndedSessions(this.#dispatcher.handle);
    };
    signalScope?.add(end);
    return Object.assign(session, toHandle(end));
  }

  #derive<Other extends string | Buffer>(
    handle: number,
    incrementKind = this.#incrementKind,
    isRaw = this.#isRaw,
  ): Presence<Other> {
    return new Presence<Other>(handle, this.#dispatcher, false, incrementKind, isRaw, this.#scope);
  }

  /**
   * Returns a handle whose increments are atomic: they run on the leader, one at a time, so each caller in the cluster
   * sees the result of all earlier ones. Without a leader, they reject with `TRYAGAIN`.
   */
  atomic(): Presence<Value> {
    return (this.#atomic ??= this.#derive<Value>(native.derive(this.#handle, "atomic"), "atomic"));
  }

  /** Returns a handle that reads values, messages and metadata as `Buffer`s instead of strings. */
  raw(): Presence<Buffer> {
    return (this.#raw ??= this.#derive<Buffer>(native.derive(this.#handle, "raw"), this.#incrementKind, true));
  }

  /**
   * Returns a handle whose writes wait until `nodes` other nodes have acknowledged them. A write that is not
   * acknowledged within `milliseconds` rejects, but is not rolled back. With 0 nodes, writes do not wait.
   */
  acknowledged(nodes: number | "majority" | "all", milliseconds: number): Presence<Value> {
    const count = encodeAckCount(nodes);
    if (nodes !== 0) this.#dispatcher.requireCluster("presence.acknowledged");
    const name = `${String(count)} ${String(milliseconds)}`;
    const handles = (this.#acknowledged ??= new Map<string, Presence<Value>>());
    const handle = handles.get(name) ?? this.#derive<Value>(native.acknowledged(this.#handle, count, milliseconds));
    handles.set(name, handle);
    return handle;
  }

  get(key: Data, options?: CallOptions): Promise<Value | null>;
  async get(key: Data): Promise<Value | null> {
    return (
      this.#isFast(key) ? fastPaths.get(this.#handle, key) : await this.#run("local", "GET", key)
    ) as Value | null;
  }

  set(key: Data, value: Data, options?: CallOptions): Promise<void>;
  async set(key: Data, value: Data): Promise<void> {
    if (this.#isFast(key)) fastPaths.set(this.#handle, key, value);
    else await this.#run("local", "SET", key, value);
  }

  /** Sets a key that expires. As in Colyseus, and unlike in Redis, the value comes before the seconds. */
  setex(key: Data, value: Data, seconds: number, options?: CallOptions): Promise<void>;
  async setex(key: Data, value: Data, seconds: number): Promise<void> {
    await this.#run("local", "SETEX", key, seconds, value);
  }

  /** Atomically sets a key if it does not exist. Of concurrent callers in the cluster, only one gets `true`. */
  setNx(key: Data, value: Data, seconds?: number, options?: CallOptions): Promise<boolean>;
  setNx(key: Data, value: Data, options: CallOptions): Promise<boolean>;
  async setNx(key: Data, value: Data, seconds?: number | CallOptions): Promise<boolean> {
    return (
      (await this.#run(
        "atomic",
        "SET",
        key,
        value,
        "NX",
        ...(seconds === undefined ? [] : ["EX", seconds as number]),
      )) !== null
    );
  }

  getset(key: Data, value: Data, options?: CallOptions): Promise<Value | null>;
  async getset(key: Data, value: Data): Promise<Value | null> {
    return (await this.#run("atomic", "GETSET", key, value)) as Value | null;
  }

  /**
   * Atomically sets a key to `next` if it holds `expected`, where `null` means no value. Resolves with `true` if so.
   */
  compareAndSet(key: Data, expected: Data | null, next: Data | null, options?: CallOptions): Promise<boolean>;
  async compareAndSet(key: Data, expected: Data | null, next: Data | null): Promise<boolean> {
    const args: [Data, Data | null, Data | null] = [key, expected, next];
    return (
      (await this.inOrder([key], "atomic", args, (handle, args) =>
        this.#dispatcher.call((call) => native.compareAndSet(handle, ...args, call)),
      )) === 1
    );
  }

  exists(...keys: Variadic<Data>): Promise<number>;
  async exists(...keys: Data[]): Promise<number> {
    return (await this.#runOn(keys, "local", ["EXISTS", ...keys])) as number;
  }

  del(...keys: Variadic<Data>): Promise<number>;
  async del(...keys: Data[]): Promise<number> {
    return (await this.#runOn(keys, "local", ["DEL", ...keys])) as number;
  }

  expire(key: Data, seconds: number, options?: CallOptions): Promise<boolean>;
  async expire(key: Data, seconds: number): Promise<boolean> {
    return (await this.#run("local", "EXPIRE", key, seconds)) === 1;
  }

  persist(key: Data, options?: CallOptions): Promise<boolean>;
  async persist(key: Data): Promise<boolean> {
    return (await this.#run("local", "PERSIST", key)) === 1;
  }

  /** Resolves with the seconds until the key expires, -1 if it has no expiry, or -2 if it does not exist. */
  ttl(key: Data, options?: CallOptions): Promise<number>;
  async ttl(key: Data): Promise<number> {
    return (await this.#run("local", "TTL", key)) as number;
  }

  incr(key: Data, options?: CallOptions): Promise<number>;
  async incr(key: Data): Promise<number> {
    return this.increment(key, 1);
  }

  decr(key: Data, options?: CallOptions): Promise<number>;
  async decr(key: Data): Promise<number> {
    return this.increment(key, -1);
  }

  incrby(key: Data, by: number, options?: CallOptions): Promise<number>;
  async incrby(key: Data, by: number): Promise<number> {
    return this.increment(key, by);
  }

  /**
   * Like `incrby`, and in the same step makes the key expire after `seconds`, unless it has an expiry. That is a rate
   * limiter with a fixed window. `incr` and then `expire` can leave a counter that never expires.
   *
   * ```js
   * if ((await presence.incrbyExpireNx(`logins:${name}`, 1, 60)) > 5) return refuse("too many attempts");
   * ```
   */
  incrbyExpireNx(key: Data, by: number, seconds: number, options?: CallOptions): Promise<number>;
  async incrbyExpireNx(key: Data, by: number, seconds: number): Promise<number> {
    const args: [Data, number, number] = [key, by, seconds];
    return (await this.inOrder([key], this.#incrementKind, args, (handle, args) =>
      this.#dispatcher.call((call) => native.incrbyExpireNx(handle, ...args, call)),
    )) as number;
  }

  /** Like `incrby`, for values beyond 2^53, up to 64 bits. `by` is a BigInt such as `5n`. */
  incrbyBigInt(key: Data, by: bigint, options?: CallOptions): Promise<bigint>;
  async incrbyBigInt(key: Data, by: bigint): Promise<bigint> {
    return this.#incrementBigInt(by, "INCRBY", key);
  }

  sadd(key: Data, ...members: Variadic<Data>): Promise<number>;
  async sadd(key: Data, ...members: Data[]): Promise<number> {
    const [member] = members;
    if (this.#isFast(key) && members.length === 1 && member !== undefined)
      return fastPaths.sadd(this.#handle, key, member);
    return (await this.#run("local", "SADD", key, ...members)) as number;
  }

  srem(key: Data, ...members: Variadic<Data>): Promise<number>;
  async srem(key: Data, ...members: Data[]): Promise<number> {
    return (await this.#run("local", "SREM", key, ...members)) as number;
  }

  smembers(key: Data, options?: CallOptions): Promise<Value[]>;
  async smembers(key: Data): Promise<Value[]> {
    return (await this.#run("local", "SMEMBERS", key)) as Value[];
  }

  sismember(key: Data, member: Data, options?: CallOptions): Promise<boolean>;
  async sismember(key: Data, member: Data): Promise<boolean> {
    return this.#isFast(key)
      ? fastPaths.sismember(this.#handle, key, member)
      : (await this.#run("local", "SISMEMBER", key, member)) === 1;
  }

  scard(key: Data, options?: CallOptions): Promise<number>;
  async scard(key: Data): Promise<number> {
    return (await this.#run("local", "SCARD", key)) as number;
  }

  sinter(...keys: Variadic<Data>): Promise<Value[]>;
  async sinter(...keys: Data[]): Promise<Value[]> {
    return (await this.#runOn(keys, "local", ["SINTER", ...keys])) as Value[];
  }

  /** Sets a hash field. Resolves with `true` if the field is new. */
  hset(key: Data, field: Data, value: Data, options?: CallOptions): Promise<boolean>;
  /** Sets several fields in one step. Resolves with the number of new ones. */
  hset(
    key: Data,
    fields: Record<string, Data> | ReadonlyMap<Data, Data> | readonly Data[],
    options?: CallOptions,
  ): Promise<number>;
  hset(key: Data, field: Data, value: Data, ...pairs: [Data, Data, ...(Data | CallOptions)[]]): Promise<number>;
  async hset(key: Data, fields: unknown, last?: unknown): Promise<boolean | number> {
    // The signature turns several fields into one array.
    if (Array.isArray(fields)) return (await this.#run("local", "HSET", key, ...(fields as Data[]))) as number;
    const field = fields as Data;
    const value = last as Data;
    return this.#isFast(key)
      ? fastPaths.hset(this.#handle, key, field, value)
      : (await this.#runOnField("local", "HSET", key, field, value)) === 1;
  }

  hget(key: Data, field: Data, options?: CallOptions): Promise<Value | null>;
  async hget(key: Data, field: Data): Promise<Value | null> {
    return (
      this.#isFast(key) ? fastPaths.hget(this.#handle, key, field) : await this.#runOnField("local", "HGET", key, field)
    ) as Value | null;
  }

  /** Resolves with all fields of a hash. Field names are strings, even on a `raw()` handle. */
  hgetall(key: Data, options?: CallOptions): Promise<Record<string, Value>>;
  async hgetall(key: Data): Promise<Record<string, Value>> {
    const pairs = (await this.#run("local", "HGETALL", key)) as Value[];
    // Field names are user input, so `__proto__` must be an ordinary field.
    const fields = Object.create(null) as Record<string, Value>;
    for (let index = 0; index < pairs.length; index += 2) fields[String(pairs[index])] = pairs[index + 1] as Value;
    return fields;
  }

  hdel(key: Data, ...fields: Variadic<Data>): Promise<number>;
  async hdel(key: Data, ...fields: Data[]): Promise<number> {
    // It waits for the increments of all fields: if it emptied the hash before them, the hash would lose its expiry.
    return (await this.#run("local", "HDEL", key, ...fields)) as number;
  }

  hexists(key: Data, field: Data, options?: CallOptions): Promise<boolean>;
  async hexists(key: Data, field: Data): Promise<boolean> {
    return (await this.#runOnField("local", "HEXISTS", key, field)) === 1;
  }

  hlen(key: Data, options?: CallOptions): Promise<number>;
  async hlen(key: Data): Promise<number> {
    return (await this.#run("local", "HLEN", key)) as number;
  }

  hincrby(key: Data, field: Data, by: number, options?: CallOptions): Promise<number>;
  async hincrby(key: Data, field: Data, by: number): Promise<number> {
    return this.incrementField(key, field, by);
  }

  /** @internal Like `incrby`, but avoids a promise when the result is available synchronously. */
  increment(key: Data, by: number): number | Promise<number> {
    if (!Number.isSafeInteger(by) || !this.#order.isFree(key, this.#incrementKind))
      return this.#run(this.#incrementKind, "INCRBY", key, by) as number | Promise<number>;
    if (this.#useFastPaths && this.#dispatcher.isReady) return fastPaths.incrby(this.#handle, key, by);
    const call = nextCallId();
    return fastPaths.countKey(this.#handle, key, by, call) ?? this.#waitForSum(key, call);
  }

  /** @internal Like `increment`, for `hincrby`. */
  incrementField(key: Data, field: Data, by: number): number | Promise<number> {
    if (!Number.isSafeInteger(by) || !this.#order.isFree(key, this.#incrementKind))
      return this.#runOnField(this.#incrementKind, "HINCRBY", key, field, by) as number | Promise<number>;
    const call = nextCallId();
    return fastPaths.countField(this.#handle, key, field, by, call) ?? this.#waitForSum(key, call, field);
  }

  #waitForSum(key: Data, call: number, field?: Data): Promise<number> {
    return this.#holdIfAtomic([key], this.#incrementKind, this.#dispatcher.waitFor(call) as Promise<number>, field);
  }

  /** @internal */
  get handle(): number {
    return this.#handle;
  }

  /**
   * Like `hincrby`, and also sets the key to expire after `seconds`. Each call renews that, so for a rate
   * limiter use `incrbyExpireNx`.
   */
  hincrbyex(key: Data, field: Data, by: number, seconds: number, options?: CallOptions): Promise<number>;
  async hincrbyex(key: Data, field: Data, by: number, seconds: number): Promise<number> {
    const args = ["HINCRBYEX", key, field, by, seconds];
    // An expiry that is not in the future deletes the other fields too.
    return (await this.#runOn([key], this.#incrementKind, args, seconds > 0 ? field : undefined)) as number;
  }

  /** Like [`incrbyBigInt`](Presence.incrbyBigInt), for a hash field. */
  hincrbyBigInt(key: Data, field: Data, by: bigint, options?: CallOptions): Promise<bigint>;
  async hincrbyBigInt(key: Data, field: Data, by: bigint): Promise<bigint> {
    return this.#incrementBigInt(by, "HINCRBY", key, field);
  }

  rpush(key: Data, ...values: Variadic<Data>): Promise<number>;
  async rpush(key: Data, ...values: Data[]): Promise<number> {
    return (await this.#run("local", "RPUSH", key, ...values)) as number;
  }

  lpush(key: Data, ...values: Variadic<Data>): Promise<number>;
  async lpush(key: Data, ...values: Data[]): Promise<number> {
    return (await this.#run("local", "LPUSH", key, ...values)) as number;
  }

  /**
   * Removes and returns the last element. All pops are atomic: each element goes to one caller in the cluster. A pop
   * that has got an element resolves with it, even if its signal has aborted meanwhile.
   */
  rpop(key: Data, options?: CallOptions): Promise<Value | null> {
    return this.#popNow("RPOP", key, options?.signal);
  }

  lpop(key: Data, options?: CallOptions): Promise<Value | null> {
    return this.#popNow("LPOP", key, options?.signal);
  }

  /**
   * Pops the last element, waiting up to `seconds` for one (0 waits indefinitely), or until the signal aborts. Resolves
   * with the key and the element, or `null` on timeout. While it waits, later calls on its keys proceed.
   */
  brpop(keys: Data | Data[], seconds: number, options?: CallOptions): Promise<[string, Value] | null> {
    return this.#blockingPop("BRPOP", [keys].flat(), seconds, options?.signal);
  }

  blpop(keys: Data | Data[], seconds: number, options?: CallOptions): Promise<[string, Value] | null> {
    return this.#blockingPop("BLPOP", [keys].flat(), seconds, options?.signal);
  }

  llen(key: Data, options?: CallOptions): Promise<number>;
  async llen(key: Data): Promise<number> {
    return (await this.#run("local", "LLEN", key)) as number;
  }

  lrange(key: Data, start: number, stop: number, options?: CallOptions): Promise<Value[]>;
  async lrange(key: Data, start: number, stop: number): Promise<Value[]> {
    return (await this.#run("local", "LRANGE", key, start, stop)) as Value[];
  }

  /** Publishes a message. Resolves with the number of subscribers that it was sent to, or on Redis of their processes. */
  publish(topic: Data, message: Data, options?: CallOptions): Promise<number> {
    return this.tolerateOutage(untilAborted(options?.signal, this.send(topic, message)));
  }

  /** @internal */
  tolerateOutage<Result>(call: Promise<Result>): Promise<Result> {
    return this.#dispatcher.tolerateOutage(call);
  }

  /** @internal Like `publish`, for a caller that handles an outage. */
  async send(topic: Data, message: Data): Promise<number> {
    return this.#useFastPaths
      ? fastPaths.publish(this.#handle, topic, message)
      : ((await this.#execute(this.#handle, ["PUBLISH", topic, message])) as number);
  }

  /** @internal Like `publish`, for a message that must not arrive after an outage. It counts only linked nodes. */
  // eslint-disable-next-line @typescript-eslint/require-await -- an error must reject, as for `publish`
  async publishTransient(topic: Data, message: Data): Promise<number> {
    return fastPaths.publishTransient(this.#handle, topic, message);
  }

  /** Returns a topic that keeps its last messages. These topics are unrelated to those of `publish`. */
  history(topic: Data, options: HistoryOptions = {}): History<Value> {
    this.#dispatcher.requireCluster("presence.history");
    return new History(this, this.#dispatcher, topic, options);
  }

  /** Lists the topics that have a subscriber anywhere in the cluster. */
  channels(pattern?: string, options?: CallOptions): Promise<string[]>;
  channels(options: CallOptions): Promise<string[]>;
  async channels(pattern?: string | CallOptions): Promise<string[]> {
    return (
      (await this.#execute(this.#handle, [
        "CHANNELS",
        ...(pattern === undefined ? [] : [pattern as string]),
      ])) as Value[]
    ).map(String);
  }

  /** Subscribes to a topic. Resolves once every live node knows about the subscription. */
  subscribe(topic: Data, listener: (message: Value) => void, options: Others = {}): Promise<Handle> {
    return openStream(this.#dispatcher, options, ({ end }) => this.startSubscription(topic, listener, options, end));
  }

  /** @internal Like `subscribe`, but the subscription can be ended before the other nodes know about it. */
  startSubscription(
    topic: Data,
    listener: (message: Value) => void,
    callbacks: Others,
    end?: EndCallback,
  ): StartedStream {
    return startStream(
      this.#dispatcher,
      (stream) => native.subscribe(this.#handle, topic, false, stream, callbacks.isInternal, callbacks.prefersText),
      end ? { end } : callbacks,
      (item) => {
        if (typeof item === "number") reportGap(callbacks, "subscription", topic, item < 0 ? undefined : item);
        else listener(item as Value);
      },
      (stream) => this.#dispatcher.endDeferred((node) => native.unsubscribe(node, stream)),
    );
  }

  /** Subscribes to all topics that match a pattern such as `room:*`. */
  psubscribe(pattern: Data, listener: (message: Value, topic: string) => void, options: Others = {}): Promise<Handle> {
    return this.#openStream(
      (stream) => native.subscribe(this.#handle, pattern, true, stream, options.isInternal),
      options,
      (item) => {
        if (typeof item === "number") reportGap(options, "subscription", pattern, item < 0 ? undefined : item);
        else listener(...(item as [Value, string]));
      },
    );
  }

  /** Calls `listener` for each change to a key or, with `{ prefix: true }`, to any key with that prefix. */
  async watch(
    key: Data,
    listener: (change: Change<Value>) => void,
    options: Others & { prefix?: boolean } = {},
  ): Promise<Handle> {
    this.#dispatcher.requireCluster("presence.watch");
    const isPrefix = options.prefix ?? false;
    const receive = (item: NativeValue): void => {
      const change = JSON.parse(item as string) as Change<unknown> | { missed: number | null };
      if ("missed" in change) reportGap(options, "watch", key, change.missed ?? undefined);
      else listener(this.#decodeChange(change));
    };
    // The watch of a prefix starts at once, so that it misses no later call without making the other keys wait.
    const opening = this.inOrder(isPrefix ? [] : [key], "local", [key] as [Data], (handle, [key]) =>
      this.#openStream((stream) => native.watch(handle, key, isPrefix, stream), options, receive),
    );
    return untilAborted(options.signal, Promise.resolve(opening));
  }

  /** Tracks `key` as present in a topic until the result or its session ends, or the node stops. */
  track(topic: Data, key: Data, meta?: Data, options?: CallOptions): Promise<Tracked>;
  track(topic: Data, key: Data, options: CallOptions): Promise<Tracked>;
  async track(topic: Data, key: Data, meta: Data | CallOptions = "", options?: CallOptions): Promise<Tracked> {
    const handle = this.#handle;
    const start = (call: number) => native.track(handle, topic, key, meta as Data, call);
    return (await this.#dispatcher.signals.run(options?.signal, (scope) =>
      track(this.#dispatcher, handle, eitherScope(this.#scope, scope), start, (next: Data) => next),
    )) as Tracked;
  }

  /** Lists the sessions that are present in a topic. */
  presences(topic: Data, options?: CallOptions): Promise<Sessions<Value>>;
  async presences(topic: Data): Promise<Sessions<Value>> {
    return this.#decodePlayers(await this.#query((call) => native.presences(this.#handle, topic, call)));
  }

  /** Counts the players and the sessions in a topic. */
  presenceCount(topic: Data, options?: CallOptions): Promise<PresenceCount>;
  async presenceCount(topic: Data): Promise<PresenceCount> {
    return this.#query((call) => native.presenceCount(this.#handle, topic, call));
  }

  /** Lists one player's sessions in a topic. */
  presencesOf(topic: Data, key: Data, options?: CallOptions): Promise<Session<Value>[]>;
  async presencesOf(topic: Data, key: Data): Promise<Session<Value>[]> {
    return this.#decodeSessions(await this.#query((call) => native.presencesOf(this.#handle, topic, key, call)));
  }

  /** Returns up to `size` players of a topic, from 1 to 10,000 and by default 100. `after` is the previous page's `next`. */
  async presencePage(
    topic: Data,
    options: { after?: Data | null | undefined; size?: number } & CallOptions = {},
  ): Promise<PresencePage<Value>> {
    const reading = this.#query<Pick<PresencePage<Value>, "players"> & { next: NativeBytes | null }>((call) =>
      native.presencePage(this.#handle, topic, options.after ?? undefined, options.size ?? 100, call),
    );
    const { players, next } = await untilAborted(options.signal, reading);
    for (const { sessions } of players) this.#decodeSessions(sessions);
    return { players, next: Array.isArray(next) ? Buffer.from(next) : next };
  }

  /** Lists the topics in which a player has a session, in byte order. */
  topicsOf(key: Data, options?: CallOptions): Promise<string[]>;
  async topicsOf(key: Data): Promise<string[]> {
    this.#dispatcher.requireCluster("presence.topicsOf");
    return this.#query((call) => native.topicsOf(this.#handle, key, call));
  }

  /** Counts each occupied topic that begins with `prefix`, in byte order. */
  presenceCounts(prefix?: Data, options?: CallOptions): Promise<PresenceCount[]>;
  presenceCounts(options: CallOptions): Promise<PresenceCount[]>;
  async presenceCounts(prefix: Data | CallOptions = ""): Promise<PresenceCount[]> {
    return this.#query((call) => native.presenceCounts(this.#handle, prefix as Data, call));
  }

  /** Calls `listener` with the joins and leaves in a topic, starting with the sessions that are already present. */
  watchPresences(
    topic: Data,
    listener: (diff: PresenceDiff<Value>) => void,
    options: Pick<Others, "end" | "signal"> = {},
  ): Promise<Handle> {
    const source = {
      // Topics that are not text are rare, so their watches are not shared.
      shared: typeof topic === "string" ? { kind: "diffs", topic } : undefined,
      open: (stream: number, id: number) => native.watchPresences(this.#handle, topic, stream, id),
    };
    const item = (json: string): void => {
      const diff = JSON.parse(json) as PresenceDiff<Value>;
      this.#decodePlayers(diff.joins);
      this.#decodePlayers(diff.leaves);
      listener(diff);
    };
    return openStream(this.#dispatcher, options, ({ end }) => startWatch(this.#dispatcher, source, { item, end }));
  }

  /** Calls `listener` with the counts of the topics that begin with `prefix`, starting with all that are occupied. */
  watchPresenceCounts(
    prefix: Data,
    listener: (update: CountUpdate) => void,
    options: Pick<Others, "end" | "signal"> = {},
  ): Promise<Handle> {
    const start = (stream: number): void => native.watchPresenceCounts(this.#handle, prefix, stream);
    return this.#openStream(start, options, (item) => listener(JSON.parse(item as string) as CountUpdate));
  }

  async #query<Result>(start: (call: number) => string | undefined): Promise<Result> {
    return JSON.parse((await this.#dispatcher.call(start)) as string) as Result;
  }

  #openStream(start: (stream: number) => void, options: Others, item: (item: NativeValue) => void): Promise<Handle> {
    return openStream(this.#dispatcher, options, (ends) => startStream(this.#dispatcher, start, ends, item));
  }

  /** This and the next two convert the bytes of a native JSON result, in place. */
  #decodeChange(change: Change<unknown>): Change<Value> {
    for (const name of ["field", "old", "new"] as const)
      if (change[name] !== null) change[name] = fromNativeBytes(change[name] as NativeBytes, this.#isRaw);
    return change as Change<Value>;
  }

  #decodePlayers(players: Sessions<unknown>): Sessions<Value> {
    for (const sessions of Object.values(players)) this.#decodeSessions(sessions);
    return players as Sessions<Value>;
  }

  #decodeSessions(sessions: Session<unknown>[]): Session<Value>[] {
    for (const session of sessions) session.meta = fromNativeBytes(session.meta as NativeBytes, this.#isRaw);
    return sessions as Session<Value>[];
  }

  /** If calls are waiting, the last of them ends the native handle. */
  #endHandle(): void {
    if (this.#waitingCalls === 0) native.endHandle(this.#handle);
    this.#handle = ENDED_HANDLE;
  }
}

/** Resolves when a blocking pop has its result, or when this node's replica has no element left that it could get. */
async function untilServedOrBlocked(handle: number, keys: Data[], popped: Promise<unknown>): Promise<void> {
  const served = popped.then(() => true);
  for (let interval = 1; ; interval = Math.min(interval * 2, MAX_POP_CHECK_INTERVAL_MS)) {
    if ((await Promise.race([served, sleep(interval, false, { ref: false })])) || !anyExists(handle, keys)) return;
  }
}

/** It is also true while the node is not ready, because the pop may then still find an element. */
const anyExists = (handle: number, keys: Data[]): boolean =>
  native.run(handle, ["EXISTS", ...keys], nextCallId()) !== 0;
