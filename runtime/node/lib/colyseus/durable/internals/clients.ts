// Clients without a connection, which Colyseus does not have, and their replacement when the player reconnects.
import { EventEmitter } from "node:events";

import { loadPeer } from "../../peers.js";
import {
  CLIENT,
  CLOSE,
  type Client,
  FRAME,
  type FrameEncoder,
  type Reconnection,
  type Room,
  ignore,
  wrap,
} from "./core.js";

export const SOCKET = { OPEN: 1, CLOSED: 3 };

let frameEncoder: FrameEncoder | undefined;

const frames = (): FrameEncoder =>
  (frameEncoder ??= (loadPeer("@colyseus/core") as { getMessageBytes: FrameEncoder }).getMessageBytes);

/** The client of a restored session. `Sessions` intercepts its output, as it does for a transport's clients. */
export class RestoredClient implements Client {
  id: string;
  sessionId: string;
  reconnectionToken: string;
  state = CLIENT.LEAVING;
  ref: Client["ref"] = Object.assign(new EventEmitter(), { onleave: ignore, readyState: SOCKET.CLOSED });

  constructor(sessionId: string, reconnectionToken: string) {
    this.id = this.sessionId = sessionId;
    this.reconnectionToken = reconnectionToken;
  }

  get readyState(): number {
    return SOCKET.CLOSED;
  }

  send(type: unknown, message?: unknown, options?: unknown): void {
    (this as Client).enqueueRaw(frames().raw(FRAME.ROOM_DATA, type, message), options);
  }

  sendBytes(type: unknown, bytes?: unknown, options?: unknown): void {
    (this as Client).enqueueRaw(frames().raw(FRAME.ROOM_DATA_BYTES, type, undefined, bytes), options);
  }

  enqueueRaw(): void {}
  raw(): void {}
  error(): void {}
  leave(): void {}

  toJSON(): object {
    return { sessionId: this.sessionId, readyState: this.readyState };
  }
}

export const findClient = (room: Room, sessionId: string): Client | undefined =>
  room.clients.find((client) => client.sessionId === sessionId);

/** Whether a seat waits for a reconnection with another token. Colyseus 0.17 would use the seat up before it checks that. */
export const isHeldForAnother = (room: Room, sessionId: string, token = ""): boolean =>
  room._reservedSeats[sessionId]?.[3] === true && room._reconnections[token]?.[0] !== sessionId;

/** Calls Colyseus' `allowReconnection`, because the intercepted one means that the game has asked for it. */
export const holdSeat = (room: Room, client: Client, seconds: number | "manual"): Reconnection =>
  (Object.getPrototypeOf(room) as Room).allowReconnection.call(room, client, seconds);

/** Changes the time limit of a seat that is already held, which a second `allowReconnection` does not. */
export function setSeatTimeout(room: Room, { sessionId, reconnectionToken }: Client, seconds: number | "manual"): void {
  const [, reconnection] = room._reconnections[reconnectionToken] ?? [];
  if (!reconnection) return;
  clearTimeout(room._reservedSeatTimeouts[sessionId]);
  if (Number.isFinite(seconds))
    room._reservedSeatTimeouts[sessionId] = setTimeout(() => reconnection.reject?.(false), (seconds as number) * 1000);
}

/** Returns an object like the result of `allowReconnection`, which holds no seat. */
export const createReconnection = (): Reconnection =>
  new (loadPeer("@colyseus/core") as { Deferred: new () => Reconnection }).Deferred();

/**
 * Lets a client reconnect while it stays in `room.clients`, where its next connection takes its position. `expired` is
 * called when the time is over or the room ends. The seat is then still held, until `releaseSeat`.
 */
export function holdInPlace(
  room: Room,
  client: Client,
  seconds: number | "manual",
  { replaced = ignore, expired = ignore }: { replaced?: (next: Client) => void; expired?: () => void } = {},
): void {
  const { clients } = room;
  client.state = CLIENT.RECONNECTING;
  // Colyseus holds no seat for a client that has not confirmed its connection.
  delete client._enqueuedMessages;
  const reconnection = holdSeat(room, client, seconds);
  // A plain promise is a refusal, because the room is ending.
  if (!reconnection.reject) {
    reconnection.catch(expired);
    return;
  }
  // Colyseus counts its clients plus its enumerable seats.
  Object.defineProperty(room._reservedSeats, client.sessionId, { enumerable: false });
  // A real rejection would free the seat at some later time, and delay the room's disposal.
  reconnection.reject = expired;
  wrap(reconnection, "resolve", (resolve, next) => {
    clients.delete(next);
    clients.splice(
      clients.indexOf(client),
      1,
      Object.assign(next, { auth: client.auth, userData: client.userData, view: client.view }),
    );
    replaced(next);
    resolve(next);
  });
}

/** Undoes `holdInPlace`. The client stays in `room.clients`. */
export function releaseSeat(room: Room, { sessionId, reconnectionToken }: Client): void {
  clearTimeout(room._reservedSeatTimeouts[sessionId]);
  Reflect.deleteProperty(room._reservedSeatTimeouts, sessionId);
  Reflect.deleteProperty(room._reservedSeats, sessionId);
  Reflect.deleteProperty(room._reconnections, reconnectionToken);
}

/** Calls the transport's `leave`, because the intercepted one means that the game removes the player. */
export function closeConnection(client: Client, code: number, reason?: string): void {
  (Object.getPrototypeOf(client) as Client).leave.call(client, code, reason);
}

/** Closes a connection that its player has replaced, without notifying the room. */
export function abandonConnection(client: Client): void {
  client.ref.removeAllListeners("message").removeListener("close", client.ref.onleave);
  closeConnection(client, CLOSE.WITH_ERROR);
}
