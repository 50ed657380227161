// Cluster-wide rooms of sockets, for servers with their own protocol.
import { type Dispatcher, invokeCallback, nextCallId } from "../native/dispatcher.js";
import { type Data, type NativeValue, native } from "../native/index.js";

/** A client that is connected to any node. */
export interface SocketInfo {
  id: string;
  /** The node that it is connected to. */
  server: string;
  rooms: string[];
  /** The data that was supplied when it connected. */
  data: string;
}

/** The callbacks of a connected client. */
export interface SocketCallbacks {
  packet(packet: string): void;
  /** Called when packets may have been lost, with their number if it is known. Without it, a warning is emitted. */
  gap?(missed: number | undefined): void;
  /** Called when the socket is disconnected from elsewhere, or its node stops. Its `disconnectReason` says which. */
  end?(): void;
}

export interface RoomsOptions {
  /** The application, which has its own sockets and rooms. It is the Socket.IO adapter's option `key`. Default: `"socket.io"`. */
  application?: string;
}

/** A room name. A number is converted to a string. */
export type Room = string | number;

/** A room, or a list of rooms, such as an array or a set. */
export type RoomNames = Room | Iterable<Room>;

/** A client that is connected to this node. */
export class RoomSocket {
  readonly id: string;
  /** Why the socket was disconnected. It is set just before the `end` callback is called. */
  disconnectReason?: "requested" | "nodeStopped";
  readonly #handle: number;
  readonly #dispatcher: Dispatcher;

  /** @internal */
  constructor(id: string, handle: number, dispatcher: Dispatcher) {
    this.id = id;
    this.#handle = handle;
    this.#dispatcher = dispatcher;
  }

  join(...rooms: RoomNames[]): void {
    native.joinRooms(this.#handle, flatten(rooms).map(String));
  }

  leave(...rooms: RoomNames[]): void {
    native.leaveRooms(this.#handle, flatten(rooms).map(String));
  }

  /** Disconnects the socket and removes it from all its rooms, on all nodes. */
  disconnect(): void {
    this.#dispatcher.remove(this.#handle);
    native.disconnectSocket(this.#handle);
  }
}

/** A selection of sockets, on any nodes. */
export class Chosen {
  /** @internal */
  protected readonly handle: number;
  /** @internal */
  protected readonly dispatcher: Dispatcher;
  /** Without a call of `to`, it is undefined, which selects all sockets. */
  readonly #to: string[] | undefined;
  readonly #except: string[];

  /** @internal */
  constructor(handle: number, dispatcher: Dispatcher, to?: string[], except: string[] = []) {
    this.handle = handle;
    this.dispatcher = dispatcher;
    this.#to = to;
    this.#except = except;
  }

  /**
   * Selects the sockets in these rooms or in previously selected ones. Each socket is also in a room named by its id.
   *
   * Unlike in Socket.IO, an empty list selects nobody, so `rooms.to(friends)` is safe for a player without friends.
   */
  to(...rooms: RoomNames[]): Chosen {
    return new Chosen(this.handle, this.dispatcher, [...(this.#to ?? []), ...flatten(rooms).map(String)], this.#except);
  }

  /** Excludes the sockets that are in any of these rooms. An empty list excludes nobody. */
  except(...rooms: RoomNames[]): Chosen {
    return new Chosen(this.handle, this.dispatcher, this.#to, [...this.#except, ...flatten(rooms).map(String)]);
  }

  async broadcast(packet: Data): Promise<void> {
    await this.#execute("broadcast", [packet]);
  }

  /** Adds the selected sockets to these rooms. Resolves once they have joined on every node. */
  async join(...rooms: RoomNames[]): Promise<void> {
    await this.#execute("join", flatten(rooms));
  }

  async leave(...rooms: RoomNames[]): Promise<void> {
    await this.#execute("leave", flatten(rooms));
  }

  async disconnect(): Promise<void> {
    await this.#execute("disconnect", []);
  }

  async sockets(): Promise<SocketInfo[]> {
    const json = await this.#execute("fetch", []);
    return json === null ? [] : (JSON.parse(json as string) as SocketInfo[]);
  }

  #execute(operation: string, args: Data[]): Promise<NativeValue> {
    // The native module also serves Socket.IO, so it takes an empty list to mean all sockets.
    if (this.#to?.length === 0) return Promise.resolve(null);
    const call = nextCallId();
    native.orderIn(this.handle, this.#to ?? [], this.#except, operation, args, call);
    return this.dispatcher.waitFor(call);
  }
}

/** A namespace of rooms. Used as a selection, it selects all of its sockets. */
export class Rooms extends Chosen {
  #hasWarned = false;

  /** Registers a client with this node. Each connection needs a unique id. */
  connect(id: string, callbacks: SocketCallbacks, data: Data = ""): RoomSocket {
    const socket = nextCallId();
    native.connectSocket(this.handle, id, data, socket);
    const connected = new RoomSocket(id, socket, this.dispatcher);
    this.dispatcher.listen(socket, {
      item: (packet) => {
        if (typeof packet === "number")
          invokeCallback(() => (callbacks.gap ? callbacks.gap(packet || undefined) : this.#warnOfGap()));
        // An array reports a change of rooms, which can be queried instead.
        else if (!Array.isArray(packet)) invokeCallback(() => callbacks.packet(String(packet)));
      },
      end: () => {
        connected.disconnectReason = this.dispatcher.isClosed ? "nodeStopped" : "requested";
        callbacks.end?.();
      },
    });
    return connected;
  }

  #warnOfGap(): void {
    if (!this.#hasWarned)
      process.emitWarning(
        "sockets may have missed packets; pass a `gap` callback to `connect` to handle that",
        "headcount",
      );
    this.#hasWarned = true;
  }
}

function flatten(rooms: RoomNames[]): Room[] {
  return rooms.flatMap((names) => (isList(names) ? [...names] : names));
}

/** A string or a buffer is iterable too, but names one room. */
function isList(names: unknown): names is Iterable<Room> & object {
  return typeof names === "object" && names !== null && Symbol.iterator in names && !ArrayBuffer.isView(names);
}
