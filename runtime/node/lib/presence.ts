// A node's data and pub/sub API. Methods are named after the Redis commands.
import { type Dispatcher, nextCallId } from "./dispatcher.js";
import { type HeadcountError, createError } from "./errors.js";
import { History, type HistoryOptions } from "./history.js";
import { type Data, type NativeValue, fastPaths, native } from "./native.js";
import { openStream } from "./streams.js";

export type { Data } from "./native.js";

/** A subscription, session or other resource that stays active until `end` is called. */
export interface Ending {
  end(): void;
}

/** A change to a key, as observed by this node. */
export interface Change {
  key: string;
  kind: "set" | "added" | "pushed" | "removed" | "expired" | "deadline";
  type: "string" | "set" | "hash" | "list";
  /** The hash field or set member that changed. */
  field: string | null;
  old: string | null;
  new: string | null;
  /** The node that made the change, if known. */
  node: string | null;
}

/** A tracked session, such as a player's connection. */
export interface Session {
  reference: string;
  node: string | null;
  meta: string;
}

/** Tracked sessions, grouped by key. */
export type Sessions = Record<string, Session[]>;

/** The sessions that have joined and left a topic. */
export interface PresenceDiff {
  /** Keys that had no session and now have one. */
  arrived: string[];
  /** Keys that had a session and now have none. */
  gone: string[];
  joins: Sessions;
  leaves: Sessions;
}

/** Optional callbacks of a subscription or watch: `gap` for missed events, and `end` for when the node stops. */
export interface Others {
  /** @internal Makes a subscription wait only for the nodes that respond promptly. */
  isInternal?: boolean;
  /** Called where events were missed, with their number, or `undefined` if it is unknown. */
  gap?: (missed: number | undefined) => void;
  end?: (error?: HeadcountError) => void;
}

/** The largest number of nodes that the native module can represent. */
const MAX_ACK_COUNT = 2 ** 31 - 1;

/** Converts the argument of `acknowledged` to the native module's form. */
function encodeAckCount(nodes: number | "majority" | "all"): number {
  if (nodes === "all") return 0;
  if (nodes === "majority") return -1;
  if (!Number.isInteger(nodes) || nodes < 0) throw createError("BADOPTION", `the number of nodes to wait for must be a non-negative integer, "majority" or "all", not ${String(nodes)}`);
  return nodes === 0 ? -2 : Math.min(nodes, MAX_ACK_COUNT);
}

/** A handle to a node's data and topics. Promises reject with an error whose `code` identifies the cause. */
export class Presence<Value extends string | Buffer = string> {
  readonly #handle: number;
  readonly #dispatcher: Dispatcher;
  /** Whether commands complete synchronously and return strings, so that the fast paths can be used. */
  readonly #useFastPaths: boolean;
  #owned?: Presence<Value>;
  #atomic?: Presence<Value>;
  #raw?: Presence<Buffer>;

  /** @internal */
  constructor(handle: number, dispatcher: Dispatcher, useFastPaths = true) {
    this.#handle = handle;
    this.#dispatcher = dispatcher;
    this.#useFastPaths = useFastPaths;
  }

  #run(...args: Data[]): Promise<NativeValue> | NativeValue {
    const call = nextCallId();
    const result = native.run(this.#handle, args, call);
    return result === undefined ? this.#dispatcher.waitFor(call) : result;
  }

