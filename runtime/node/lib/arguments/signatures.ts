// The signatures of all public calls.
import { bytesOf } from "../bytes.js";
import { isLiteral } from "../option-values.js";
import { Checker, type Signature } from "./check.js";
import {
  type Types,
  anything,
  bigint,
  boolean,
  callback,
  callbacks,
  count,
  data,
  defined,
  either,
  exactly,
  hashFields,
  integer,
  list,
  milliseconds,
  number,
  numeric,
  oneOrList,
  optional,
  options,
  record,
  required,
  room,
  safeInteger,
  signal,
  string,
} from "./types.js";

const kind =
  (surplus: Signature["surplus"], isAsync: boolean) =>
  (parameters: Types = {}, more: Partial<Signature> = {}): Signature => ({ parameters, surplus, isAsync, ...more });

/** Calls that return a promise. Whatever starts something counts as a write. */
export const [read, write] = [kind("tolerated", true), kind("refused", true)];
/** Calls that return at once. */
export const [readSync, writeSync] = [kind("tolerated", false), kind("refused", false)];
/** The end of a handle, which is often an event's listener. */
export const ending = kind("ignored", false)();

const MAX_RECONNECT_WINDOW_MS = 600_000;
const DAY_MS = 86_400_000;
const LOCK_ADVICE = "a lock needs no expiry, because it ends with its node";

const [key, topic, field, value] = [data, data, data, data];
const [name, id, player] = [string, string, string];
const [listener, handler, end, gap] = [callback, callback, callback, callback];
const seconds = numeric;
const size = integer(1, 10_000);
const timeout = optional(number);
/** For a call that ends its own work or handle at an abort. */
const cancel = options({ signal });
const watching = callbacks({ signal, end });

export const NODE_CLASS = {
  subject: "Node",
  signatures: { start: write({ options: anything }, { takesNoSignal: true, advice: "pass one object of options" }) },
};

export const NODE = {
  subject: "node",
  signatures: {
    ready: read(),
    members: readSync(),
    me: readSync(),
    forget: writeSync({ name }, { rest: ["others", name] }),
    proceed: readSync(),
    stats: readSync(),
    roster: writeSync({
      name,
      options: options({
        parse: callback,
        // A shorter window was probably meant as seconds.
        reconnectWindow: either(milliseconds(1000, MAX_RECONNECT_WINDOW_MS), exactly(0)),
        reportOffline: boolean,
        exclusive: boolean,
      }),
    }),
    rosters: writeSync({ prefix: name, options: options({ parse: callback }) }),
    channel: writeSync({ name, options: options({ parse: callback }) }),
    history: writeSync({
      name,
      options: options({ parse: callback, maxLen: integer(1, 100_000), maxAge: milliseconds(1000, 3653 * DAY_MS) }),
    }),
    actors: readSync({ kind: name }),
    matchmaking: readSync({ kind: name }),
    leaderboard: write({ key: name, options: options({ lowestFirst: boolean, signal }) }),
    rooms: write({ namespace: name, options: options({ application: name, signal }) }),
    lock: write({ name, cancel }, { advice: `${LOCK_ADVICE}, and a signal limits the wait for it` }),
    tryLock: write({ name, cancel }, { advice: LOCK_ADVICE }),
    serve: write({ name, handler, cancel }),
    ask: write({ node: name, name, value: anything, timeout }),
    askAll: write({ name, value: anything, timeout }),
    save: write({ nodes: optional(integer(1)), timeout }),
    leave: read(),
    kill: ending,
  },
};

const subscribing = callbacks({ signal, gap, end, isInternal: boolean, prefersText: boolean });
const SUBSCRIBE_ADVICE = "subscribe to one at a time with its own listener, and through raw() for bytes";
const POP_ADVICE = "it pops one element, so call it again for more";
const BLOCKING_POP_ADVICE = "pass several keys as an array";

/** Recognises `hset(key, fields)` and `hset(key, field, value, field, value)`, as Redis clients have them. */
function arrangeFields(args: unknown[]): unknown[] | undefined {
  const [key, first] = args;
  if (typeof first === "object" && first !== null && !bytesOf(first)) return args;
  const pairs = args.slice(1, isLiteral(args.at(-1)) ? -1 : undefined);
  return pairs.length >= 4 && pairs.length % 2 === 0 ? [key, pairs, ...args.slice(1 + pairs.length)] : undefined;
}

