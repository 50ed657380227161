// The Colyseus Presence API, implemented on a headcount node.
import { EventEmitter } from "node:events";

import { createError } from "../errors.js";
import { fastPaths } from "../native.js";
import type { Node, NodeSource } from "../node.js";
import type { Data } from "../presence.js";
import { warnIfExitInterrupts } from "./early-exit.js";
import { isReplyTopic } from "./ipc.js";
import { PROCESSES_KEY, SharedState } from "./shared.js";
import type { Callback } from "./topics.js";
import { isColyseus15, isLegacyColyseus, warnIfUnsupported } from "./version.js";

/** The values that the Redis client of `RedisPresence` accepts. */
export type Value = Data | boolean | bigint | null | undefined;

const toData = (value: Value): Data => (typeof value === "boolean" || typeof value === "bigint" ? String(value) : (value ?? ""));
const toDataList = (values: (Value | Value[])[]): Data[] => values.flat().map(toData);

/** Whether Colyseus stores per-process data in this hash. Such fields are ephemeral: they go with the process. */
const isPerProcessKey = (key: unknown): boolean => key === PROCESSES_KEY || (typeof key === "string" && key.startsWith("colyseus:user-rooms:"));

/** Whether Colyseus uses this key to count concurrent requests for the same room. */
const isRequestCountKey = (key: string): boolean => /^ch:/.test(key);

/** The same for Colyseus 0.15, whose counts are not fields of a hash. */
const isLegacyRequestCountKey = (key: string): boolean => isColyseus15 && /^c:/.test(key);

/** Whether this is the list on which early releases of Colyseus 0.16 wait for the room that another request creates. */
const isNewRoomListKey = (key: unknown): boolean => isLegacyColyseus && !isColyseus15 && typeof key === "string" && key.startsWith("l:");

/** The set in which Colyseus 0.15 and 0.16 list their processes for a proxy. Its members are ephemeral. */
const ADDRESSES_KEY = "colyseus:nodes";

/** In development mode, Colyseus 0.15 and 0.16 use an undefined host name as a field, which their Redis client sends as "". */
const toField = (field: string | undefined): string => (isLegacyColyseus ? (field ?? "") : (field as string));

/**
 * A Colyseus presence backed by an embedded node in each process.
 *
 * ```js
 * const presence = new HeadcountPresence({ listen: "127.0.0.1:7946", seeds: ["127.0.0.1:7946", "127.0.0.1:7947"] });
 * new Server({ presence, driver: new HeadcountDriver(presence) });
 * ```
 *
 * Messages are JSON, as with `RedisPresence`, and counters are atomic. Colyseus and rooms ignore many of the returned
 * promises, so a failure emits a warning and never becomes an unhandled rejection.
 */
export class HeadcountPresence {
  /** Resolves with the node once it is ready, that is, has loaded the cluster's data. */
  readonly node: Promise<Node>;
  /** The callbacks by topic, as in Colyseus' own presences. */
  protected readonly subscriptions: EventEmitter = new EventEmitter();
  // Holds all mutable state, because each room uses an object that inherits from this one. A `#field` would throw on
  // that object, and an assignment would affect only that object.
  /** @internal */
  readonly shared: SharedState;

  /** Starts a node with these options, or uses an existing node, which the caller must then shut down. */
  constructor(source: NodeSource = {}) {
    warnIfUnsupported();
    this.subscriptions.setMaxListeners(0);
    this.shared = new SharedState(source, this.subscriptions);
    this.node = this.shared.node;
  }

  static {
    // Colyseus gives each room its own `subscribe`, which wraps this one. Rooms ignore that promise too.
    const subscribe = Object.getOwnPropertyDescriptor(this.prototype, "subscribe")?.value as HeadcountPresence["subscribe"];
    Object.defineProperty(this.prototype, "subscribe", {
      configurable: true,
      get: () => subscribe,
      set(this: HeadcountPresence, roomSubscribe: HeadcountPresence["subscribe"]) {
        const value = (topic: string, callback: Function): Promise<HeadcountPresence> => this.shared.warnOnFailure(["subscribe", topic], roomSubscribe.call(this, topic, callback));
        Object.defineProperty(this, "subscribe", { configurable: true, enumerable: true, writable: true, value });
      },
    });
  }

