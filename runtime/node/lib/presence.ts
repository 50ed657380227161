// The data and the topics of a node. Methods are named after Redis's commands.
import { type HeadcountError, type Mail, callUser, failure, nextAddress } from "./mail.js";
import { type Data, type Piece, commonest, native } from "./native.js";

export type { Data } from "./native.js";

/** What ends when it is told to. */
export interface Ending {
  end(): void;
}

/** A change of what a key holds, as this node sees it. */
export interface Change {
  key: string;
  kind: "set" | "added" | "pushed" | "removed" | "expired" | "deadline";
  type: "string" | "set" | "hash" | "list";
  /** A hash's field or a set's member. */
  field: string | null;
  old: string | null;
  new: string | null;
  /** The node that wrote it, where that is known. */
  node: string | null;
}

/** A session that is present, for example a player's connection. */
export interface Session {
  reference: string;
  node: string | null;
  meta: string;
}

/** Sessions by the key that they are tracked under. */
export type Sessions = Record<string, Session[]>;

/** Who has come to a topic and who has left. */
export interface PresenceDiff {
  /** Keys that had no session and now have one. */
  arrived: string[];
  /** Keys that had a session and now have none. */
  gone: string[];
  joins: Sessions;
  leaves: Sessions;
}

/** What may be told besides: that messages or changes are missing at this place, and that the node has ended. */
export interface Others {
  /** How many are missing; `undefined` when that is not known. */
  gap?: (missed: number | undefined) => void;
  end?: (error?: HeadcountError) => void;
}

/**
 * A handle to the data and topics of a node. Every promise is rejected with an error whose `code` says what is wrong.
 */
export class Presence<Value extends string | Buffer = string> {
  readonly #handle: number;
  readonly #mail: Mail;
  /** Whether its commands never wait, and answer in text. */
  readonly #isPlain: boolean;
  #owned?: Presence<Value>;
  #homed?: Presence<Value>;
  #raw?: Presence<Buffer>;

  /** @internal */
  constructor(handle: number, mail: Mail, isPlain = true) {
    this.#handle = handle;
    this.#mail = mail;
    this.#isPlain = isPlain;
  }

  #run(...words: Data[]): Promise<Piece> | Piece {
    const call = nextAddress();
    const answer = native.run(this.#handle, words, call);
    return answer === undefined ? this.#mail.answer(call) : answer;
  }

