// Numbering, batching and routing of the messages to other servers.
//
// The broadcasts of one event-loop turn share a batch, because publishing costs more than a small packet does. Any
// other message sends the batch first, so each server receives this server's messages in order.
import type { Room } from "socket.io-adapter";

import { type BatchEntry, encodeBatches } from "./batch.js";
import type { Membership } from "./membership.js";
import type { MessageLog } from "./message-log.js";
import { type Broadcast, type Message, type Packet, encodeEnvelope, isNumbered, isPlainBroadcast, toFullEnvelope } from "./messages.js";
import type { Server, Servers } from "./servers.js";
import { tryOrWarn, warn } from "./warnings.js";

/** A batch is sent as soon as its messages have this many bytes. */
const BATCH_BYTES = 64 * 1024;

interface QueuedMessage extends BatchEntry {
  bytes: Buffer;
  /** Its form for older servers, once one has needed it. */
  full?: Buffer;
  /** With `toMembersOnly`, the other nodes that need it. */
  nodes?: string[] | undefined;
}

/** The current event-loop turn, from its first broadcast. */
interface Turn {
  broadcasts: number;
  /** Looked up at the second broadcast, to save a lookup for each further one. */
  hasRustSockets?: boolean;
}

/** Whether JSON preserves a room name. An application may pass any value. */
const isPlainRoom = (room: Room): boolean => typeof room === "string" || Number.isFinite(room);

export class Outbox {
  readonly #membership: Membership;
  readonly #servers: Servers;
  readonly #log: MessageLog;
  /** Whether a room's packets go only to servers with a member. With recovery, every server needs them for replay. */
  readonly isSelective: boolean;
  #queue: QueuedMessage[] = [];
  #queuedBytes = 0;
  #turn: Turn | undefined;
  /** Whether the last turn with a broadcast had several. If not, the next broadcast does not wait for others. */
  #expectsBurst = false;
  /** The messages that each server was not sent since its last one. It must not mistake them for a loss. */
  readonly #unsent = new WeakMap<Server, BatchEntry>();

  constructor(membership: Membership, servers: Servers, log: MessageLog, toMembersOnly = false) {
    this.#membership = membership;
    this.#servers = servers;
    this.#log = log;
    this.isSelective = toMembersOnly && !log.keepsMessages;
  }

  /** Sends a message to all relevant servers. Returns its encoded form, unless it could not be encoded. */
  publish(message: Message, sequence: number): Buffer | undefined {
    const { own } = this.#log;
    const before = own.position;
    const after = isNumbered(message) ? before + 1 : before;
    let bytes: Buffer | undefined;
    try {
      bytes = encodeEnvelope([own.id, sequence, message, 1, after]);
      this.#checkSize(bytes);
    } catch (error) {
      warn(error as Error);
      // Fill its position, so that no server waits for it.
      if (after > before && message.type !== "omitted") this.publish({ type: "omitted", uid: message.uid, nsp: message.nsp, data: {} }, sequence);
      return bytes;
    }
    if (after > before) this.#log.append(own, bytes);
    const queued: QueuedMessage = { before, after, bytes, rooms: [], nodes: undefined };
    this.#queue.push(queued);
    this.#queuedBytes += bytes.length;
    if (isPlainBroadcast(message)) this.#broadcast(queued, message);
    else this.flush();
    return bytes;
  }

  /** Sends an unnumbered message to these servers. Throws if it cannot be encoded or is too large. */
  sendTo(names: string[], message: Message, sequence: number): void {
    this.flush();
    const { id, position } = this.#log.own;
    const bytes = encodeEnvelope([id, sequence, message, 1, position]);
    this.#checkSize(bytes);
    const queue = [{ before: position, after: position, bytes, rooms: [] }];
    for (const name of names) {
      const server = this.#servers.others.get(name);
      this.#send(name, server?.hasPositions ? this.#encode(this.#select(server, queue)) : [bytes]);
    }
  }

  /** Sends the queued messages. */
  flush(): void {
    const queue = this.#queue;
    if (queue.length === 0) return;
    this.#queue = [];
    this.#queuedBytes = 0;
    let common: Buffer[] | undefined;
    for (const [name, server] of this.#servers.others) {
      if (server.hasPositions) this.#send(name, this.isSelective ? this.#encode(this.#select(server, queue)) : (common ??= this.#encode(queue)));
      else {
        // A server of unknown version can neither be sent a batch, nor be left with a gap.
        const needed = queue.filter((queued) => server.hasPositions === undefined || this.#needs(server, queued));
        for (const queued of needed) tryOrWarn(() => this.#membership.send(name, (queued.full ??= toFullEnvelope(queued.bytes))));
      }
    }
  }

  #broadcast(queued: QueuedMessage, { data }: Broadcast): void {
    const { rooms, except } = data.opts;
    const { sockets } = this.#membership;
    if (rooms.every(isPlainRoom)) queued.rooms = rooms;
    if (this.isSelective) tryOrWarn(() => (queued.nodes = sockets.nodesWith(rooms)));
    if (this.#queuedBytes >= BATCH_BYTES || !(this.#turn ?? this.#expectsBurst)) this.flush();
    const turn = (this.#turn ??= this.#startTurn());
    turn.broadcasts++;
    if (turn.hasRustSockets === false) return;
    tryOrWarn(() => {
      if (turn.broadcasts > 1 && !(turn.hasRustSockets ??= this.#membership.rustNodesWith([]).length > 0)) return;
      const nodes = this.#membership.rustNodesWith(rooms);
      if (nodes.length > 0) sockets.send(nodes, rooms, except, (data.packet as Packet).data);
    });
  }

  #startTurn(): Turn {
    const turn = { broadcasts: 0 };
    setImmediate(() => {
      this.#turn = undefined;
      this.#expectsBurst = turn.broadcasts > 1;
      this.flush();
    });
    return turn;
  }

  #needs({ node }: Server, { nodes }: QueuedMessage): boolean {
    return !nodes || node === this.#membership.nodeName || nodes.includes(node);
  }

  /** Returns the messages that a server needs, each preceded by the positions of those that it did not. */
  #select(server: Server, queue: QueuedMessage[]): BatchEntry[] {
    const entries: BatchEntry[] = [];
    for (const queued of queue) {
      const unsent = this.#unsent.get(server);
      if (this.#needs(server, queued)) {
        if (unsent) entries.push(unsent);
        this.#unsent.delete(server);
        entries.push(queued);
      } else if (unsent) unsent.after = queued.after;
      else this.#unsent.set(server, { before: queued.before, after: queued.after, rooms: [] });
    }
    return entries;
  }

  #encode(entries: BatchEntry[]): Buffer[] {
    return encodeBatches(this.#log.own.id, entries, this.#membership.maxMessageBytes);
  }

  #send(server: string, payloads: Buffer[]): void {
    for (const payload of payloads) this.#membership.send(server, payload);
  }

  #checkSize({ length }: Buffer): void {
    const limit = this.#membership.maxMessageBytes;
    if (length > limit) throw new Error(`a message was not sent to other Socket.IO servers: it has ${String(length)} bytes, over the limit of ${String(limit)} (max_message_bytes)`);
  }
}
