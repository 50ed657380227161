// Socket.IO adapter: makes the servers of several processes behave as one.
import { randomUUID } from "node:crypto";
import { types } from "node:util";

import {
  type BroadcastOptions,
  Adapter,
  ClusterAdapter,
  type ClusterMessage,
  type ClusterResponse,
  MessageType,
  type Room,
  type Session,
  type SocketId,
} from "socket.io-adapter";

import { invokeCallback } from "../native/dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import type { Node, NodeSource } from "../node.js";
import type { NodeOptions } from "../options.js";
import { Acknowledgements } from "./delivery/acknowledgements.js";
import { type BatchReader, isBatch, readBatch } from "./protocol/batch.js";
import { clusterTime, clusterTimeAgo, heldNodes, patienceFor, unlessStopped } from "./membership/cluster-view.js";
import { type Encoded, encode, toBuffer } from "./protocol/codec.js";
import { Departures } from "./delivery/departures.js";
import { EmitterCommands } from "./emitter/commands.js";
import { RecoveryGuard } from "./emitter/redis/recovery-guard.js";
import { checkEvent, checkServerEvent } from "./protocol/events.js";
import { Inbox } from "./delivery/inbox.js";
import { Membership } from "./membership/index.js";
import { MessageLog } from "./delivery/message-log.js";
import {
  type Broadcast,
  EVENT,
  type Envelope,
  GREETING,
  type Message,
  type Packet,
  type Reply,
  type ResendRequest,
  type RoomInterval,
  type RoomOperation,
  type Unaddressed,
  isExpired,
  isPlainBroadcast,
  isRequest,
  isRoomOperation,
  isTransient,
  decodeEnvelope,
  encodeEnvelope,
  fromJson,
  toJson,
} from "./protocol/messages.js";
import { RUN_ID_BYTES } from "./membership/node-inbox.js";
import { type AdapterOptions, parseArguments } from "./options.js";
import { Outbox } from "./delivery/outbox.js";
import { Reconciliation } from "./delivery/reconciliation.js";
import { RoomMap, RoomSet, isRegistrable, storedForm } from "./protocol/room-names.js";
import { applyOperation } from "./membership/room-operations.js";
import { type Client, forEachSelected } from "./membership/selection.js";
import { SocketGaps } from "./delivery/socket-gaps.js";
import { SendBuffer } from "./delivery/send-buffer.js";
import { type Replies, type Server, Servers } from "./membership/servers.js";
import { type StoredSession, Sessions } from "./recovery/sessions.js";
import { SharedNode } from "./shared.js";
import type { SocketListener } from "./membership/sockets.js";
import { Startup } from "./membership/startup.js";
import { detectStalls } from "./delivery/stalls.js";
import { tryOrWarn, warn, firstLine } from "./warnings.js";
import { applicationAge, performance, wallTime } from "../timers.js";

/** The size of a reply with resent messages, in bytes. */
const RESEND_BYTES = 256 * 1024;

/** The time after which a volatile packet is late, in milliseconds. A request has at least as long. */
const VOLATILE_LIFETIME_MS = 1_000;

/** The timeout for greetings and recovery requests, in milliseconds. It is short because a client is waiting. */
const RECOVERY_TIMEOUT_MS = 1_000;

/** The namespace that Socket.IO passes to an adapter. Socket.IO provides no type for it. */
interface Namespace {
  name: string;
  sockets: Map<SocketId, Client>;
  /** The sockets whose middleware is running, since Socket.IO 4.8. */
  _preConnectSockets?: Map<SocketId, Client>;
  server: {
    opts: {
      connectionStateRecovery?: { maxDisconnectionDuration?: number };
      pingInterval?: number;
      pingTimeout?: number;
    };
  };
  use(middleware: (socket: unknown, next: () => void) => void): unknown;
  listenerCount(event: unknown): number;
  _onServerSideEmit(event: unknown[]): void;
}

/** The socket details that a server reports. */
interface SocketDetails {
  id: SocketId;
  data: unknown;
}

/** Prepares socket details for other servers, omitting `data` if it cannot be serialized as JSON. */
function toSerializable(socket: unknown): unknown {
  try {
    encode((socket as SocketDetails).data ?? null);
    return socket;
  } catch (error) {
    warn(
      new Error(
        `a socket is reported to other servers without its \`socket.data\`, which cannot be serialized as JSON: ${firstLine(error)}`,
      ),
    );
    return { ...(socket as SocketDetails), data: {} };
  }
}

/** The error of a `serverSideEmit` that timed out. The Redis adapter has the same message, which its tests require. */
function acknowledgementTimeout(received: number, missing: number): Error {
  const cause =
    "some servers did not reply to serverSideEmit; check that their handlers acknowledge, or raise requestsTimeout";
  return new Error(
    `timeout reached: only ${String(received)} responses received out of ${String(received + missing)}`,
    { cause },
  );
}