/** Recognises `setex(key, 60, "1")`, which would store 60 for a second. */
function findSwappedSeconds([, value, seconds]: unknown[]): string | undefined {
  if (typeof value !== "number" || typeof seconds === "number") return undefined;
  return "takes the value before the seconds, unlike Redis; pass the seconds last, as a number";
}

export const PRESENCE = {
  subject: "presence",
  signatures: {
    owned: readSync(),
    session: writeSync({ cancel }),
    atomic: readSync(),
    raw: readSync(),
    acknowledged: writeSync({
      nodes: either(integer(0, Number.MAX_SAFE_INTEGER), either(exactly("majority"), exactly("all"))),
      milliseconds: number,
    }),
    get: read({ key }),
    set: write(
      { key, value },
      {
        advice:
          "use setex(key, value, seconds) for EX or PX, setNx(key, value, seconds?) for NX, compareAndSet for XX, and getset for GET",
      },
    ),
    setex: write(
      { key, value, seconds },
      { advice: "for NX, use setNx(key, value, seconds)", findMistake: findSwappedSeconds },
    ),
    setNx: write({ key, value, seconds: optional(seconds) }, { advice: "for EX, pass only the seconds" }),
    getset: write({ key, value }),
    compareAndSet: write({
      key,
      expected: optional(either(value, exactly(null))),
      next: either(value, exactly(null)),
    }),
    exists: read({}, { rest: ["keys", key] }),
    del: write({}, { rest: ["keys", key] }),
    expire: write(
      { key, seconds },
      { advice: "for NX on a counter, use incrbyExpireNx(key, by, seconds), and for other conditions read ttl first" },
    ),
    persist: write({ key }),
    ttl: read({ key }),
    incr: write({ key }, { advice: "for another amount, use incrby(key, by)" }),
    decr: write({ key }, { advice: "for another amount, use incrby(key, -by)" }),
    incrby: write({ key, by: numeric }, { advice: "for an expiry, use incrbyExpireNx(key, by, seconds)" }),
    incrbyExpireNx: write({ key, by: safeInteger, seconds: integer(1) }),
    incrbyBigInt: write({ key, by: bigint }),
    sadd: write({ key }, { rest: ["members", value] }),
    srem: write({ key }, { rest: ["members", value] }),
    smembers: read({ key }),
    sismember: read({ key, member: value }),
    scard: read({ key }),
    sinter: read({}, { rest: ["keys", key] }),
    hset: write(
      { key, field, value },
      {
        advice: "each further field needs a value",
        overload: { arrange: arrangeFields, signature: write({ key, fields: hashFields }) },
      },
    ),
    hget: read({ key, field }),
    hgetall: read({ key }),
    hdel: write({ key }, { rest: ["fields", field] }),
    hexists: read({ key, field }),
    hlen: read({ key }),
    hincrby: write({ key, field, by: numeric }, { advice: "for an expiry, use hincrbyex(key, field, by, seconds)" }),
    hincrbyex: write({ key, field, by: numeric, seconds }),
    hincrbyBigInt: write({ key, field, by: bigint }),
    rpush: write({ key }, { rest: ["values", value] }),
    lpush: write({ key }, { rest: ["values", value] }),
    rpop: write({ key, cancel }, { advice: POP_ADVICE }),
    lpop: write({ key, cancel }, { advice: POP_ADVICE }),
    brpop: write({ keys: oneOrList(key), seconds, cancel }, { advice: BLOCKING_POP_ADVICE }),
    blpop: write({ keys: oneOrList(key), seconds, cancel }, { advice: BLOCKING_POP_ADVICE }),
    llen: read({ key }),
    lrange: read({ key, start: numeric, stop: numeric }),
    publish: write({ topic, message: value, cancel }),
    history: writeSync({ topic, options: options({ maxLen: number, maxAge: number }) }),
    channels: read({ pattern: optional(topic) }),
    subscribe: write({ topic, listener, subscribing }, { advice: SUBSCRIBE_ADVICE }),
    psubscribe: write({ pattern: topic, listener, subscribing }, { advice: SUBSCRIBE_ADVICE }),
    watch: write(
      { key, listener, options: callbacks({ prefix: boolean, signal, gap, end }) },
      { advice: "it reports changes, so in place of Redis' WATCH use compareAndSet" },
    ),
    track: write({ topic, key, meta: optional(value), cancel }),
    presences: read({ topic }),
    presenceCount: read({ topic }),
    presencesOf: read({ topic, key }),
    presencePage: read({ topic, options: options({ after: key, size, signal }) }),
    topicsOf: read({ key }),
    presenceCounts: read({ prefix: optional(topic) }),
    watchPresences: write({ topic, listener, watching }),
    watchPresenceCounts: write({ prefix: topic, listener, watching }),
  },
};

