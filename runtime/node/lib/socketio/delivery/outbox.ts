// Numbering, batching and routing of the messages to other servers.
//
// The broadcasts of one event-loop turn share a batch, because publishing costs more than a small packet does. Any
// other message sends the batch first, so each server receives this server's messages in order.
//
// The node holds batches for a server that is paused or cut off, so they are also sent to absent servers. Transient
// messages have batches of their own, which it does not hold. A request has a position, but is never resent, so the log
// keeps a message without content in its place.
import type { Room } from "socket.io-adapter";

import { type BatchEntry, encodeBatches } from "../protocol/batch.js";
import { type Encoded, toBuffer } from "../protocol/codec.js";
import { toClusterTime } from "../membership/cluster-view.js";
import type { Content, Membership } from "../membership/index.js";
import type { MessageLog } from "./message-log.js";
import {
  type Broadcast,
  type Envelope,
  type Message,
  type Packet,
  encodeEnvelope,
  encodeOmitted,
  isNumbered,
  isPlainBroadcast,
  isRequest,
  isTransient,
} from "../protocol/messages.js";
import { RecentJoins } from "./recent-joins.js";
import type { Server, Servers } from "../membership/servers.js";
import { tryOrWarn, warn } from "../warnings.js";
import { performance, setImmediate } from "../../timers.js";

/** A batch is sent as soon as its messages have this many bytes. */
const BATCH_BYTES = 64 * 1024;

/** In UTF-8, for one UTF-16 code unit. */
const MAX_BYTES_PER_CHARACTER = 3;

/** How long it may take until the rooms of a server that has returned are replicated, in milliseconds. */
const CATCH_UP_MS = 5_000;

interface QueuedMessage extends BatchEntry {
  bytes: Encoded;
  /** With `toMembersOnly`, the other nodes that need it. */
  nodes?: string[] | undefined;
}

/** The current event-loop turn, once it may have several broadcasts. */
interface Turn {
  broadcasts: number;
  /** Looked up once for all its broadcasts. */
  hasRustSockets?: boolean;
}

/** Whether JSON preserves a room name. An application may pass any value. */
const isPlainRoom = (room: Room): boolean => typeof room === "string" || Number.isFinite(room);

export class Outbox {
  /** The only outbox with queued messages. A message in another namespace sends them first. */
  static #queuing: Outbox | undefined;
  readonly #membership: Membership;
  readonly #servers: Servers;
  readonly #log: MessageLog;
  /** Whether a room's packets go only to servers with a member. With recovery, every server needs them for replay. */
  readonly isSelective: boolean;
  #queue: QueuedMessage[] = [];
  #queuedBytes = 0;
  /** What the queue contains. */
  #content: Content = "packets";
  #isBatching = true;
  #turn: Turn | undefined;
  /** Whether the last turn with a broadcast had several. If not, the next broadcast does not wait for others. */
  #expectsBurst = false;
  /** The event loop's total idle time at the last broadcast. */
  #idleTime: number | undefined;
  /** The messages that each server was not sent since its last one. It must not mistake them for a loss. */
  readonly #unsent = new WeakMap<Server, BatchEntry>();
  readonly #recentJoins = new RecentJoins();

  constructor(membership: Membership, servers: Servers, log: MessageLog, toMembersOnly = false) {
    this.#membership = membership;
    this.#servers = servers;
    this.#log = log;
    this.isSelective = toMembersOnly;
  }