/**
 * Creates a Socket.IO adapter that connects the servers of several processes through an embedded node in each.
 *
 * ```js
 * io.adapter(createAdapter({ listen: "127.0.0.1:7946", seeds: ["127.0.0.1:7946", "127.0.0.1:7947"] }));
 * ```
 *
 * It uses an existing node, which the caller must then shut down, or starts one with the given options, which
 * `io.close()` stops. Until the node is ready, other servers cannot reach this server's clients. The adapter's options
 * can also be mixed with the node's in the first argument. A Redis client or URL there throws `BADOPTION`.
 *
 * ## Smaller differences from `@socket.io/redis-adapter`
 *
 * - The broadcasts of one event-loop turn are sent together. The first packets in a new namespace wait until the server
 *   has joined it, so those of other namespaces can overtake them.
 * - `socketsJoin`, `socketsLeave`, `disconnectSockets` and requests take effect in order, even if they are not awaited.
 * - A request to a paused server waits for it, or times out and is discarded, instead of being executed late.
 * - Redis buffers packets for a paused server, up to its limit. Here, if the pause lasts over 30 s or a sender stops or
 *   starts during it, connection state recovery fetches them, or their loss is reported.
 * - `allSockets()` covers all servers. Socket.IO passes it no flags, so use `io.local.fetchSockets()` for one.
 * - Events for clients, and their acknowledgements, keep JSON values, binary data, `Date`, `NaN` and the infinities, so
 *   `socket.io-msgpack-parser` gives the same values on every server.
 * - `serverSideEmit`, `socket.data` and anything for Rust servers keep JSON values and binary data, whereas the Redis
 *   adapter turns binary data into JSON. A `Date` becomes a string.
 * - Other types take their JSON form, so a `Map` becomes `{}`. An event with a `BigInt` is not sent to other servers,
 *   and logs a warning.
 */
export function createAdapter(
  source: NodeSource | (NodeOptions & AdapterOptions) = {},
  options: AdapterOptions = {},
): (namespace: unknown) => HeadcountAdapter {
  const parsed = parseArguments(source, options);
  const shared = new SharedNode(parsed.source, parsed.settings);
  detectStalls();
  // Socket.IO calls this with `new`, so it cannot be an arrow function.
  return function (namespace) {
    return new HeadcountAdapter(namespace as Namespace, shared);
  };
}

/**
 * The adapter of one namespace. It emits `missed-packets` when messages from other servers are or may be lost for good.
 *
 * ## Outages
 *
 * Broadcasts, `socketsJoin`, `socketsLeave`, `disconnectSockets` and `serverSideEmit` survive a pause or a broken link
 * of up to 30 s, within `peerQueueBytes`. Volatile packets are never sent again, and a server that resumes after a
 * stall discards those older than a second, comparing its clock with the sender's.
 *
 * A late join, leave or disconnect does not undo a newer one. A recovered session does not count as a new handshake, so
 * a late disconnect still ends it. `socket.join`, `socket.leave` and `io.local` operations supersede nothing.
 *
 * A server misses messages in a longer outage, under overload, or if their sender starts, stops or opens the namespace
 * while it cannot reach this server. It detects this for everything but volatile packets. `missed-packets` also reports
 * a possible loss, about 3 s after a gap of the node, as when any node crashes.
 *
 * The first clients of a new namespace wait until the other servers know of it, but not for one that is overdue. What
 * that server sends before it has caught up counts as missed.
 *
 * ## Requests
 *
 * `fetchSockets`, `allSockets`, and `emit` or `serverSideEmit` with an acknowledgement wait for a server that is paused
 * or cut off, although `serverCount()` omits it. That ends when it has been unreachable for 40 s, or is restarted under
 * its name. They succeed without a server that crashes or leaves before it replies, or was already down when this node
 * started. But if a server stops after it has sent the event to a client that has not acknowledged it, the request
 * times out, as when a client disconnects.
 *
 * Until the node is ready, they wait for it, and fail if it is not ready within their timeout. So do `allRooms` and
 * `roomSize`.
 *
 * A server discards a request that arrives after its timeout, and at least a second after it was made, by the cluster's
 * time. A missed request is not fetched. One that has timed out may still have been executed.
 *
 * ## Connection state recovery
 *
 * A server fetches the messages that it has missed from another, and executes them late, in the order in which each
 * server sent them. Its clients stay connected. Servers keep up to 64 MiB of messages for `maxDisconnectionDuration`
 * plus `pingInterval` and `pingTimeout`. If none supplies them within about 10 s, the server closes its connections in
 * that namespace, and the clients reconnect with new sessions. Packets that reached no server, and those of Rust
 * servers, cannot be fetched. If a loss is only possible, the clients stay connected, with one exception: they get new
 * sessions if the sender stopped while this server was paused and no third server was running.
 *
 * Each event reaches a client with its offset as an extra last argument. When a server crashes or leaves, the others
 * replay all its packets that reached any of them. Volatile packets, `io.local` packets and events that expect an
 * acknowledgement are not replayed. A client that has received the last event that was sent to it keeps its session
 * however old that event is, even if every server has been replaced since. A client starts a new session if:
 *
 * - its server was killed, or the node left before `io.close()` had finished;
 * - it disconnects from a server, or reconnects to one, whose node is not ready yet;
 * - its previous server has not yet noticed the disconnect and replicated the session;
 * - it reconnects after a server has failed, and that failure is not detected within the 1 s that the client waits;
 * - its `socket.data` cannot be serialized as JSON;
 * - it has never received an event;
 * - it may have missed an event of a Redis emitter (see {@link AdapterOptions.redisEmitters}); or
 * - it or its server has missed more packets than servers retain.
 */