export const TRACKED_UPDATE = new Checker("tracked.update", write({ meta: value, cancel }));

export const HISTORY = {
  subject: "history",
  signatures: {
    publish: write({ message: value, cancel }, { advice: "pass maxLen and maxAge to presence.history" }),
    recent: readSync({ count }),
    subscribe: write({ listener, options: callbacks({ after: string, signal, gap, end }) }),
    clear: write(),
  },
};

export const TYPED_HISTORY = {
  subject: "history",
  signatures: {
    ...HISTORY.signatures,
    publish: write({ message: anything, cancel }, { advice: "pass maxLen and maxAge to node.history" }),
    recent: read({ count }),
  },
};

export const CHANNEL = {
  subject: "channel",
  signatures: {
    publish: write(
      { message: anything, cancel },
      { advice: "a message is one value, so put its parts into an object" },
    ),
    subscribe: write({ listener, options: callbacks({ signal, gap, undecodable: callback, end }) }),
  },
};

export const ROSTER = {
  subject: "roster",
  signatures: {
    track: write({ key: player, meta: anything, cancel }, { advice: "for a limit, use tryTrack(key, meta, limit)" }),
    tryTrack: write({ key: player, meta: anything, limit: integer(0), cancel }),
    resume: write({ key: player, token: string, cancel }),
    setInfo: write({ info: defined, cancel }),
    kick: write(
      { key: player, options: options({ reason: string, signal }) },
      { advice: "pass a reason as { reason }" },
    ),
    onOffline: write({
      handler,
      options: required(callbacks({ after: required(milliseconds(1000, DAY_MS)), signal, end })),
    }),
    get: read({ key: player }),
    list: read(),
    page: read({ options: options({ after: player, size, signal }) }),
    count: read(),
    watch: write({ listener, watching }),
    follow: write({ keys: list(player), listener, watching }),
  },
};

export const ROSTERS = {
  subject: "rosters",
  signatures: {
    get: read({ name }),
    list: read(),
    page: read({ options: options({ after: name, size, signal }) }),
    watch: write({ listener, watching }),
  },
};

export const GUARD_UPDATE = new Checker("guard.update", write({ meta: anything, cancel }));
export const FOLLOWER_ADD = new Checker("follower.add", writeSync({ key: player }));
export const FOLLOWER_REMOVE = new Checker("follower.remove", writeSync({ key: player }));

export const LOCK = { subject: "lock", signatures: { release: ending } };

const scoring = write({ player, match: id, score: number });

export const LEADERBOARD = {
  subject: "leaderboard",
  signatures: {
    top: readSync({ count }),
    place: readSync({ player }),
    around: readSync({ player, count }),
    among: readSync({ players: list(player) }),
    players: readSync(),
    award: write({ player, match: id, points: { ...safeInteger, advice: "use add for fractions" } }),
    add: scoring,
    set: scoring,
    keepBest: scoring,
    remove: write({ player }),
    close: ending,
  },
};

const inRooms: Partial<Signature> = { rest: ["rooms", oneOrList(room)] };
const SELECT_ADVICE = "select the sockets with to(...) or except(...)";

export const ROOM_SOCKET = {
  subject: "socket",
  signatures: { join: writeSync({}, inRooms), leave: writeSync({}, inRooms), disconnect: ending },
};

export const CHOSEN = {
  subject: "rooms",
  signatures: {
    to: writeSync({}, inRooms),
    except: writeSync({}, inRooms),
    broadcast: write({ packet: value }, { advice: `a packet is one value; ${SELECT_ADVICE}` }),
    join: write({}, inRooms),
    leave: write({}, inRooms),
    disconnect: write({}, { advice: SELECT_ADVICE }),
    // As a read, it would ignore a room's name, and list every socket.
    sockets: write({}, { advice: SELECT_ADVICE }),
  },
};

export const ROOMS = {
  subject: "rooms",
  signatures: {
    raw: readSync(),
    connect: writeSync({
      id,
      callbacks: required(callbacks({ packet: required(callback), signal, gap, end })),
      data: optional(value),
    }),
    close: ending,
  },
};

