// Cluster-wide rooms of sockets, for servers with their own protocol.
import { isUtf8 } from "node:buffer";

import { checkCalls } from "../arguments/check.js";
import { CHOSEN, ROOMS, ROOM_SOCKET } from "../arguments/signatures.js";
import { type NativeBytes, fromNativeBytes } from "../bytes.js";
import type { CallOptions } from "../handles.js";
import { type Dispatcher, invokeCallback, nextCallId } from "../native/dispatcher.js";
import { type Data, type NativeValue, native } from "../native/index.js";
import { type Scope, endAll } from "../native/scope.js";

/** A client that is connected to any node. */
export interface SocketInfo<Value = string> {
  id: string;
  /** The node that it is connected to. */
  server: string;
  rooms: string[];
  /** The data that was supplied when it connected. */
  data: Value;
}

/** The callbacks of a connected client, and the `signal` that disconnects it. */
export interface SocketCallbacks<Value = string> extends CallOptions {
  /** A packet that is not valid UTF-8 is a `Buffer` even without {@link Rooms.raw}, because a string would damage it. */
  packet(packet: Value): void;
  /** Called when packets may have been lost, with their number if it is known. Without it, a warning is emitted. */
  gap?(missed: number | undefined): void;
  /** Called when the socket is disconnected from elsewhere, its namespace is closed, or its node stops. Its `disconnectReason` says which. */
  end?(): void;
}

export interface RoomsOptions extends CallOptions {
  /** The application, which has its own sockets and rooms. It is the Socket.IO adapter's option `key`. Default: `"socket.io"`. */
  application?: string;
}

/** A room name. A number is converted to a string. */
export type Room = string | number;

/** A room, or a list of rooms, such as an array or a set. */
export type RoomNames = Room | Iterable<Room>;

/** @internal An open namespace, which its handles and selections share. */
export class Namespace {
  readonly handle: number;
  readonly dispatcher: Dispatcher;
  /** The functions that end the sockets of this node. */
  readonly sockets = new Set<() => void>();
  hasWarned = false;
  #scope: Scope | undefined;

  constructor(handle: number, dispatcher: Dispatcher) {
    this.handle = handle;
    this.dispatcher = dispatcher;
  }

  closeAt(signal: AbortSignal | undefined): void {
    (this.#scope = this.dispatcher.signals.of(signal))?.add(this.close);
  }

  readonly close = (): void => {
    this.#scope?.delete(this.close);
    endAll(this.sockets);
    native.closeRooms(this.handle);
  };
}

/** A client that is connected to this node. */
export class RoomSocket {
  readonly id: string;
  /** Why the socket was disconnected. It is set just before the `end` callback is called. */
  disconnectReason?: "requested" | "nodeStopped";
  readonly #handle: number;
  readonly #disconnect: () => void;

  static {
    checkCalls(this.prototype, ROOM_SOCKET);
  }

  /** @internal */
  constructor(id: string, handle: number, disconnect: () => void) {
    this.id = id;
    this.#handle = handle;
    this.#disconnect = disconnect;
  }

