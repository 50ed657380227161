// The adapter's options, and guidance for those of the Redis adapters.
import { createError } from "../errors.js";
import type { NodeSource } from "../node.js";
import { readOptions } from "../option-values.js";
import { applicationOf } from "./protocol/names.js";

export interface AdapterOptions {
  /**
   * The name of the application, as in socket.io-redis. Applications in one cluster have separate servers, rooms,
   * packets and sessions. Default: `"socket.io"`. It is unrelated to the node's `keys`, which encrypt.
   */
  key?: string;
  /**
   * Sends a room's packets only to servers with a member in that room. This saves traffic in a large cluster, but a
   * client that joined in the last few milliseconds may miss a packet. It cannot be combined with connection state
   * recovery. By default every server receives every packet, as with the Redis adapter.
   *
   * A server that is known to be paused or cut off is still sent every packet. So is every server for a room that
   * `socketsJoin` has named in the last 30 s, because a paused one joins its clients late. `missed-packets` may then
   * also report packets that were for other servers' clients.
   */
  toMembersOnly?: boolean;
  /**
   * How long `fetchSockets`, `allSockets` and `serverSideEmit` wait for other servers, in milliseconds. Default: 5000.
   */
  requestsTimeout?: number;
  /**
   * How long after the last disconnect a closed server keeps its node in the cluster, so that asynchronous `disconnect`
   * handlers can still broadcast. In milliseconds. Default: 1000.
   *
   * Socket.IO does not await those handlers when it closes an adapter, in `io.close()` or with
   * `cleanupEmptyChildNamespaces`. A closed adapter therefore still broadcasts and answers `fetchSockets`, for as long
   * as its node runs. After `io.close()`, `node.leave()` waits for this delay; if the adapter started the node,
   * `io.close()` itself waits. A later broadcast reaches no other server, and logs a warning unless the process has
   * exited.
   */
  closeDelay?: number;
  /**
   * Whether to deliver the packets that `socket.io-emitter`, `@socket.io/redis-emitter` and their ports publish at any
   * node's Redis port. By default they are delivered, and the rules below for gaps and recovery apply from the first
   * packet that any server receives, until 30 days after the last. With `true`, they apply from the start.
   *
   * Events can have namespaces, rooms and binary data. The emitter itself turns the arguments of `serverSideEmit` into
   * JSON. Every server receives every packet as a topic message, and delivers it to its own clients, so a stalled
   * server delays no other. Each selected client gets an event once, even from an emitter that publishes a copy for
   * each room. The calls on one Redis connection take effect in order, but there is no order between senders. After a
   * gap, which includes any node's crash, the adapter of each namespace emits `missed-packets`.
   *
   * Connection state recovery does not replay these events, so a client starts a new session if:
   *
   * - such an event, unless volatile, was sent to one of its rooms or to its whole namespace within
   *   `maxDisconnectionDuration` plus `pingInterval` and `pingTimeout` (165 s by default);
   * - the server to which it reconnects has started, or had a gap, since a second before the client's disconnect; or
   * - with `skipMiddlewares: false`, an event arrives while its middleware runs. The server closes that connection.
   *
   * A server drops a packet that it cannot decode, or that has a reserved event name, more than 100 levels of nesting
   * or more than 1,000,000 values. A room operation or `serverSideEmit` is limited to 2 MB. The server logs a warning
   * at most every 10 s, and the main namespace's adapter emits `malformed-packet` for each, with its `channel`, the
   * `reason`, and the server's total `count`.
   */
  redisEmitters?: boolean;
}

/** The options, with their defaults applied. */
export interface Settings extends Required<Omit<AdapterOptions, "key" | "redisEmitters">> {
  application: string;
  redisEmitters: boolean | undefined;
}

const OWN_OPTIONS = new Set(["key", "toMembersOnly", "requestsTimeout", "closeDelay", "redisEmitters"]);

const USE_SEEDS = "headcount needs no Redis; connect the servers with the node's options `listen` and `seeds`";