  subscribe(topic: string, callback: Function): Promise<this> {
    const subscribing = this.shared.warnOnFailure(["subscribe", topic], this.shared.topics.add(topic, callback as Callback).then(() => this));
    return isReplyTopic(topic) ? subscribing.catch(() => this) : subscribing;
  }

  async unsubscribe(topic: string, callback?: Function): Promise<this> {
    await this.shared.topics.remove(topic, callback as Callback | undefined);
    return this;
  }

  publish(topic: string, data: unknown): Promise<void> {
    return this.shared.publish(topic, data);
  }

  channels(pattern?: string): Promise<string[]> {
    return this.shared.run(["channels"], (presence) => presence.channels(pattern));
  }

  /** Whether the key exists. With Colyseus 0.15, as in its own presences, whether the topic has a subscriber. */
  exists(key: string): Promise<boolean> {
    if (isColyseus15) return this.shared.run(["exists", key], async (presence) => (await presence.channels(key)).length > 0);
    return this.shared.run(["exists", key], async (presence) => (await presence.exists(key)) === 1);
  }

  set(key: string, value: Value): Promise<void> {
    return this.shared.runNow("set", key, ({ handle }) => fastPaths.set(handle, key, toData(value)));
  }

  setex(key: string, value: Value, seconds: number): Promise<void> {
    return this.shared.run(["setex", key], (presence) => presence.setex(key, toData(value), seconds));
  }

  expire(key: string, seconds: number): Promise<void> {
    return this.shared.run(["expire", key], async (presence) => {
      await presence.expire(key, seconds);
    });
  }

  get(key: string): Promise<string | null> {
    return this.shared.runNow("get", key, ({ handle }) => fastPaths.get(handle, key));
  }

  del(key: string): Promise<void> {
    return this.shared.run(["del", key], async (presence) => {
      await presence.del(key);
    });
  }

  sadd(key: string, value: Value | Value[]): Promise<number> {
    if (isLegacyColyseus && key === ADDRESSES_KEY) return this.shared.run(["sadd", key], async (presence) => presence.owned().sadd(key, ...toDataList([value])));
    if (!Array.isArray(value)) return this.shared.runNow("sadd", key, ({ handle }) => fastPaths.sadd(handle, key, toData(value)));
    return this.shared.run(["sadd", key], (presence) => presence.sadd(key, ...toDataList([value])));
  }

  smembers(key: string): Promise<string[]> {
    return this.shared.run(["smembers", key], (presence) => presence.smembers(key));
  }

  sismember(key: string, member: Value): Promise<number> {
    return this.shared.runNow("sismember", key, ({ handle }) => Number(fastPaths.sismember(handle, key, toData(member))));
  }

  srem(key: string, value: Value | Value[]): Promise<number> {
    return this.shared.run(["srem", key], (presence) => presence.srem(key, ...toDataList([value])));
  }

  scard(key: string): Promise<number> {
    return this.shared.run(["scard", key], (presence) => presence.scard(key));
  }

  sinter(...keys: string[]): Promise<string[]> {
    return this.shared.run(["sinter", ...keys], (presence) => presence.sinter(...keys));
  }

  hset(key: string, field: string, value: Value): Promise<boolean> {
    if (key === PROCESSES_KEY) this.shared.noteProcessId(field);
    if (isPerProcessKey(key)) return this.shared.runNow("hset", key, (presence) => fastPaths.hsetBeyondMemoryLimit(presence.owned().handle, key, toField(field), toData(value)));
    return this.shared.runNow("hset", key, ({ handle }) => fastPaths.hset(handle, key, toField(field), toData(value)));
  }

  hincrby(key: string, field: string, by: number): Promise<number> {
    if (isLegacyColyseus && isRequestCountKey(key)) return this.shared.requestCounter.add(key, field, by);
    return this.shared.runNow("hincrby", key, (presence) => presence.atomic().incrementField(key, field, by));
  }

  hincrbyex(key: string, field: string, by: number, seconds: number): Promise<number> {
    if (isRequestCountKey(key)) return this.shared.requestCounter.add(key, field, by, seconds);
    return this.shared.run(["hincrbyex", key], async (presence) => presence.atomic().hincrbyex(key, field, by, seconds));
  }

