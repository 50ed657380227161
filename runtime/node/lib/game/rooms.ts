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

/** The former name of {@link SocketCallbacks}. */
export type Hears = SocketCallbacks;

export interface RoomsOptions {
  /** The application, which has its own sockets and rooms. It is the Socket.IO adapter's option `key`. Default: `"socket.io"`. */
  application?: string;
}

/** A room name. A number is converted to a string. */
export type Room = string | number;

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

  join(...rooms: Room[]): void {
    native.joinRooms(this.#handle, rooms.map(String));
  }

  leave(...rooms: Room[]): void {
    native.leaveRooms(this.#handle, rooms.map(String));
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
  readonly #to: string[];
  readonly #except: string[];

  /** @internal */
  constructor(handle: number, dispatcher: Dispatcher, to: string[] = [], except: string[] = []) {
    this.handle = handle;
    this.dispatcher = dispatcher;
    this.#to = to;
    this.#except = except;
  }

  /**
   * Selects the sockets in these rooms or in previously selected ones. Each socket is also in a room named by its id.
   */
  to(...rooms: Room[]): Chosen {
    return new Chosen(this.handle, this.dispatcher, [...this.#to, ...rooms.map(String)], this.#except);
  }

  /** Excludes the sockets that are in any of these rooms. */
  except(...rooms: Room[]): Chosen {
    return new Chosen(this.handle, this.dispatcher, this.#to, [...this.#except, ...rooms.map(String)]);
  }

  async broadcast(packet: Data): Promise<void> {
    await this.#execute("broadcast", [packet]);
  }

  /** Adds the selected sockets to these rooms. Resolves once they have joined on every node. */
  async join(...rooms: Room[]): Promise<void> {
    await this.#execute("join", rooms);
  }

  async leave(...rooms: Room[]): Promise<void> {
    await this.#execute("leave", rooms);
  }

  async disconnect(): Promise<void> {
    await this.#execute("disconnect", []);
  }

  async sockets(): Promise<SocketInfo[]> {
    return JSON.parse((await this.#execute("fetch", [])) as string) as SocketInfo[];
  }

  #execute(operation: string, args: Data[]): Promise<NativeValue> {
    const call = nextCallId();
    native.orderIn(this.handle, this.#to, this.#except, operation, args, call);
    return this.dispatcher.waitFor(call);
  }
}

/** A namespace of rooms. Used as a selection, it selects all of its sockets. */
export class Rooms extends Chosen {
  #hasWarned = false;

  /** Registers a client with this node. Each connection needs a unique id. */
  connect(id: string, callbacks: SocketCallbacks, data: Data = ""): RoomSocket {
    const socket = nextCallId();
    native.connectSocket(this.handle, id, data, socket, true);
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