export class HeadcountAdapter extends ClusterAdapter {
  readonly #namespace: Namespace;
  readonly #shared: SharedNode;
  readonly #servers = new Servers({
    heldNodes: () => (this.#membership ? heldNodes(this.#membership.node) : []),
    stateOf: (node) => this.#membership?.stateOf(node) ?? "held",
    refresh: (name) => tryOrWarn(() => this.#membership?.list.refresh([name])),
  });
  /** Present if connection state recovery is enabled. */
  readonly #sessions?: Sessions;
  readonly #reconciliation: Reconciliation;
  readonly #log: MessageLog;
  readonly #inbox: Inbox;
  readonly #departures: Departures;
  #outbox: Outbox | undefined;
  readonly #startup = new Startup();
  readonly #sendBuffer = new SendBuffer();
  /** The servers that have greeted this one while it was joining. */
  readonly #greeters = new Set<string>();
  #membership: Membership | undefined;
  #isClosed = false;
  #closing: Promise<void> | undefined;
  #lastDisconnectAt = -Infinity;
  readonly #gaps = new SocketGaps(() => tryOrWarn(() => this.#handleLoss(false)));
  /** Present if the events of Redis emitters are delivered to clients that may recover their sessions. */
  readonly #recoveryGuard: RecoveryGuard | undefined;
  /** Identifies this run of the server. It changes at every restart. */
  readonly #runId = randomUUID().slice(0, RUN_ID_BYTES);
  /** The number of recoverable packets that this server has sent. */
  #sequence = 0;