  async #count(by: bigint, ...words: Data[]): Promise<bigint> {
    if (typeof by !== "bigint") throw failure("InvalidArg", `this is counted by a BigInt, such as 5n, and not by a ${typeof by}`);
    const call = nextAddress();
    const sum = native.count(this.#handle, [...words, String(by)], call);
    return BigInt((sum ?? (await this.#mail.answer(call))) as string);
  }

  /** What is written through it leaves with this node, also when the node dies. */
  owned(): Presence<Value> {
    return (this.#owned ??= new Presence(native.derive(this.#handle, "owned"), this.#mail, this.#isPlain));
  }

  /** What is written through it leaves when it is ended, or with this node. */
  session(): Presence<Value> & Ending {
    return new SessionPresence<Value>(native.derive(this.#handle, "session"), this.#mail, this.#isPlain);
  }

  /** Its counters are counted in one place, so no two calls in the cluster get the same sum. */
  homed(): Presence<Value> {
    return (this.#homed ??= new Presence(native.derive(this.#handle, "homed"), this.#mail, false));
  }

  /** Gives values as `Buffer`s instead of text. */
  raw(): Presence<Buffer> {
    return (this.#raw ??= new Presence<Buffer>(native.derive(this.#handle, "raw"), this.#mail, false));
  }

  /** Its writes wait until so many other nodes have them, and are rejected after this many milliseconds. */
  acknowledged(nodes: number | "majority" | "all", milliseconds: number): Presence<Value> {
    const count = nodes === "all" ? 0 : nodes === "majority" ? -1 : nodes;
    return new Presence(native.acknowledged(this.#handle, count, milliseconds), this.#mail, false);
  }

  async get(key: Data): Promise<Value | null> {
    return (this.#isPlain ? commonest.get(this.#handle, key) : await this.#run("GET", key)) as Value | null;
  }

  async set(key: Data, value: Data): Promise<void> {
    if (this.#isPlain) commonest.set(this.#handle, key, value);
    else await this.#run("SET", key, value);
  }

  async setex(key: Data, value: Data, seconds: number): Promise<void> {
    await this.#run("SETEX", key, seconds, value);
  }

  /** Sets a key that is not there. Of several callers in the cluster only one gets `true`. */
  async setNx(key: Data, value: Data, seconds?: number): Promise<boolean> {
    return (await this.#run("SET", key, value, "NX", ...(seconds === undefined ? [] : ["EX", seconds]))) !== null;
  }

  async getset(key: Data, value: Data): Promise<Value | null> {
    return (await this.#run("GETSET", key, value)) as Value | null;
  }

  /** Sets a key to `next` if it holds `expected`; `null` stands for no value. Resolves with whether it did. */
  async compareAndSet(key: Data, expected: Data | null, next: Data | null): Promise<boolean> {
    const call = nextAddress();
    const answer = native.compareAndSet(this.#handle, key, expected, next, call);
    return (answer === undefined ? await this.#mail.answer(call) : answer) === 1;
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

  /** Seconds until the key expires; -1 when it does not, -2 when there is none. */
  async ttl(key: Data): Promise<number> {
    return (await this.#run("TTL", key)) as number;
  }

  async incr(key: Data): Promise<number> {
    return this.count(key, 1);
  }

  async decr(key: Data): Promise<number> {
    return this.count(key, -1);
  }

  async incrby(key: Data, by: number): Promise<number> {
    return this.count(key, by);
  }

  /** The same for sums beyond 2^53, up to 64 bits: `by` is a whole number such as `5n`. */
  async incrbyBigInt(key: Data, by: bigint): Promise<bigint> {
    return this.#count(by, "INCRBY", key);
  }

  async sadd(key: Data, ...members: Data[]): Promise<number> {
    const [member] = members;
    if (this.#isPlain && members.length === 1 && member !== undefined) return commonest.sadd(this.#handle, key, member);
    return (await this.#run("SADD", key, ...members)) as number;
  }

  async srem(key: Data, ...members: Data[]): Promise<number> {
    return (await this.#run("SREM", key, ...members)) as number;
  }

  async smembers(key: Data): Promise<Value[]> {
    return (await this.#run("SMEMBERS", key)) as Value[];
  }

  async sismember(key: Data, member: Data): Promise<boolean> {
    return this.#isPlain ? commonest.sismember(this.#handle, key, member) : (await this.#run("SISMEMBER", key, member)) === 1;
  }

  async scard(key: Data): Promise<number> {
    return (await this.#run("SCARD", key)) as number;
  }

  async sinter(...keys: Data[]): Promise<Value[]> {
    return (await this.#run("SINTER", ...keys)) as Value[];
  }

  /** Resolves with whether the field is new. */
  async hset(key: Data, field: Data, value: Data): Promise<boolean> {
    return this.#isPlain ? commonest.hset(this.#handle, key, field, value) : (await this.#run("HSET", key, field, value)) === 1;
  }

  async hget(key: Data, field: Data): Promise<Value | null> {
    return (this.#isPlain ? commonest.hget(this.#handle, key, field) : await this.#run("HGET", key, field)) as Value | null;
  }

  /** Field names are text, also where values are not. */
  async hgetall(key: Data): Promise<Record<string, Value>> {
    const pairs = (await this.#run("HGETALL", key)) as Value[];
    // Fields are users' text: `__proto__` is one like any other.
    const fields = Object.create(null) as Record<string, Value>;
    for (let at = 0; at < pairs.length; at += 2) fields[String(pairs[at])] = pairs[at + 1] as Value;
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
    return this.countField(key, field, by);
  }

  /** @internal As `incrby`, but without a promise where the sum is known at once. */
  count(key: Data, by: number): number | Promise<number> {
    if (!Number.isSafeInteger(by)) return this.#run("INCRBY", key, by) as number | Promise<number>;
    if (this.#isPlain) return commonest.incrby(this.#handle, key, by);
    const call = nextAddress();
    return commonest.countKey(this.#handle, key, by, call) ?? (this.#mail.answer(call) as Promise<number>);
  }

  /** @internal The same for `hincrby`. */
  countField(key: Data, field: Data, by: number): number | Promise<number> {
    if (!Number.isSafeInteger(by)) return this.#run("HINCRBY", key, field, by) as number | Promise<number>;
    const call = nextAddress();
    return commonest.countField(this.#handle, key, field, by, call) ?? (this.#mail.answer(call) as Promise<number>);
  }

  /** @internal */
  get handle(): number {
    return this.#handle;
  }

  /** The same, and the key expires after so many seconds. */
  async hincrbyex(key: Data, field: Data, by: number, seconds: number): Promise<number> {
    return (await this.#run("HINCRBYEX", key, field, by, seconds)) as number;
  }

  /** As [`incrbyBigInt`](Presence.incrbyBigInt). */
  async hincrbyBigInt(key: Data, field: Data, by: bigint): Promise<bigint> {
    return this.#count(by, "HINCRBY", key, field);
  }

  async rpush(key: Data, ...values: Data[]): Promise<number> {
    return (await this.#run("RPUSH", key, ...values)) as number;
  }

  async lpush(key: Data, ...values: Data[]): Promise<number> {
    return (await this.#run("LPUSH", key, ...values)) as number;
  }

  /** Each element is given to one caller in the cluster, as by all pops. */
  async rpop(key: Data): Promise<Value | null> {
    return (await this.#run("RPOP", key)) as Value | null;
  }

  async lpop(key: Data): Promise<Value | null> {
    return (await this.#run("LPOP", key)) as Value | null;
  }

  /** Waits for an element, for so many seconds at most; zero is for ever. Resolves with its key and the element. */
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

  /** Resolves with the number of subscribers that the message is on its way to. */
  async publish(topic: Data, message: Data): Promise<number> {
    return this.#isPlain ? commonest.publish(this.#handle, topic, message) : ((await this.#run("PUBLISH", topic, message)) as number);
  }

  /** The topics that somebody in the cluster has subscribed to. */
  async channels(pattern?: string): Promise<string[]> {
    return ((await this.#run("CHANNELS", ...(pattern === undefined ? [] : [pattern]))) as Value[]).map(String);
  }

  /** Resolves when every live node knows. */
  async subscribe(topic: Data, hear: (message: Value) => void, others: Others = {}): Promise<Ending> {
    return this.#stream((stream) => native.subscribe(this.#handle, topic, false, stream), others, (item) => {
      if (typeof item === "number") others.gap?.(item < 0 ? undefined : item);
      else hear(item as Value);
    });
  }

  /** Subscribes to all topics that match a pattern such as `room:*`. */
  async psubscribe(pattern: Data, hear: (message: Value, topic: string) => void, others: Others = {}): Promise<Ending> {
    return this.#stream((stream) => native.subscribe(this.#handle, pattern, true, stream), others, (item) => {
      if (typeof item === "number") others.gap?.(item < 0 ? undefined : item);
      else hear(...(item as [Value, string]));
    });
  }

  /** Hears each change of a key, or with `{ prefix: true }` of all keys that begin so. */
  async watch(key: Data, hear: (change: Change) => void, others: Others & { prefix?: boolean } = {}): Promise<Ending> {
    return this.#stream((stream) => native.watch(this.#handle, key, others.prefix ?? false, stream), others, (item) => {
      const change = JSON.parse(item as string) as Change | { missed: number | null };
      if ("missed" in change) others.gap?.(change.missed ?? undefined);
      else hear(change);
    });
  }

  /** Keeps somebody present under a topic until the result is ended, or the node is. */
  async track(topic: Data, key: Data, meta: Data = ""): Promise<Ending> {
    return this.#stream((stream) => native.track(this.#handle, topic, key, meta, stream), {}, () => {});
  }

  /** Who is present under a topic. */
  async presences(topic: Data): Promise<Sessions> {
    const call = nextAddress();
    native.presences(this.#handle, topic, call);
    return JSON.parse((await this.#mail.answer(call)) as string) as Sessions;
  }

  /** Hears who comes to a topic and who leaves, those that are there first. */
  async watchPresences(topic: Data, hear: (diff: PresenceDiff) => void, others: Pick<Others, "end"> = {}): Promise<Ending> {
    return this.#stream((stream) => native.watchPresences(this.#handle, topic, stream), others, (item) => hear(JSON.parse(item as string) as PresenceDiff));
  }

  async #stream(begin: (stream: number) => void, others: Others, item: (item: Piece) => void): Promise<Ending> {
    const stream = nextAddress();
    begin(stream);
    this.#mail.listen(stream, { item: (piece) => callUser(() => item(piece)), end: (error) => others.end?.(error) });
    try {
      await this.#mail.answer(stream);
    } catch (error) {
      this.#mail.forget(stream);
      throw error;
    }
    return {
      end: () => {
        this.#mail.forget(stream);
        native.endStream(stream);
      },
    };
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
