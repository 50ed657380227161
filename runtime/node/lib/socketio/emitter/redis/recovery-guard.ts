// Keeps a client that may have missed an event of a Redis emitter from recovering its session.
//
// These events have no identity on which servers could agree, so they cannot be replayed. Two servers decide instead:
// - The previous one stores no session if it sent the client such an event so recently that the connection may already
//   have been broken. Otherwise it stores the time of the disconnect beside the session.
// - The next one restores the session only if it has been subscribed since that time without a gap, and has recently
//   seen no event for the session's rooms.
import type { Adapter, BroadcastOptions, Room, Session, SocketId } from "socket.io-adapter";

import type { Node } from "../../../node.js";
import type { Settings } from "../../options.js";
import { roomToString } from "../../protocol/room-names.js";
import { warn } from "../../warnings.js";
import { performance } from "../../../timers.js";
import { isUsed } from "./usage.js";

/** Covers the difference between two servers' clocks, and events in flight at a disconnect. In milliseconds. */
const MARGIN_MS = 1_000;

/** The most rooms that are remembered, and the part of a name that tells them apart. A mix-up only costs a session. */
const MAX_ROOMS = 100_000;
const ROOM_NAME_LENGTH = 128;

interface Client {
  id: SocketId;
  recovered: boolean;
  rooms: Set<Room>;
  conn: { close(): void };
}

interface Namespace {
  name: string;
  sockets: Map<SocketId, Client>;
  server: {
    opts: {
      connectionStateRecovery?: { maxDisconnectionDuration?: number };
      pingInterval?: number;
      pingTimeout?: number;
    };
  };
  prependListener(event: "connect", listener: (socket: Client) => void): unknown;
}

/** Returns a copy, because a slice would keep the whole name in memory. */
const keyOf = (room: Room): string => Buffer.from(roomToString(room).slice(0, ROOM_NAME_LENGTH)).toString();

export class RecoveryGuard {
  readonly #adapter: Adapter;
  readonly #settings: Settings;
  readonly #namespace: Namespace;
  #node: Node | undefined;
  /** The longest time to detect a broken connection, and the longest absence after that, in milliseconds. */
  readonly #detectionTime: number;
  readonly #maxDisconnection: number;
  /** When each connected client was last sent an event. */
  readonly #sentAt = new WeakMap<Client, number>();
  /** When each room last had an event, oldest first. */
  readonly #roomEventAt = new Map<string, number>();
  /** When there was last an event for all clients, or for a room that has been forgotten. */
  #anyEventAt = -Infinity;
  /** The cluster time since which this server has received every event. */
  #completeSince = Infinity;

  constructor(adapter: Adapter, settings: Settings) {
    this.#settings = settings;
    this.#adapter = adapter;
    this.#namespace = adapter.nsp as Namespace;
    const { connectionStateRecovery, pingInterval = 25_000, pingTimeout = 20_000 } = this.#namespace.server.opts;
    this.#detectionTime = pingInterval + pingTimeout;
    this.#maxDisconnection = connectionStateRecovery?.maxDisconnectionDuration ?? 120_000;
    // An event may arrive while middleware decides about a restored client.
    this.#namespace.prependListener("connect", (socket) => {
      if (!socket.recovered || !this.#hadEvent([...socket.rooms])) return;
      this.#sentAt.set(socket, performance.now());
      socket.conn.close();
    });
  }

  /** Records a disconnect. Returns whether the session may be stored. */
  handleDisconnect({ sid, pid }: Pick<Session, "sid" | "pid">): boolean {
    const socket = this.#namespace.sockets.get(sid);
    if (socket && performance.now() - (this.#sentAt.get(socket) ?? -Infinity) < this.#detectionTime) return false;
    if (this.#isUsed) this.#storeDisconnect(pid).catch(warn);
    return true;
  }

  /** Whether a returning client has missed no event. */
  async isComplete({ pid, rooms }: Session): Promise<boolean> {
    return !this.#isUsed || ((await this.#isCompleteSinceDisconnect(pid)) && !this.#hadEvent(rooms));
  }

  get #isUsed(): boolean {
    return this.#node ? isUsed(this.#node, this.#settings) : this.#settings.redisEmitters === true;
  }

  /** Records that the subscription has begun. */
  start(node: Node): void {
    this.#node = node;
    this.interrupt();
  }

  /** Records that the subscription may have missed earlier events. */
  interrupt(): void {
    this.#completeSince = this.#node?.clusterTime() ?? Infinity;
  }

  /** Records an event that is about to be sent to the local clients. */
  record({ rooms }: BroadcastOptions): void {
    const now = performance.now();
    const { sockets } = this.#namespace;
    if (rooms.size === 0) {
      this.#anyEventAt = now;
      for (const socket of sockets.values()) this.#sentAt.set(socket, now);
    }
    for (const room of rooms) {
      const key = keyOf(room);
      this.#roomEventAt.delete(key);
      this.#roomEventAt.set(key, now);
      for (const id of this.#adapter.rooms.get(room) ?? []) {
        const socket = sockets.get(id);
        if (socket) this.#sentAt.set(socket, now);
      }
    }
    if (this.#roomEventAt.size > MAX_ROOMS) this.#forgetOldestRooms();
  }

  #forgetOldestRooms(): void {
    for (const [room, at] of this.#roomEventAt) {
      if (this.#roomEventAt.size <= MAX_ROOMS / 2) return;
      this.#roomEventAt.delete(room);
      this.#anyEventAt = Math.max(this.#anyEventAt, at);
    }
  }

  /** Whether a returning client in these rooms can have been away during an event for it. */
  #hadEvent(rooms: Room[]): boolean {
    const since = performance.now() - this.#detectionTime - this.#maxDisconnection;
    return this.#anyEventAt > since || rooms.some((room) => (this.#roomEventAt.get(keyOf(room)) ?? since) > since);
  }

  async #storeDisconnect(pid: string): Promise<void> {
    const seconds = Math.ceil(this.#maxDisconnection / 1000) + 1;
    await this.#node?.presence.setex(this.#disconnectKey(pid), String(this.#node.clusterTime()), seconds);
  }

  /** No time is stored if the previous server ignores Redis emitters, or knew of none. */
  async #isCompleteSinceDisconnect(pid: string): Promise<boolean> {
    const disconnectedAt = await this.#node?.presence.get(this.#disconnectKey(pid)).catch(() => null);
    return Number(disconnectedAt) >= this.#completeSince + MARGIN_MS;
  }

  /** The number is the version of its value. */
  #disconnectKey(pid: string): string {
    return `headcount:socket.io:disconnected:1:${this.#namespace.name}:${pid}`;
  }
}