  /** @internal */
  constructor(namespace: Namespace, shared: SharedNode) {
    super(namespace);
    this.rooms = new RoomMap();
    this.#namespace = namespace;
    this.#shared = shared;
    const { connectionStateRecovery, pingInterval = 25_000, pingTimeout = 20_000 } = namespace.server.opts;
    if (connectionStateRecovery) {
      if (shared.settings.toMembersOnly)
        throw createError(
          "BADOPTION",
          "toMembersOnly has no effect with connectionStateRecovery, for which every server needs every packet; remove one of them",
        );
      this.#sessions = new Sessions(
        shared.settings.application,
        namespace.name,
        this.#runId,
        connectionStateRecovery.maxDisconnectionDuration ?? 120_000,
        pingInterval + pingTimeout,
      );
      if (shared.settings.redisEmitters !== false) this.#recoveryGuard = new RecoveryGuard(this, shared.settings);
    }
    this.#reconciliation = new Reconciliation(this.#sessions?.packets, this.#servers, (servers) =>
      this.#sendTo(servers, { type: "lost", data: {} }),
    );
    this.#log = new MessageLog(this.#runId, this.#sessions?.packets.duration);
    this.#inbox = new Inbox(this.#log, this.#servers, {
      execute: (envelope, bytes) => tryOrWarn(() => this.#execute(envelope, bytes)),
      requestResend: (server, runId, after) => this.#sendTo([server], { type: "resend", data: { runId, after } }),
      clusterTime: () => (shared.ready ? clusterTime(shared.ready) : wallTime()),
      lost: () => this.#handleLoss(true),
    });
    this.#departures = new Departures(
      this.#servers,
      {
        stateOf: (node) => this.#membership?.stateOf(node) ?? "gone",
        isReconciling: () => this.#reconciliation.isRunning,
        lost: (isLikely) => this.#handleLoss(isLikely),
      },
      this.#sessions?.packets.duration,
    );
    shared.join(this.#startup, this.#sendBuffer);
    if (shared.ready) void this.#join(shared.ready);
    else void this.#start();
    // Delay connections until the join completes, so that a connected client receives what any server sends.
    namespace.use((_, next) => {
      if (this.#startup.isJoining) void this.#startup.reached("running").then(next);
      else next();
    });
  }

  async #start(): Promise<void> {
    try {
      void this.#join(await this.#shared.start());
    } catch (error) {
      this.#startup.advanceTo("running");
      // If the application stopped its node, the server continues alone. Other errors go to the application.
      if (!this.#isClosed && (error as Partial<HeadcountError>).code !== "CLOSED") throw error;
      this.#discardBuffer("the node stopped before it was ready");
    }
  }

  #discardBuffer(reason: string): void {
    if (this.#sendBuffer.take().length > 0)
      warn(
        new Error(`packets in the namespace ${this.#namespace.name} were not sent to other servers, because ${reason}`),
      );
  }

  async #join(node: Node): Promise<void> {
    const { name } = this.#namespace;
    this.#startup.advanceTo("registering");
    try {
      const membership = await Membership.join(
        node,
        name,
        { application: this.#shared.settings.application, runId: this.#runId },
        this.#servers,
        {
          message: (bytes) =>
            isBatch(bytes) ? tryOrWarn(() => readBatch(bytes, this.#batchReader)) : this.#receive(bytes),
          emitters: this.#createEmitterCommands(),
          interrupted: () => this.#handleInterruption(),
          leaving: () => this.#sendFarewell(),
          joined: (name, server) => this.#handleArrival(name, server),
          left: (server) => this.#handleDeparture(server),
          stopped: () => this.#departures.close(),
          sockets: () => this.sids,
          listener: (id) => this.#listener(id),
        },
      );
      // The id by which other servers address this one.
      Object.defineProperty(this, "uid", { get: () => membership.id });
      this.#membership = membership;
      this.#outbox = new Outbox(membership, this.#servers, this.#log, this.#shared.settings.toMembersOnly);
      this.#startup.advanceTo("greeting");
      membership.sockets.registerAll();
      for (const message of this.#sendBuffer.take()) tryOrWarn(() => this.#sendBuffered(node, message));
      await (this.#isClosed ? this.#leave() : this.#exchangeGreetings(membership));
    } catch (error) {
      // Continue alone in this namespace. A client may have chosen a namespace name that is not a valid key.
      warn(error as Error);
    } finally {
      this.#discardBuffer("this server could not join them");
      this.#greeters.clear();
      this.#startup.advanceTo("running");
      this.#inbox.open();
    }
  }

  /** Once a server has greeted this one, everything that it sends arrives here. A late greeting reveals what did not. */
  async #exchangeGreetings(membership: Membership): Promise<void> {
    const deadline = performance.now() + RECOVERY_TIMEOUT_MS;
    this.#greet([...this.#servers.others.keys()]);
    await membership.confirm(RECOVERY_TIMEOUT_MS);
    if (this.#isClosed) return;
    const missing = this.#servers.reachable().filter((name) => !this.#greeters.has(name));
    const timeout = Math.max(0, deadline - performance.now());
    await this.#servers.awaitPrompt(missing, GREETING, timeout, (peer) => patienceFor(membership.node, peer));
  }

  /** Sends a message that was buffered before this server had its id. */
  #sendBuffered(node: Node, buffered: Buffer): void {
    const [, sequence, message] = decodeEnvelope(buffered);
    if (isExpired(message)) return;
    message.uid = this.uid;
    if (isRoomOperation(message)) message.data.stamp &&= clusterTimeAgo(node, performance.now() - message.data.stamp);
    if (message.type === MessageType.SOCKETS_JOIN) this.#outbox?.expectMembers(message.data.rooms);
    this.#outbox?.publish(message, sequence);
  }

  /**
   * Sends the current offset to new servers, so that they know which packets they lack. They receive all later ones.
   */
  #greet(servers: string[]): void {
    const { ended } = this.#departures;
    const { fullOffset: place = "", knowsAll = false, departed = {} } = this.#sessions?.packets ?? {};
    this.#sendTo(servers, {
      type: "greeting",
      data: { requestId: GREETING, place, knowsAll, departed, progress: this.#log.progress(), ended },
    });
  }

  /** Handles a server that is new, or returns after a pause or a partition. */
  #handleArrival(name: string, { runId }: Server): void {
    this.#departures.cancel(runId);
    this.#greet([name]);
    if (!this.#isClosed) this.#reconciliation.start([name]);
  }

  #handleInterruption(): void {
    this.#servers.interrupt();
    this.#departures.interrupt();
    // The lost messages may include a request for this server's offset.
    this.#greet([...this.#servers.others.keys()]);
    this.#reconciliation.start();
  }

  #handleDeparture(server: Server): void {
    this.#sessions?.packets.leave(server.runId);
    this.#departures.begin(server);
    this.#log.forgetDeparted(this.#servers.runIds());
    this.#reconciliation.start();
  }

  /** Reports missed packets. With recovery, clients get new sessions unless the loss is merely possible. */
  #handleLoss(isLikely: boolean): void {
    this.#gaps.clear();
    const restartsSessions = isLikely && this.#sessions !== undefined;
    const outcome = restartsSessions
      ? "they get new sessions"
      : `${this.#sessions ? "" : "enable connectionStateRecovery, or "}handle the adapter's "missed-packets" event`;
    warn(
      new Error(
        `the clients of this server in the namespace ${this.#namespace.name} may have missed packets of another server; ${outcome}`,
      ),
    );
    if (restartsSessions) for (const id of [...this.#namespace.sockets.keys()]) this.#restartSession(id);
    invokeCallback(() => this.emit("missed-packets"));
  }

  /** Makes a client reconnect with a new session. After `socket.disconnect()`, it would not reconnect. */
  #restartSession(id: SocketId): void {
    this.#sessions?.discard(id);
    invokeCallback(() => this.#namespace.sockets.get(id)?.conn.close());
  }

  /** Sends the last position, so that the other servers know whether they have missed anything. */
  #sendFarewell(): void {
    this.#outbox?.stopBatching();
    this.#departures.confirm([this.#runId]);
    this.#greet([...this.#servers.recipients().keys()]);
  }

  /** Handles operations on a socket from Rust servers and emitters. */
  #listener(id: SocketId): SocketListener {
    const socket = (): Client | undefined => this.#namespace.sockets.get(id);
    return {
      connectedAt: () => {
        // A recovered socket joins its rooms before Socket.IO lists it.
        const client = socket() ?? this.#namespace._preConnectSockets?.get(id);
        const node = this.#membership?.node;
        if (!node || !client || client.recovered) return undefined;
        return clusterTimeAgo(node, applicationAge(client.handshake.issued));
      },
      event: (event) =>
        tryOrWarn(() => {
          checkEvent(event);
          socket()?.emit(...event);
        }),
      moved: (joined, rooms) => {
        if (joined) socket()?.join(rooms);
        else for (const room of rooms) socket()?.leave(room);
      },
      gap: (missed) => this.#gaps.add(missed),
      disconnected: () => socket()?.disconnect(true),
    };
  }

  /** Stops receiving. Broadcasts still reach the other servers for as long as the node runs. */
  override close(): Promise<void> {
    if (this.#closing) return this.#closing;
    this.#isClosed = true;
    // A server that is still joining sends its buffered messages first, and then leaves.
    const left = this.#membership ? this.#leave() : this.#startup.settled();
    return (this.#closing = this.#shared.leave(left, this.#lastDisconnectAt));
  }

  async #leave(): Promise<void> {
    this.#sendFarewell();
    this.#inbox.close();
    this.#gaps.clear();
    this.#departures.close();
    this.#reconciliation.close();
    await this.#membership?.leave();
  }

  /** Resolves with the number of servers in this namespace, including this one, but not those that are down. */
  override async serverCount(): Promise<number> {
    await this.#startup.settled();
    return this.#isClosed ? 1 : 1 + this.#servers.others.size;
  }

  /** Resolves with the rooms of all servers, including each socket's own room. */
  async allRooms(): Promise<Set<Room>> {
    await this.#startup.joined(this.#shared.settings.requestsTimeout);
    const clusterRooms = this.#membership?.sockets.all() ?? [];
    return new RoomSet([...this.rooms.keys(), ...clusterRooms.filter((room) => !this.rooms.has(room))]);
  }

  /**
   * Resolves with the number of sockets in a room on all servers, from the local replica. It sends no message. It
   * includes this server's changes at once and those of others after milliseconds, and omits servers that are down.
   *
   * ```js
   * const players = await io.of("/").adapter.roomSize("lobby");
   * ```
   *
   * Given several rooms, it counts each of their sockets once.
   *
   * It rejects for a name that the cluster cannot store: an empty one, one with a zero byte, or one near `max_key_bytes`.
   */
  async roomSize(room: Room | Room[] | Set<Room>): Promise<number> {
    const rooms = Array.isArray(room) || types.isSet(room) ? [...(room as Iterable<Room>)] : [room];
    if (!rooms.every(isRegistrable))
      throw createError(
        "BADOPTION",
        "roomSize cannot count a room whose name is empty or has a zero byte; use fetchSockets",
      );
    await this.#startup.joined(this.#shared.settings.requestsTimeout);
    const countLocally = () => new Set(rooms.flatMap((name) => [...(this.rooms.get(name) ?? [])])).size;
    return unlessStopped(() => this.#membership?.sockets.size(rooms)) ?? countLocally();
  }

  /** Resolves with the ids of the sockets in any of these rooms, on all servers. `io.allSockets()` calls it. */
  override async sockets(rooms: Set<Room>): Promise<Set<SocketId>> {
    const sockets = (await this.fetchSockets({ rooms: new Set(rooms) })) as SocketDetails[];
    return new Set(sockets.map(({ id }) => id));
  }

  // ---- local sockets, registered with all nodes

  override addAll(id: SocketId, rooms: Set<Room>): void {
    this.#inbox.open();
    const joined = this.sids.get(id);
    this.#sessions?.join(
      id,
      [...rooms].filter((room) => !joined?.has(room)),
    );
    // If the socket is now connected, send it the packets that arrived since its session was restored.
    const socket = this.#namespace.sockets.get(id);
    const missed = socket && this.#sessions ? this.#sessions.takeSinceRestore(id) : [];
    if (missed) for (const data of missed) socket?.packet({ type: EVENT, data });
    else this.#restartSession(id);
    void super.addAll(id, rooms);
    tryOrWarn(() => this.#membership?.sockets.join(id, rooms));
  }

  override del(id: SocketId, room: Room): void {
    const joined = this.sids.get(id);
    const name = joined ? storedForm(joined, room) : room;
    this.#sessions?.leave(id, name);
    void super.del(id, name);
    tryOrWarn(() => this.#membership?.sockets.leave(id, name));
  }

  override delAll(id: SocketId): void {
    this.#lastDisconnectAt = performance.now();
    super.delAll(id);
    this.#sessions?.end(id);
    this.#membership?.sockets.disconnect(id);
  }

  // ---- cluster-wide operations, applied locally at once so that they stay ordered with the application's next calls

  override broadcast(packet: Packet, opts: BroadcastOptions): Promise<void> {
    this.#membership?.refreshIfLeft();
    if (this.#isRecoverable(packet, opts)) this.#sequence++;
    const message: Broadcast = {
      type: MessageType.BROADCAST,
      uid: this.uid,
      nsp: this.#namespace.name,
      data: { packet, opts: toJson(opts) },
    };
    // A packet with an id is for a single local client.
    const sent = opts.flags?.local || packet.id !== undefined ? undefined : this.#publish(message);
    Adapter.prototype.broadcast.call(this, this.#withOffset(packet, opts, this.#runId, this.#sequence, sent), opts);
    return Promise.resolve();
  }

  override broadcastWithAck(
    packet: Packet,
    opts: BroadcastOptions,
    reportClients: (count: number) => void,
    acknowledge: (response: unknown) => void,
  ): void {
    // Socket.IO makes the same call next, and gets the same result.
    const serverCount = this.serverCount();
    const acknowledgements = new Acknowledgements((response) => invokeCallback(() => acknowledge(response)));
    const replies = opts.flags?.local ? undefined : this.#publishWithAck(packet, opts, acknowledgements);
    Adapter.prototype.broadcastWithAck.call(this, packet, opts, acknowledgements.addClients, acknowledge);
    void Promise.all([serverCount, replies]).then(([count, others]) => {
      // Without the reports, Socket.IO times out.
      if (!others?.missing) invokeCallback(() => acknowledgements.report(count, reportClients));
    });
  }

  /** Unlike other requests, this never waits before it sends, so that the packet stays in order with the next ones. */
  #publishWithAck(packet: Packet, opts: BroadcastOptions, { consume }: Acknowledgements): Promise<Replies> {
    const requestId = randomUUID();
    const awaitReplies = (): Promise<Replies> =>
      this.#servers.requestAll(() => undefined, opts.flags?.timeout ?? 0, requestId, consume);
    this.#membership?.refreshIfLeft();
    // A joining server buffers the packet, and does not know its recipients yet.
    const replies = this.#startup.isBuffering ? this.#startup.reached("greeting").then(awaitReplies) : awaitReplies();
    this.#membership?.whileListening(() => replies).catch(warn);
    this.publish({ type: MessageType.BROADCAST, data: { packet, requestId, opts: toJson(opts) } });
    return replies;
  }

  override addSockets(opts: BroadcastOptions, rooms: Room[]): Promise<void> {
    return this.#operate({ type: MessageType.SOCKETS_JOIN, ...this.#address, data: { opts: toJson(opts), rooms } });
  }

  override delSockets(opts: BroadcastOptions, rooms: Room[]): Promise<void> {
    return this.#operate({ type: MessageType.SOCKETS_LEAVE, ...this.#address, data: { opts: toJson(opts), rooms } });
  }

  override disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
    const data = { opts: toJson(opts), close };
    return this.#operate({ type: MessageType.DISCONNECT_SOCKETS, ...this.#address, data });
  }

  get #address(): { uid: string; nsp: string } {
    return { uid: this.uid, nsp: this.#namespace.name };
  }

  #operate(operation: RoomOperation): Promise<void> {
    if (!operation.data.opts.flags.local) {
      // A buffered operation's stamp is converted when it is sent.
      operation.data.stamp = this.#membership ? clusterTime(this.#membership.node) : performance.now();
      this.publish(operation);
    }
    this.#applyOperation(operation);
    return Promise.resolve();
  }

  #applyOperation(operation: RoomOperation): void {
    if (operation.type === MessageType.SOCKETS_JOIN && !operation.data.opts.flags.local)
      this.#outbox?.expectMembers(operation.data.rooms);
    applyOperation(this, this.#membership?.sockets, operation);
  }

  /** Whether this packet is kept for connection state recovery. */
  #isRecoverable({ type, id }: Packet, { flags }: BroadcastOptions): boolean {
    return this.#sessions !== undefined && type === EVENT && id === undefined && !flags?.volatile && !flags?.local;
  }

  /** Appends the offset after this packet to an event. Clients send the offset back when they reconnect. */
  #withOffset(
    packet: Packet,
    opts: BroadcastOptions,
    runId: string,
    sequence: number,
    message: Encoded | undefined,
  ): Packet {
    if (!this.#sessions || packet.type !== EVENT || packet.id !== undefined) return packet;
    const { packets, sent } = this.#sessions;
    const isLogged = message !== undefined && this.#isRecoverable(packet, opts);
    const offset = isLogged ? packets.append(runId, sequence, opts, toBuffer(message)) : packets.offset;
    forEachSelected(this, opts, ({ id }) => sent.record(id, offset, isLogged));
    return { ...packet, data: [...packet.data, offset] };
  }

  // ---- messages between servers

  protected override doPublish(message: ClusterMessage): Promise<string> {
    this.#membership?.refreshIfLeft();
    this.#publish(message);
    return Promise.resolve("");
  }

  /** Sends a message to the relevant servers. Returns its encoded form, unless it could not be encoded. */
  #publish(message: ClusterMessage & Message): Encoded | undefined {
    if (isTransient(message) || isRequest(message))
      message.expiresAt = wallTime() + Math.max(VOLATILE_LIFETIME_MS, this.#timeoutOf(message));
    if (this.#outbox) return this.#outbox.publish(message, this.#sequence);
    let encoded: Buffer | undefined;
    tryOrWarn(() => {
      // It gets its position when it is sent.
      encoded = toBuffer(encodeEnvelope([this.#runId, this.#sequence, message, 0]));
      const isVolatile = isPlainBroadcast(message) && message.data.opts.flags.volatile;
      if (this.#startup.isBuffering && !isVolatile) this.#sendBuffer.add(encoded);
    });
    return encoded;
  }

  /** How long the sender of a message waits for replies, in milliseconds. */
  #timeoutOf(message: ClusterMessage): number {
    const { requestsTimeout } = this.#shared.settings;
    if (message.type === MessageType.BROADCAST) return message.data.opts.flags.timeout ?? 0;
    return message.type === MessageType.FETCH_SOCKETS
      ? (message.data.opts.flags.timeout ?? requestsTimeout)
      : requestsTimeout;
  }

  /** Sends a message to these servers. Returns `false` if it cannot be sent. */
  #sendTo(servers: string[], message: Unaddressed): boolean {
    try {
      if (servers.length > 0) this.#outbox?.sendTo(servers, { ...message, ...this.#address }, this.#sequence);
      return true;
    } catch (error) {
      warn(error as Error);
      return false;
    }
  }

  protected override doPublishResponse(server: string, response: ClusterResponse): Promise<void> {
    if (response.type === MessageType.FETCH_SOCKETS_RESPONSE)
      response.data.sockets = response.data.sockets.map(toSerializable);
    this.#sendTo([server], response);
    return Promise.resolve();
  }

  readonly #batchReader: BatchReader = {
    needs: (rooms) => this.#sessions !== undefined || this.#hasClientIn(rooms),
    skip: (runId, before, after) => this.#inbox.skip(runId, before, after),
    // A logged message must not keep its whole batch in memory.
    receive: (bytes) => this.#receive(this.#sessions ? Buffer.from(bytes) : bytes),
  };

  /** No rooms means all clients. */
  #hasClientIn(rooms: Room[]): boolean {
    return rooms.length === 0 || rooms.some((room) => this.rooms.has(room));
  }

  #receive(payload: Encoded): void {
    tryOrWarn(() => {
      const envelope = decodeEnvelope(payload);
      const message = envelope[2];
      if (message.nsp !== this.#namespace.name) return;
      if (this.#isClosed) {
        if ("data" in message && "requestId" in message.data) this.#servers.receive(message as Reply);
        return;
      }
      const sender = this.#servers.others.get(message.uid);
      // The message may be one of an earlier run with the same id.
      if (sender?.runId === envelope[0]) sender.isSilent = false;
      // These must not be held behind a gap, or two servers could wait for each other.
      if (message.type === "resend") this.#resend(message);
      else if (message.type === "resent") this.#inbox.receiveResent(message);
      else {
        if (message.type === "greeting") {
          if (message.data.ended.includes(envelope[0])) this.#servers.markClosed(envelope[0]);
          this.#inbox.compare(message, (runId) => this.#departures.isAwaited(runId));
          this.#departures.recordReport(envelope[0], message.data.departed);
        }
        // The logs share one buffer.
        this.#inbox.receive(envelope, this.#sessions ? toBuffer(payload) : payload);
      }
    });
  }

  #resend({ uid, data: { runId, after } }: ResendRequest): void {
    const page = this.#log.read(runId, after, Math.min(RESEND_BYTES, (this.#membership?.maxMessageBytes ?? 0) / 2));
    // A message that is just within the size limit does not fit into a reply.
    if (!this.#sendTo([uid], { type: "resent", data: { runId, after, page } }))
      this.#sendTo([uid], { type: "resent", data: { runId, after, page: null } });
  }

  /** Executes a message whose predecessors have been executed, or are lost. */
  #execute([runId, sequence, message]: Envelope, bytes: Encoded): void {
    if (isPlainBroadcast(message)) this.#receiveBroadcast(message, runId, sequence, bytes);
    else {
      this.#sessions?.packets.observe(runId, sequence, 0);
      this.#receiveControl(message);
    }
    // A message from a server that has closed does not mean that it is back.
    if (this.#departures.hasEnded(runId)) this.#sessions?.packets.leave(runId);
  }

  #receiveBroadcast({ data }: Broadcast, runId: string, sequence: number, bytes: Encoded): void {
    const [packet, opts] = [data.packet as Packet, fromJson(data.opts)];
    checkEvent(packet.data);
    if (!this.#isRecoverable(packet, opts)) this.#sessions?.packets.observe(runId, sequence, 0);
    const logged = this.#withOffset(packet, opts, runId, sequence, bytes);
    if (this.#hasClientIn(data.opts.rooms)) Adapter.prototype.broadcast.call(this, logged, opts);
  }

  #receiveControl(message: Message): void {
    switch (message.type) {
      case "greeting":
        // Clients' offsets must not pass packets that can still be resent.
        this.#inbox.whenComplete(() => {
          this.#departures.confirm(message.data.ended);
          this.#reconciliation.receive(message);
        });
        if (this.#startup.isJoining) this.#greeters.add(message.uid);
        this.#servers.receive(message);
        return;
      case "omitted":
        return;
      case "held":
        this.#receiveControl({ ...message, ...message.data } as ClusterMessage);
        return;
      case "lost":
        // A greeting tells a joining server that this one knows it, and the reported changes of the list may lag.
        if (!this.#servers.others.has(message.uid)) this.#membership?.list.refresh([message.uid]);
        this.#greet([message.uid]);
        return;
      case "missed": {
        const { requestId, after, until, stays: intervals, received } = message.data;
        const packets = this.#sessions?.packets.between(after, until, intervals, received) ?? null;
        this.#sendTo([message.uid], { type: "missed-answer", data: { requestId, packets } });
        return;
      }
      case "missed-answer":
        this.#servers.receive(message);
        return;
      case MessageType.SOCKETS_JOIN:
      case MessageType.SOCKETS_LEAVE:
      case MessageType.DISCONNECT_SOCKETS:
        invokeCallback(() => this.#applyOperation(message as RoomOperation));
        return;
      case MessageType.BROADCAST:
        checkEvent((message.data as { packet: Packet }).packet.data);
        this.onMessage(message);
        return;
      case MessageType.SERVER_SIDE_EMIT:
        this.#checkServerEvent(message.data.packet);
        break;
      default:
    }
    // Exceptions from the application's handlers are rethrown to the application.
    invokeCallback(() => this.onMessage(message as ClusterMessage));
  }

  /** Rejects an event that would crash this server. */
  #checkServerEvent(event: unknown[]): void {
    checkServerEvent(event);
    if (event[0] === "error" && this.#namespace.listenerCount("error") === 0)
      throw new Error(
        `ignored a server-side "error" event from another process; add an "error" listener to handle it: ${String(event[1])}`,
      );
  }

  #createEmitterCommands(): EmitterCommands {
    return new EmitterCommands(this.#servers, {
      adapter: this,
      settings: this.#shared.settings,
      recoveryGuard: this.#recoveryGuard,
      lost: () => this.#gaps.add(0),
      joining: () => (this.#startup.isBuffering ? this.#startup.reached("running") : undefined),
      broadcast: (packet, opts) => void this.broadcast(packet, opts),
      disconnect: async (opts) => {
        void this.disconnectSockets(opts, false);
        await this.#membership?.sockets.disconnectRust([...opts.rooms], [...(opts.except ?? [])]);
      },
      publish: (message) => this.publish(message as ClusterMessage),
      sendTo: (servers, message) => void this.#sendTo(servers, message),
      flush: () => this.#outbox?.flush(),
      emitLocally: (event) => {
        this.#checkServerEvent(event);
        invokeCallback(() => this.#namespace._onServerSideEmit(event));
      },
    });
  }

  protected override onResponse(response: ClusterResponse): void {
    this.#servers.receive(response);
  }

  // ---- requests to all servers

  async #request(send: (requestId: string) => void, timeout = this.#shared.settings.requestsTimeout): Promise<Replies> {
    // Once this server has joined, the request is sent at once, and so stays in order with the application's next calls.
    if (this.#startup.phase !== "running") await this.#startup.joined(timeout);
    return (
      this.#membership?.whileListening(() => this.#servers.requestAll(send, timeout)) ?? { replies: [], missing: 0 }
    );
  }

  override async fetchSockets(opts: BroadcastOptions): Promise<unknown[]> {
    const local = Adapter.prototype.fetchSockets.call(this, opts) as Promise<unknown[]>;
    if (opts.flags?.local) return local;
    const send = (requestId: string): void =>
      this.publish({ type: MessageType.FETCH_SOCKETS, data: { opts: toJson(opts), requestId } });
    const { replies, missing } = await this.#request(send, opts.flags?.timeout);
    if (missing > 0)
      throw new Error(
        `fetchSockets timed out: ${String(missing)} servers did not reply; retry, or raise requestsTimeout`,
      );
    return (await local).concat(...replies.map((reply) => (reply.data as { sockets: unknown[] }).sockets));
  }

  override async serverSideEmit(packet: unknown[]): Promise<void> {
    const callback = packet.at(-1);
    if (typeof callback !== "function") {
      this.publish({ type: MessageType.SERVER_SIDE_EMIT, data: { packet } });
      return;
    }
    const event = packet.slice(0, -1);
    const send = (requestId: string): void =>
      this.publish({ type: MessageType.SERVER_SIDE_EMIT, data: { requestId, packet: event } });
    const acknowledge = callback as (error: Error | null, responses: unknown[]) => void;
    await this.#request(send).then(
      ({ replies, missing }) => {
        const responses = replies.map((reply) => (reply.data as { packet: unknown }).packet);
        acknowledge(missing > 0 ? acknowledgementTimeout(responses.length, missing) : null, responses);
      },
      (error: unknown) => acknowledge(error as Error, []),
    );
  }

  // ---- connection state recovery

  override persistSession(session: StoredSession): void {
    if (this.#recoveryGuard?.handleDisconnect(session) === false) return;
    if (this.#membership) this.#sessions?.persist(session, this.#membership.node.presence);
  }

  override async restoreSession(pid: string, offset: string): Promise<Session> {
    // Socket.IO treats null as "start a new session", although its types do not allow it.
    return (await this.#restore(pid, offset)) as Session;
  }

  async #restore(pid: string, offset: string): Promise<Session | null> {
    await this.#startup.settled();
    await this.#reconciliation.finished(RECOVERY_TIMEOUT_MS);
    const membership = this.#membership;
    if (!membership || !this.#sessions || this.#isClosed) return null;
    const session = await this.#sessions.restore(
      pid,
      offset,
      membership.node.presence,
      (...between) => this.#requestMissed(...between),
      () => this.#reconciliation.start(),
    );
    if (!session) return null;
    // The previous server stores the session before it unregisters the socket, whose id cannot be registered twice.
    const isFree = await membership.sockets.waitUntilUnregistered(session.sid, RECOVERY_TIMEOUT_MS).catch(() => false);
    if (isFree && (await this.#recoveryGuard?.isComplete(session)) !== false) return session;
    this.#sessions.end(session.sid);
    return null;
  }

  /** Asks the other servers in turn for the packets that a client has missed. */
  async #requestMissed(
    after: string,
    until: string,
    intervals: RoomInterval[],
    received?: string,
  ): Promise<unknown[][] | undefined> {
    // Make two passes, because a packet may still be in flight to the first servers.
    for (const [name, server] of [...this.#servers.others, ...this.#servers.others]) {
      if (server.isSilent || !this.#servers.reachable().includes(name)) continue;
      const send = (requestId: string): void =>
        void this.#sendTo([name], { type: "missed", data: { requestId, after, until, stays: intervals, received } });
      const {
        replies: [reply],
      } = await this.#servers.request(send, RECOVERY_TIMEOUT_MS, undefined, [name]);
      if (reply?.type !== "missed-answer") server.isSilent = true;
      else if (reply.data.packets) return reply.data.packets;
    }
    return undefined;
  }
}