/** What replaces the options of socket.io-redis, of its successors, and of their Redis clients. */
const REPLACEMENTS = new Map(
  Object.entries({
    "host port path url uri socket pubClient subClient": USE_SEEDS,
    dataClient: "every node knows the rooms' members; read them with `fetchSockets` or `allSockets`",
    "password auth_pass user username tls": "authenticate and encrypt with the node's option `keys`",
    "db database channelPrefix streamName sessionKeyPrefix": "separate applications with the option `key`",
    maxLen: "how long packets are kept follows Socket.IO's own option `connectionStateRecovery`",
    "streamCount readCount blockTimeInMs useShardedPubSub":
      "servers send their packets directly to each other; remove it",
    onlyPlaintext: "binary data needs no option; remove it",
    "heartbeatInterval heartbeatTimeout": "the node detects failed servers, within its option `detectionTime`",
    subscriptionMode: "use the option `toMembersOnly`",
    parser:
      "servers exchange JSON values, dates and binary data; set a parser for clients with Socket.IO's own option `parser`",
    publishOnSpecificResponseChannel: "replies always go only to the requesting server",
  }).flatMap(([names, replacement]) => names.split(" ").map((name) => [name, replacement] as const)),
);

/** The longest delay of a timer, in milliseconds. */
const MAX_DELAY_MS = 2 ** 31 - 1;

/** The text of a cluster key: 32 bytes in Base64. */
const CLUSTER_KEY = /^[A-Za-z0-9+/]{43}=$/;

/** Separates the node from the adapter's options. As in socket.io-redis, those may be in the first argument too. */
export function parseArguments(
  source: NodeSource,
  options: AdapterOptions | null,
): { source: NodeSource; settings: Settings } {
  const given = source as { publish?: unknown; leave?: unknown; then?: unknown } | string | null;
  if (typeof given === "string" || given?.publish)
    throw createError(
      "BADOPTION",
      `createAdapter takes a node or its options, not a Redis client or URL: ${USE_SEEDS}`,
    );
  const isNodeOptions = !(given?.leave ?? given?.then);
  const first = isNodeOptions ? Object.entries(readOptions("createAdapter", source)) : [];
  // A mistyped `keys` must not leave the node unencrypted.
  if (first.some(([name, value]) => name === "key" && CLUSTER_KEY.test(String(value))))
    throw createError("BADOPTION", "the option `key` names an application; pass a cluster key as `keys: [key]`");
  const isForAdapter = ([name]: [string, unknown]): boolean => OWN_OPTIONS.has(name) || REPLACEMENTS.has(name);
  const second = Object.entries(readOptions("createAdapter", options ?? {}));
  const entries = [...first.filter(isForAdapter), ...second].filter(
    ([, value]) => value !== undefined && value !== null,
  );
  for (const [name] of entries) {
    const advice =
      REPLACEMENTS.get(name) ??
      `its options are ${[...OWN_OPTIONS].join(", ")}, and those of a node belong in the first argument`;
    if (!OWN_OPTIONS.has(name))
      throw createError("BADOPTION", `the Socket.IO adapter has no option \`${name}\`: ${advice}`);
  }
  const {
    key,
    toMembersOnly = false,
    requestsTimeout = 0,
    closeDelay = 1_000,
    redisEmitters,
  } = Object.fromEntries(entries) as AdapterOptions;
  for (const [name, value] of Object.entries({ closeDelay, requestsTimeout }))
    if (!(Number.isFinite(value) && value >= 0 && value <= MAX_DELAY_MS))
      throw createError("BADOPTION", `${name} must be a number of milliseconds, not ${String(value)}`);
  for (const [name, value] of Object.entries({ redisEmitters, toMembersOnly }))
    if (typeof (value ?? false) !== "boolean")
      throw createError("BADOPTION", `${name} must be true or false, not a ${typeof value}`);
  if (!["string", "number", "undefined"].includes(typeof key))
    throw createError("BADOPTION", "key must be a string, the name of the application");
  return {
    source: isNodeOptions ? Object.fromEntries(first.filter((entry) => !isForAdapter(entry))) : source,
    // The Redis adapter also takes a timeout of zero to mean the default.
    settings: {
      application: applicationOf(key),
      toMembersOnly,
      requestsTimeout: requestsTimeout || 5_000,
      closeDelay,
      redisEmitters,
    },
  };
}