const follower = callbacks({ event: callback, signal, gap, end });
const seats = integer(1);
const MESSAGE_ADVICE = "a message is one value, and actors.timeout(milliseconds) sets the timeout";

export const ACTORS = {
  subject: "actors",
  signatures: {
    timeout: writeSync({ milliseconds: number }),
    create: write({ id, cancel }, { advice: "send the actor its initial data as a message" }),
    get: readSync({ id }),
    join: write({ id, player, follower }),
    pool: writeSync({ name, seats }),
    matchmaking: readSync(),
    list: readSync({ pool: name }),
  },
};

export const ACTOR_REF = {
  subject: "actor",
  signatures: {
    ask: write({ name, message: anything, cancel }, { advice: MESSAGE_ADVICE }),
    tell: writeSync({ name, message: anything }, { advice: MESSAGE_ADVICE }),
    follow: write({ follower }),
  },
};

export const SEAT = { subject: "seat", signatures: { end: ending, hold: ending } };

export const POOL = { subject: "pool", signatures: { join: write({ player, follower }) } };

export const MATCHMAKING = {
  subject: "matchmaking",
  signatures: {
    pool: writeSync({ name, seats }, { advice: "set a pool's rules with its methods, such as teams" }),
    serve: writeSync({
      options: required(
        options({
          address: required(string),
          capacity: integer(0, Number.MAX_SAFE_INTEGER),
          attributes: record,
          signal,
        }),
      ),
      handler,
    }),
    status: readSync({ player }),
    follow: writeSync({ player, listener, cancel }),
    result: readSync({ id }),
    accept: write({ player }),
    cancel: write({ player }),
  },
};

const ticket = { party: oneOrList(player), rating: number };
const TICKET_ADVICE = "pass a ticket's own values in `attributes`";

export const MATCH_POOL = {
  subject: "pool",
  signatures: {
    widening: writeSync({ atFirst: integer(0), eachSecond: integer(0) }),
    teams: writeSync({ count: integer(1) }),
    equal: writeSync({ attribute: name }, { advice: "call it once for each attribute" }),
    overlapping: writeSync({ attribute: name }, { advice: "call it once for each attribute" }),
    rule: writeSync({ name }),
    exclusive: writeSync(),
    maxTolerance: writeSync({ difference: integer(0) }),
    minPlayers: writeSync({ players: integer(1), afterMilliseconds: milliseconds(0) }),
    readyCheck: writeSync({ milliseconds: milliseconds(100, 600_000) }),
    stats: readSync(),
    queue: write(
      { ...ticket, options: options({ attributes: record, waited: number, signal }) },
      { advice: TICKET_ADVICE },
    ),
    enqueue: write(
      { ...ticket, options: options({ attributes: record, waited: number }) },
      {
        advice: `${TICKET_ADVICE}; the ticket outlives the call, so in place of a signal use matchmaking.cancel(player)`,
      },
    ),
  },
};

export const GAME_SERVER = {
  subject: "server",
  signatures: { setCapacity: writeSync({ matches: integer(0) }), end: ending },
};

export const ASSIGNMENT_ACCEPT = new Checker("assignment.accept", write({ reservations: anything, cancel }));

export const SERVER_MATCH = {
  subject: "match",
  signatures: {
    setBackfill: writeSync({ isWanted: boolean }),
    removePlayer: write({ player }),
    finish: write({ result: anything }),
    end: writeSync({}, { advice: "to store a result, use finish(result)" }),
  },
};

const selecting = writeSync({ rooms: oneOrList(room) }, { advice: "pass several rooms as an array" });
const moving = write(selecting.parameters, { advice: "pass several rooms as an array" });
const emitting = write({ event: anything }, { rest: ["args", anything], takesNoSignal: true });

export const EMITTER_CLASS = { subject: "Emitter", signatures: { connect: NODE_CLASS.signatures.start } };

export const EMITTER = {
  subject: "emitter",
  signatures: {
    of: writeSync({ namespace: name }),
    to: selecting,
    in: selecting,
    except: selecting,
    emit: emitting,
    serverSideEmit: emitting,
    socketsJoin: moving,
    socketsLeave: moving,
    disconnectSockets: write({ close: optional(boolean) }, { advice: SELECT_ADVICE }),
    fetchSockets: write({}, { advice: SELECT_ADVICE }),
    close: ending,
  },
};