  /** Sends a message to all relevant servers. Returns its encoded form, unless it could not be encoded. */
  publish(message: Message, sequence: number): Encoded | undefined {
    const { own } = this.#log;
    const before = own.position;
    const after = isNumbered(message) ? before + 1 : before;
    if (message.expiresAt !== undefined && isRequest(message))
      message.deadline = toClusterTime(this.#membership.node, message.expiresAt);
    const envelope: Envelope = [own.id, sequence, message, after];
    let bytes: Encoded | undefined;
    try {
      bytes = encodeEnvelope(envelope);
      // The logs share one buffer.
      if (this.#log.keepsMessages) bytes = toBuffer(bytes);
      this.#checkSize(bytes);
    } catch (error) {
      warn(error as Error);
      // Fill its position, so that no server waits for it.
      if (after > before && message.type !== "omitted")
        this.publish({ type: "omitted", uid: message.uid, nsp: message.nsp, data: {} }, sequence);
      return bytes;
    }
    const content = isTransient(message) ? "transient" : "packets";
    if (after > before) this.#log.append(own, isRequest(message) ? encodeOmitted(envelope) : bytes);
    const queued = this.#enqueue({ before, after, bytes, rooms: [], nodes: undefined }, content);
    if (isPlainBroadcast(message)) this.#broadcast(queued, message);
    else this.flush();
    return bytes;
  }

  #enqueue(queued: QueuedMessage, content: Content): QueuedMessage {
    if (Outbox.#queuing !== this || content !== this.#content) Outbox.#queuing?.flush();
    Outbox.#queuing = this;
    this.#content = content;
    this.#queue.push(queued);
    this.#queuedBytes += queued.bytes.length;
    return queued;
  }

  /** Sends an unnumbered message to these servers. Throws if it cannot be encoded or is too large. */
  sendTo(names: string[], message: Message, sequence: number): void {
    Outbox.#queuing?.flush();
    const { id, position } = this.#log.own;
    const bytes = encodeEnvelope([id, sequence, message, position]);
    this.#checkSize(bytes);
    const content = isTransient(message) ? "transient" : "control";
    const recipients = this.#servers.recipients();
    for (const name of names) {
      const server = recipients.get(name);
      if (server) this.#sendSelected(name, server, [{ before: position, after: position, bytes, rooms: [] }], content);
      else this.#send(name, server, [bytes], content);
    }
  }

  /** Records that any server's sockets may be about to join these rooms. */
  expectMembers(rooms: Room[]): void {
    if (this.isSelective) this.#recentJoins.add(rooms);
  }

  /** Sends the queued messages. */
  flush(): void {
    const [queue, content] = [this.#queue, this.#content];
    if (queue.length === 0) return;
    Outbox.#queuing = undefined;
    this.#queue = [];
    this.#queuedBytes = 0;
    let common: Encoded[] | undefined;
    for (const [name, server] of content === "transient" ? this.#servers.others : this.#servers.recipients()) {
      if (this.isSelective) this.#sendSelected(name, server, queue, content);
      else this.#send(name, server, (common ??= this.#encode(queue)), content);
    }
  }

  /** Sends the queued messages, and all later ones without delay, because the process may be about to end. */
  stopBatching(): void {
    this.#isBatching = false;
    this.flush();
  }

  #broadcast(queued: QueuedMessage, { data }: Broadcast): void {
    const { rooms, except } = data.opts;
    const { sockets } = this.#membership;
    if (rooms.every(isPlainRoom)) queued.rooms = rooms;
    if (this.isSelective && !this.#recentJoins.hasAny(rooms))
      tryOrWarn(() => (queued.nodes = sockets.nodesWith(rooms)));
    const turn = this.#countInTurn();
    if (!turn || !this.#isBatching || this.#queuedBytes >= BATCH_BYTES) this.flush();
    tryOrWarn(() => {
      const hasRustSockets = turn?.hasRustSockets ?? sockets.mayHaveRustSockets();
      if (turn) turn.hasRustSockets = hasRustSockets;
      if (hasRustSockets) sockets.sendToRust(rooms, except, (data.packet as Packet).data);
    });
  }

  /**
   * Returns the turn whose end a broadcast should wait for. Being notified of that end is expensive, so there is none
   * unless a burst is expected, or the event loop has not been idle since the last broadcast.
   */
  #countInTurn(): Turn | undefined {
    if (!this.#turn) {
      const { idleTime } = performance.nodeTiming;
      const isSecond = idleTime === this.#idleTime;
      this.#idleTime = idleTime;
      if (!isSecond && !this.#expectsBurst) return undefined;
      this.#turn = this.#startTurn(this.#expectsBurst ? 0 : 1);
    }
    this.#turn.broadcasts++;
    return this.#turn;
  }

  #startTurn(broadcasts: number): Turn {
    const turn = { broadcasts };
    setImmediate(() => {
      this.#turn = this.#idleTime = undefined;
      this.#expectsBurst = turn.broadcasts > 1;
      this.flush();
    });
    return turn;
  }

  /** Returns a predicate for the messages that a server needs. */
  #neededBy(name: string, { node, returnedAt = -Infinity }: Server): (queued: QueuedMessage) => boolean {
    // `nodes` includes the held nodes. The rooms of one that is just returning are not known yet either.
    const needsAll =
      node === this.#membership.nodeName ||
      !this.#servers.others.has(name) ||
      performance.now() < returnedAt + CATCH_UP_MS;
    return ({ nodes }) => needsAll || !nodes || nodes.includes(node);
  }

  /** Sends the messages that a server needs, each preceded by the positions of those that it did not. */
  #sendSelected(name: string, server: Server, queue: QueuedMessage[], content: Content): void {
    const isNeeded = this.#neededBy(name, server);
    const entries: BatchEntry[] = [];
    for (const queued of queue) {
      const unsent = this.#unsent.get(server);
      if (isNeeded(queued)) {
        // The server must get these positions, even if it misses the transient messages.
        if (unsent && content === "transient") this.#send(name, server, this.#encode([unsent]), "control");
        else if (unsent) entries.push(unsent);
        this.#unsent.delete(server);
        entries.push(queued);
      } else if (unsent) unsent.after = queued.after;
      else if (queued.after > queued.before)
        this.#unsent.set(server, { before: queued.before, after: queued.after, rooms: [] });
    }
    this.#send(name, server, this.#encode(entries), content);
  }

  #encode(entries: BatchEntry[]): Encoded[] {
    return encodeBatches(this.#log.own.id, entries, this.#membership.maxPayloadBytes);
  }

  #send(name: string, server: Server | undefined, payloads: Encoded[], content: Content): void {
    for (const payload of payloads) this.#membership.send(name, server, payload, content);
  }

  #checkSize(message: Encoded): void {
    const { maxMessageBytes: limit, maxPayloadBytes } = this.#membership;
    if (message.length * MAX_BYTES_PER_CHARACTER <= maxPayloadBytes) return;
    const length = Buffer.byteLength(message);
    if (length > maxPayloadBytes)
      throw new Error(
        `a message was not sent to other Socket.IO servers: it has ${String(length + limit - maxPayloadBytes)} bytes, over the limit of ${String(limit)} (max_message_bytes)`,
      );
  }
}