  async #incrementBigInt(by: bigint, ...args: Data[]): Promise<bigint> {
    if (typeof by !== "bigint") throw createError("InvalidArg", `the increment must be a BigInt, such as 5n, but its type is ${typeof by}`);
    const call = nextCallId();
    const sum = native.count(this.#handle, [...args, String(by)], call);
    return BigInt((sum ?? (await this.#dispatcher.waitFor(call))) as string);
  }

  /** Returns a handle that writes ephemeral entries, which are removed when this node leaves or crashes. */
  owned(): Presence<Value> {
    return (this.#owned ??= new Presence(native.derive(this.#handle, "owned"), this.#dispatcher, this.#useFastPaths));
  }

  /** Returns a handle that writes ephemeral entries, which are removed when `end` is called or this node stops. */
  session(): Presence<Value> & Ending {
    return new SessionPresence<Value>(native.derive(this.#handle, "session"), this.#dispatcher, this.#useFastPaths);
  }

  /**
   * Returns a handle whose increments are atomic: they run on the key's home node, one at a time, so each caller in the
   * cluster sees the result of all earlier ones.
   */
  atomic(): Presence<Value> {
    return (this.#atomic ??= new Presence(native.derive(this.#handle, "atomic"), this.#dispatcher, false));
  }

  /** The former name of {@link atomic}. */
  homed(): Presence<Value> {
    return this.atomic();
  }

  /** Returns a handle that reads values as `Buffer`s instead of strings. */
  raw(): Presence<Buffer> {
    return (this.#raw ??= new Presence<Buffer>(native.derive(this.#handle, "raw"), this.#dispatcher, false));
  }

  /**
   * Returns a handle whose writes wait until `nodes` other nodes have acknowledged them. A write that is not
   * acknowledged within `milliseconds` rejects, but is not rolled back. With 0 nodes, writes do not wait.
   */
  acknowledged(nodes: number | "majority" | "all", milliseconds: number): Presence<Value> {
    return new Presence(native.acknowledged(this.#handle, encodeAckCount(nodes), milliseconds), this.#dispatcher, false);
  }

  async get(key: Data): Promise<Value | null> {
    return (this.#useFastPaths ? fastPaths.get(this.#handle, key) : await this.#run("GET", key)) as Value | null;
  }

  async set(key: Data, value: Data): Promise<void> {
    if (this.#useFastPaths) fastPaths.set(this.#handle, key, value);
    else await this.#run("SET", key, value);
  }

  async setex(key: Data, value: Data, seconds: number): Promise<void> {
    await this.#run("SETEX", key, seconds, value);
  }

  /** Atomically sets a key if it does not exist. Of concurrent callers in the cluster, only one gets `true`. */
  async setNx(key: Data, value: Data, seconds?: number): Promise<boolean> {
    return (await this.#run("SET", key, value, "NX", ...(seconds === undefined ? [] : ["EX", seconds]))) !== null;
  }

  async getset(key: Data, value: Data): Promise<Value | null> {
    return (await this.#run("GETSET", key, value)) as Value | null;
  }

  /**
   * Atomically sets a key to `next` if it holds `expected`, where `null` means no value. Resolves with `true` if so.
   */
  async compareAndSet(key: Data, expected: Data | null, next: Data | null): Promise<boolean> {
    const call = nextCallId();
    const result = native.compareAndSet(this.#handle, key, expected, next, call);
    return (result === undefined ? await this.#dispatcher.waitFor(call) : result) === 1;
  }

  async exists(...keys: Data[]): Promise<number> {
    return (await this.#run("EXISTS", ...keys)) as number;
  }

  async del(...keys: Data[]): Promise<number> {
    return (await this.#run("DEL", ...keys)) as number;
  }

  async expire(key: Data, seconds: number): Promise<boolean> {
    return (await this.#run("EXPIRE", key, seconds)) === 1;
  }

  async persist(key: Data): Promise<boolean> {
    return (await this.#run("PERSIST", key)) === 1;
  }

  /** Resolves with the seconds until the key expires, -1 if it has no expiry, or -2 if it does not exist. */
  async ttl(key: Data): Promise<number> {
    return (await this.#run("TTL", key)) as number;
  }

  async incr(key: Data): Promise<number> {
    return this.increment(key, 1);
  }

  async decr(key: Data): Promise<number> {
    return this.increment(key, -1);
  }

  async incrby(key: Data, by: number): Promise<number> {
    return this.increment(key, by);
  }

  /** Like `incrby`, for values beyond 2^53, up to 64 bits. `by` is a BigInt such as `5n`. */
  async incrbyBigInt(key: Data, by: bigint): Promise<bigint> {
    return this.#incrementBigInt(by, "INCRBY", key);
  }

  async sadd(key: Data, ...members: Data[]): Promise<number> {
    const [member] = members;
    if (this.#useFastPaths && members.length === 1 && member !== undefined) return fastPaths.sadd(this.#handle, key, member);
    return (await this.#run("SADD", key, ...members)) as number;
  }

  async srem(key: Data, ...members: Data[]): Promise<number> {
    return (await this.#run("SREM", key, ...members)) as number;
  }

  async smembers(key: Data): Promise<Value[]> {
    return (await this.#run("SMEMBERS", key)) as Value[];
  }

  async sismember(key: Data, member: Data): Promise<boolean> {
    return this.#useFastPaths ? fastPaths.sismember(this.#handle, key, member) : (await this.#run("SISMEMBER", key, member)) === 1;
  }

  async scard(key: Data): Promise<number> {
    return (await this.#run("SCARD", key)) as number;
  }

  async sinter(...keys: Data[]): Promise<Value[]> {
    return (await this.#run("SINTER", ...keys)) as Value[];
  }

  /** Sets a hash field. Resolves with `true` if the field is new. */
  async hset(key: Data, field: Data, value: Data): Promise<boolean> {
    return this.#useFastPaths ? fastPaths.hset(this.#handle, key, field, value) : (await this.#run("HSET", key, field, value)) === 1;
  }

  async hget(key: Data, field: Data): Promise<Value | null> {
    return (this.#useFastPaths ? fastPaths.hget(this.#handle, key, field) : await this.#run("HGET", key, field)) as Value | null;
  }

  /** Resolves with all fields of a hash. Field names are strings, even on a `raw()` handle. */
  async hgetall(key: Data): Promise<Record<string, Value>> {
    const pairs = (await this.#run("HGETALL", key)) as Value[];
    // Field names are user input, so `__proto__` must be an ordinary field.
    const fields = Object.create(null) as Record<string, Value>;
    for (let index = 0; index < pairs.length; index += 2) fields[String(pairs[index])] = pairs[index + 1] as Value;
    return fields;
  }

  async hdel(key: Data, ...fields: Data[]): Promise<number> {
    return (await this.#run("HDEL", key, ...fields)) as number;
  }

  async hexists(key: Data, field: Data): Promise<boolean> {
    return (await this.#run("HEXISTS", key, field)) === 1;
  }

  async hlen(key: Data): Promise<number> {
    return (await this.#run("HLEN", key)) as number;
  }

  async hincrby(key: Data, field: Data, by: number): Promise<number> {
    return this.incrementField(key, field, by);
  }

  /** @internal Like `incrby`, but avoids a promise when the result is available synchronously. */
  increment(key: Data, by: number): number | Promise<number> {
    if (!Number.isSafeInteger(by)) return this.#run("INCRBY", key, by) as number | Promise<number>;
    if (this.#useFastPaths) return fastPaths.incrby(this.#handle, key, by);
    const call = nextCallId();
    return fastPaths.countKey(this.#handle, key, by, call) ?? (this.#dispatcher.waitFor(call) as Promise<number>);
  }

  /** @internal Like `increment`, for `hincrby`. */
  incrementField(key: Data, field: Data, by: number): number | Promise<number> {
    if (!Number.isSafeInteger(by)) return this.#run("HINCRBY", key, field, by) as number | Promise<number>;
    const call = nextCallId();
    return fastPaths.countField(this.#handle, key, field, by, call) ?? (this.#dispatcher.waitFor(call) as Promise<number>);
  }

  /** @internal */
  get handle(): number {
    return this.#handle;
  }

  /** Like `hincrby`, and also sets the key to expire after `seconds`. */
  async hincrbyex(key: Data, field: Data, by: number, seconds: number): Promise<number> {
    return (await this.#run("HINCRBYEX", key, field, by, seconds)) as number;
  }

  /** Like [`incrbyBigInt`](Presence.incrbyBigInt), for a hash field. */
  async hincrbyBigInt(key: Data, field: Data, by: bigint): Promise<bigint> {
    return this.#incrementBigInt(by, "HINCRBY", key, field);
  }

  async rpush(key: Data, ...values: Data[]): Promise<number> {
    return (await this.#run("RPUSH", key, ...values)) as number;
  }

  async lpush(key: Data, ...values: Data[]): Promise<number> {
    return (await this.#run("LPUSH", key, ...values)) as number;
  }

  /** Removes and returns the last element. All pops are atomic: each element goes to one caller in the cluster. */
  async rpop(key: Data): Promise<Value | null> {
    return (await this.#run("RPOP", key)) as Value | null;
  }

  async lpop(key: Data): Promise<Value | null> {
    return (await this.#run("LPOP", key)) as Value | null;
  }

  /**
   * Pops the last element, waiting up to `seconds` for one (0 waits indefinitely). Resolves with the key and the
   * element, or `null` on timeout.
   */
  async brpop(keys: Data | Data[], seconds: number): Promise<[string, Value] | null> {
    return (await this.#run("BRPOP", ...[keys].flat(), seconds)) as [string, Value] | null;
  }

  async blpop(keys: Data | Data[], seconds: number): Promise<[string, Value] | null> {
    return (await this.#run("BLPOP", ...[keys].flat(), seconds)) as [string, Value] | null;
  }

  async llen(key: Data): Promise<number> {
    return (await this.#run("LLEN", key)) as number;
  }

  async lrange(key: Data, start: number, stop: number): Promise<Value[]> {
    return (await this.#run("LRANGE", key, start, stop)) as Value[];
  }

  /** Publishes a message. Resolves with the number of subscribers that it was sent to. */
  async publish(topic: Data, message: Data): Promise<number> {
    return this.#useFastPaths ? fastPaths.publish(this.#handle, topic, message) : ((await this.#run("PUBLISH", topic, message)) as number);
  }

  /** Returns a topic that keeps its last messages. These topics are unrelated to those of `publish`. */
  history(topic: Data, options: HistoryOptions = {}): History<Value> {
    return new History(this.#handle, this.#dispatcher, topic, options);
  }

  /** Lists the topics that have a subscriber anywhere in the cluster. */
  async channels(pattern?: string): Promise<string[]> {
    return ((await this.#run("CHANNELS", ...(pattern === undefined ? [] : [pattern]))) as Value[]).map(String);
  }

  /** Subscribes to a topic. Resolves once every live node knows about the subscription. */
  async subscribe(topic: Data, listener: (message: Value) => void, callbacks: Others = {}): Promise<Ending> {
    return this.#openStream((stream) => native.subscribe(this.#handle, topic, false, stream, callbacks.isInternal), callbacks, (item) => {
      if (typeof item === "number") callbacks.gap?.(item < 0 ? undefined : item);
      else listener(item as Value);
    });
  }

  /** Subscribes to all topics that match a pattern such as `room:*`. */
  async psubscribe(pattern: Data, listener: (message: Value, topic: string) => void, callbacks: Others = {}): Promise<Ending> {
    return this.#openStream((stream) => native.subscribe(this.#handle, pattern, true, stream, callbacks.isInternal), callbacks, (item) => {
      if (typeof item === "number") callbacks.gap?.(item < 0 ? undefined : item);
      else listener(...(item as [Value, string]));
    });
  }

  /** Calls `listener` for each change to a key or, with `{ prefix: true }`, to any key with that prefix. */
  async watch(key: Data, listener: (change: Change) => void, callbacks: Others & { prefix?: boolean } = {}): Promise<Ending> {
    return this.#openStream((stream) => native.watch(this.#handle, key, callbacks.prefix ?? false, stream), callbacks, (item) => {
      const change = JSON.parse(item as string) as Change | { missed: number | null };
      if ("missed" in change) callbacks.gap?.(change.missed ?? undefined);
      else listener(change);
    });
  }

  /** Tracks `key` as present in a topic until `end` is called on the result or the node stops. */
  async track(topic: Data, key: Data, meta: Data = ""): Promise<Ending> {
    return this.#openStream((stream) => native.track(this.#handle, topic, key, meta, stream), {}, () => {});
  }

  /** Lists the sessions that are present in a topic. */
  async presences(topic: Data): Promise<Sessions> {
    const call = nextCallId();
    native.presences(this.#handle, topic, call);
    return JSON.parse((await this.#dispatcher.waitFor(call)) as string) as Sessions;
  }

  /** Calls `listener` with the joins and leaves in a topic, starting with the sessions that are already present. */
  async watchPresences(topic: Data, listener: (diff: PresenceDiff) => void, callbacks: Pick<Others, "end"> = {}): Promise<Ending> {
    return this.#openStream((stream) => native.watchPresences(this.#handle, topic, stream), callbacks, (item) => listener(JSON.parse(item as string) as PresenceDiff));
  }

  #openStream(start: (stream: number) => void, callbacks: Others, item: (item: NativeValue) => void): Promise<Ending> {
    return openStream(this.#dispatcher, start, callbacks, item);
  }

  /** @internal */
  protected endHandle(): void {
    native.endHandle(this.#handle);
  }
}

class SessionPresence<Value extends string | Buffer> extends Presence<Value> implements Ending {
  end(): void {
    this.endHandle();
  }
}