  join(...rooms: RoomNames[]): void {
    native.joinRooms(this.#handle, flatten(rooms));
  }

  leave(...rooms: RoomNames[]): void {
    native.leaveRooms(this.#handle, flatten(rooms));
  }

  /** Disconnects the socket and removes it from all its rooms, on all nodes. */
  disconnect(): void {
    this.#disconnect();
  }

  [Symbol.dispose](): void {
    this.disconnect();
  }
}

/** A selection of sockets, on any nodes. */
export class Chosen<Value extends string | Buffer = string> {
  /** @internal */
  protected readonly namespace: Namespace;
  /** @internal */
  protected readonly isRaw: boolean;
  /** Without a call of `to`, it is undefined, which selects all sockets. */
  readonly #to: string[] | undefined;
  readonly #except: string[];

  static {
    checkCalls(this.prototype, CHOSEN);
  }

  /** @internal */
  constructor(namespace: Namespace, isRaw: boolean, to?: string[], except: string[] = []) {
    this.namespace = namespace;
    this.isRaw = isRaw;
    this.#to = to;
    this.#except = except;
  }

  /**
   * Selects the sockets in these rooms or in previously selected ones. Each socket is also in a room named by its id.
   *
   * Unlike in Socket.IO, an empty list selects nobody, so `rooms.to(friends)` is safe for a player without friends.
   */
  to(...rooms: RoomNames[]): Chosen<Value> {
    return new Chosen(this.namespace, this.isRaw, [...(this.#to ?? []), ...flatten(rooms)], this.#except);
  }

  /** Excludes the sockets that are in any of these rooms. An empty list excludes nobody. */
  except(...rooms: RoomNames[]): Chosen<Value> {
    return new Chosen(this.namespace, this.isRaw, this.#to, [...this.#except, ...flatten(rooms)]);
  }

  broadcast(packet: Data, options?: CallOptions): Promise<void>;
  async broadcast(packet: Data): Promise<void> {
    await this.#execute("broadcast", [packet]);
  }

  /** Adds the selected sockets to these rooms. Resolves once they have joined on every node. */
  join(...rooms: RoomNames[] | [...RoomNames[], CallOptions]): Promise<void>;
  async join(...rooms: RoomNames[]): Promise<void> {
    await this.#execute("join", flatten(rooms));
  }

  leave(...rooms: RoomNames[] | [...RoomNames[], CallOptions]): Promise<void>;
  async leave(...rooms: RoomNames[]): Promise<void> {
    await this.#execute("leave", flatten(rooms));
  }

  disconnect(options?: CallOptions): Promise<void>;
  async disconnect(): Promise<void> {
    await this.#execute("disconnect", []);
  }

  sockets(options?: CallOptions): Promise<SocketInfo<Value>[]>;
  async sockets(): Promise<SocketInfo<Value>[]> {
    const json = await this.#execute("fetch", []);
    const sockets = json === null ? [] : (JSON.parse(json as string) as SocketInfo<NativeBytes>[]);
    return sockets.map((it) => ({
      ...it,
      data: fromNativeBytes(it.data, this.isRaw || Array.isArray(it.data)) as Value,
    }));
  }

  #execute(operation: string, args: Data[]): Promise<NativeValue> {
    // The native module also serves Socket.IO, so it takes an empty list to mean all sockets.
    if (this.#to?.length === 0) return Promise.resolve(null);
    const call = nextCallId();
    native.orderIn(this.namespace.handle, this.#to ?? [], this.#except, operation, args, call);
    return this.namespace.dispatcher.waitFor(call);
  }
}

/** A namespace of rooms. Used as a selection, it selects all of its sockets. */
export class Rooms<Value extends string | Buffer = string> extends Chosen<Value> {
  static {
    checkCalls(this.prototype, ROOMS);
  }

  /** Returns a handle to this namespace that passes packets and the sockets' data as `Buffer`s, for a binary protocol. */
  raw(): Rooms<Buffer> {
    return new Rooms(this.namespace, true);
  }

  /** Registers a client with this node. Each connection needs a unique id. */
  connect(id: string, callbacks: SocketCallbacks<Value>, data: Data = ""): RoomSocket {
    const { handle, dispatcher, sockets } = this.namespace;
    const socket = nextCallId();
    native.connectSocket(handle, id, data, socket);
    const scope = dispatcher.signals.of(callbacks.signal);
    const disconnect = (): void => {
      scope?.delete(disconnect);
      sockets.delete(end);
      dispatcher.remove(socket);
      native.disconnectSocket(socket);
    };
    const end = (): void => {
      disconnect();
      connected.disconnectReason = dispatcher.isClosed ? "nodeStopped" : "requested";
      invokeCallback(() => callbacks.end?.());
    };
    const connected = new RoomSocket(id, socket, disconnect);
    dispatcher.listen(socket, {
      item: (packet) => {
        if (typeof packet === "number")
          invokeCallback(() => (callbacks.gap ? callbacks.gap(packet || undefined) : this.#warnOfGap()));
        // An array reports a change of rooms, which can be queried instead.
        else if (!Array.isArray(packet))
          invokeCallback(() => callbacks.packet(this.#decode(packet as string | Buffer)));
      },
      end,
    });
    sockets.add(end);
    scope?.add(disconnect);
    return connected;
  }

  /** Disconnects the sockets that have connected through this handle or its `raw`. Later calls fail with `CLOSED`. */
  close(): void {
    this.namespace.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #decode(packet: string | Buffer): Value {
    if (typeof packet === "string") return fromNativeBytes(packet, this.isRaw) as Value;
    return (this.isRaw || !isUtf8(packet) ? packet : packet.toString()) as Value;
  }

  #warnOfGap(): void {
    if (!this.namespace.hasWarned)
      process.emitWarning(
        "sockets may have missed packets; pass a `gap` callback to `connect` to handle that",
        "headcount",
      );
    this.namespace.hasWarned = true;
  }
}

/** The signatures have turned each list into an array. */
const flatten = (rooms: RoomNames[]): string[] => (rooms as (Room | Room[])[]).flat().map(String);
