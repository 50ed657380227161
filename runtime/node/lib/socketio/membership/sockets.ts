// Registers this process's sockets with the cluster. Room names are strings here; Socket.IO also accepts numbers.
import { type Dispatcher, invokeCallback, nextCallId } from "../../native/dispatcher.js";
import { type NativeValue, native } from "../../native/index.js";
import type { SocketInfo } from "../../game/rooms.js";
import { type Encoded, tryDecode } from "../protocol/codec.js";
import { roomToString } from "../protocol/room-names.js";
import { warn } from "../warnings.js";
import { performance, sleep } from "../../timers.js";

/** How often to check whether another node has unregistered a socket, in milliseconds. */
const POLL_INTERVAL_MS = 5;

export type Operation = "join" | "leave" | "disconnect";

/** Callbacks for the operations of Rust servers and emitters on a local socket. */
export interface SocketListener {
  /** Returns the cluster's time at which the socket's handshake began, unless it has recovered a session. */
  connectedAt(): number | undefined;
  /** An event was sent to the socket: its name and arguments. */
  event(event: unknown[]): void;
  /** The socket was added to rooms or removed from them. */
  moved(joined: boolean, rooms: string[]): void;
  /** Events may have been lost. A count of zero means that their number is not known. */
  gap(missed: number): void;
  /** The socket was disconnected. */
  disconnected(): void;
}

function changeRoom(change: () => void): void {
  try {
    change();
  } catch (error) {
    warn(
      Object.assign(error as Error, {
        message: `a change of a socket's rooms is seen only by Node.js servers, not by emitters or Rust: ${(error as Error).message}`,
      }),
    );
  }
}

/** The sockets of a namespace. */
export class Sockets {
  readonly #handle: number;
  readonly #dispatcher: Dispatcher;
  /** The native handles of the local sockets, by socket id. */
  readonly #sockets = new Map<string, number>();

  constructor(handle: number, dispatcher: Dispatcher) {
    this.#handle = handle;
    this.#dispatcher = dispatcher;
  }

  /** Adds a socket to rooms, registering it first if it is new. */
  join(id: string, rooms: Iterable<unknown>, listener: SocketListener): void {
    let socket = this.#sockets.get(id);
    if (socket === undefined) {
      socket = nextCallId();
      native.connectSocket(this.#handle, id, "", socket, listener.connectedAt());
      this.#sockets.set(id, socket);
      this.#dispatcher.listen(socket, {
        item: (packet) =>
          invokeCallback(() => {
            if (typeof packet === "number") {
              listener.gap(packet);
              return;
            }
            if (Array.isArray(packet)) {
              const [joined, moved] = packet as [number, string[]];
              listener.moved(joined === 1, moved);
              return;
            }
            const event = tryDecode(packet as Encoded);
            if (Array.isArray(event)) listener.event(event);
          }),
        // If the node has stopped, the server continues alone and keeps its sockets.
        end: () => {
          if (!this.#dispatcher.isClosed) listener.disconnected();
        },
      });
    }
    // The socket's own room needs no entry.
    const others = [...rooms].map(roomToString).filter((room) => room !== id);
    if (others.length === 0) return;
    try {
      native.joinRooms(socket, others);
    } catch {
      // One name that the cluster rejects must not keep the socket out of its other rooms.
      for (const room of others) changeRoom(() => native.joinRooms(socket, [room]));
    }
  }

  leave(id: string, room: unknown): void {
    const socket = this.#sockets.get(id);
    if (socket !== undefined && room !== id) changeRoom(() => native.leaveRooms(socket, [roomToString(room)]));
  }

  disconnect(id: string): void {
    const socket = this.#sockets.get(id);
    if (socket === undefined) return;
    this.#sockets.delete(id);
    this.#dispatcher.remove(socket);
    native.disconnectSocket(socket);
  }

  /** Records a stamped operation on the selected sockets, and returns those for which no newer one has superseded it. */
  admit(operation: Operation, stamp: number, ids: string[], room: string | undefined, emptiesRoom: boolean): string[] {
    return native.admitOperation(this.#handle, operation, stamp, ids, room, emptiesRoom);
  }

  /** Waits until no node has registered this socket id. Resolves with `false` if one still has after `timeout` milliseconds. */
  async waitUntilUnregistered(id: string, timeout: number): Promise<boolean> {
    const deadline = performance.now() + timeout;
    while ((await this.#fetch([id], [])).some((socket) => socket.id === id)) {
      if (performance.now() >= deadline) return false;
      await sleep(POLL_INTERVAL_MS);
    }
    return true;
  }

  /** Unregisters all of this server's sockets. */
  close(): void {
    for (const id of [...this.#sockets.keys()]) this.disconnect(id);
    native.closeRooms(this.#handle);
  }

  /** Returns the rooms of all nodes, including each socket's own room. */
  all(): string[] {
    return native.allRooms(this.#handle);
  }

  /** Returns the number of sockets in any of these rooms, on all nodes. */
  size(rooms: unknown[]): number {
    return rooms.length === 1
      ? native.roomSize(this.#handle, roomToString(rooms[0]))
      : native.unionSize(this.#handle, rooms.map(roomToString));
  }

  /** Returns the other nodes with a socket in one of these rooms, or with any socket if `rooms` is empty. */
  nodesWith(rooms: unknown[]): string[] {
    return native.nodesWith(this.#handle, rooms.map(roomToString));
  }

  /** Sends an event, as JSON, to the sockets of the Rust servers on these nodes. */
  send(nodes: string[], rooms: unknown[], except: unknown[], packet: string): void {
    native.sendPacket(this.#handle, nodes, rooms.map(roomToString), except.map(roomToString), packet);
  }

  /** Disconnects the selected sockets of the Rust servers on these nodes. */
  async disconnectOn(nodes: string[], rooms: string[], except: string[]): Promise<void> {
    const names = new Set(nodes.map((node) => native.shortName(node)));
    const selected = await this.#fetch(rooms, except);
    const ids = selected.filter(({ server }) => names.has(native.shortName(server))).map(({ id }) => id);
    if (ids.length > 0) await this.#operate("disconnect", ids, []);
  }

  async #fetch(rooms: string[], except: string[]): Promise<SocketInfo[]> {
    return JSON.parse((await this.#operate("fetch", rooms, except)) as string) as SocketInfo[];
  }

  #operate(operation: string, rooms: string[], except: string[]): Promise<NativeValue> {
    const call = nextCallId();
    native.orderIn(this.#handle, rooms, except, operation, [], call);
    return this.#dispatcher.waitFor(call);
  }
}
