// The local sockets that a broadcast or an operation selects.
import { Adapter, type BroadcastOptions, type Room, type SocketId } from "socket.io-adapter";

import type { Packet } from "../protocol/messages.js";

/** A Socket.IO socket. */
export interface Client {
  id: SocketId;
  recovered?: boolean;
  /** `issued` is when the handshake began, in milliseconds since 1970. */
  handshake: { issued: number };
  conn: { close(): void };
  emit(...event: unknown[]): boolean;
  join(rooms: Room[]): unknown;
  leave(room: Room): unknown;
  disconnect(close?: boolean): unknown;
  packet(packet: Packet): void;
}

/** Socket.IO's own selection, which its types declare as private. */
const { apply } = Adapter.prototype as unknown as {
  apply: (this: Adapter, opts: BroadcastOptions, callback: (socket: Client) => void) => void;
};

export function forEachSelected(adapter: Adapter, opts: BroadcastOptions, callback: (socket: Client) => void): void {
  apply.call(adapter, opts, callback);
}