  hget(key: string, field: string): Promise<string | null>;
  /** Makes this class fit the `Presence` of Colyseus 0.15, which omits the `null` from the result. */
  hget<Result extends string | null>(key: string, field: string): Promise<Result>;
  hget(key: string, field: string): Promise<string | null> {
    return this.shared.runNow("hget", key, ({ handle }) => fastPaths.hget(handle, key, toField(field)));
  }

  hgetall(key: string): Promise<Record<string, string>> {
    // Copy into a plain object, because rooms call methods such as `hasOwnProperty` on the result.
    return this.shared.run(["hgetall", key], async (presence) => ({ ...(await presence.hgetall(key)) }));
  }

  hdel(key: string, field: string): Promise<boolean> {
    return this.shared.run(["hdel", key], async (presence) => (await presence.hdel(key, field)) > 0);
  }

  hlen(key: string): Promise<number> {
    return this.shared.run(["hlen", key], (presence) => presence.hlen(key));
  }

  incr(key: string): Promise<number> {
    if (isLegacyRequestCountKey(key)) return this.shared.requestCounter.addToKey(key, 1);
    return this.shared.runNow("incr", key, (presence) => presence.atomic().increment(key, 1));
  }

  decr(key: string): Promise<number> {
    if (isLegacyRequestCountKey(key)) return this.shared.requestCounter.addToKey(key, -1);
    return this.shared.runNow("decr", key, (presence) => presence.atomic().increment(key, -1));
  }

  llen(key: string): Promise<number> {
    return this.shared.run(["llen", key], (presence) => presence.llen(key));
  }

  rpush(key: string, ...values: (Value | Value[])[]): Promise<number> {
    return this.shared.run(["rpush", key], (presence) => presence.rpush(key, ...toDataList(values)));
  }

  lpush(key: string, ...values: (Value | Value[])[]): Promise<number> {
    return this.shared.run(["lpush", key], (presence) => presence.lpush(key, ...toDataList(values)));
  }

  rpop(key: string): Promise<string | null>;
  /** As with `hget`, for early releases of Colyseus 0.16. */
  rpop<Result extends string | null>(key: string): Promise<Result>;
  rpop(key: string): Promise<string | null> {
    return this.shared.run(["rpop", key], (presence) => presence.rpop(key));
  }

  lpop(key: string): Promise<string | null>;
  /** As with `hget`, for early releases of Colyseus 0.16. */
  lpop<Result extends string | null>(key: string): Promise<Result>;
  lpop(key: string): Promise<string | null> {
    return this.shared.run(["lpop", key], (presence) => presence.lpop(key));
  }

  brpop(...args: [...keys: string[], timeoutInSeconds: number]): Promise<[string, string] | null>;
  /** As with `hget`, for early releases of Colyseus 0.16. */
  brpop<Result extends [string, string] | null>(...args: [...keys: string[], timeoutInSeconds: number]): Promise<Result>;
  brpop(...args: [...keys: string[], timeoutInSeconds: number]): Promise<[string, string] | null> {
    const seconds = args.at(-1);
    const popping = this.shared.run(["brpop", ...args], async (presence) => {
      if (typeof seconds !== "number") throw createError("ERR", "the last argument of brpop must be a timeout in seconds");
      return presence.brpop(args.slice(0, -1), seconds);
    });
    // Colyseus awaits this where nothing could catch the error. After a timeout, it looks for a room again.
    return isNewRoomListKey(args[0]) ? popping.catch(() => null) : popping;
  }

  setMaxListeners(number: number): void {
    this.subscriptions.setMaxListeners(number);
  }

  /**
   * Ends all subscriptions. If this presence started its node, the node leaves gracefully, so that this process's
   * ephemeral entries are removed everywhere immediately.
   *
   * Colyseus 0.15 and 0.16 exit without awaiting this, so they need `server.onShutdown(() => presence.shutdown())`.
   */
  shutdown(): Promise<void> {
    const stopping = this.shared.warnOnFailure(["shutdown"], this.shared.shutdown());
    if (isLegacyColyseus) warnIfExitInterrupts(stopping);
    return stopping;
  }
}
