// Socket.IO emitter: sends to the sockets of all servers from a process that is not a server.
import { setTimeout } from "node:timers/promises";

import { Dispatcher, nextCallId } from "../dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import { type NativeValue, native } from "../native.js";
import type { Room, SocketInfo } from "../rooms.js";
import { encode } from "./codec.js";
import { checkEvent, checkServerEvent } from "./events.js";
import { emitRequestName, emitterTopic } from "./membership.js";
import { warn } from "./warnings.js";

/** How long to retry connecting, in milliseconds. A worker may start before any of the servers. */
const CONNECT_TIMEOUT_MS = 10_000;
const RETRY_INTERVAL_MS = 200;

export interface EmitterOptions {
  /**
   * Node addresses, as `host:port` or with a port range. The emitter uses the first node that responds, and fails over
   * to another if it dies.
   */
  nodes: string | string[];
  /** The cluster's name. Default `"headcount"`. */
  cluster?: string;
  /** A cluster key, if the cluster uses one. */
  key?: string;
}

/** An event that a server broadcasts on behalf of an emitter. `event` is encoded. */
export interface EmitRequest {
  rooms: string[];
  except: string[];
  isVolatile: boolean;
  event: Uint8Array;
}

/** Runs an operation that most callers do not await. A failure emits a warning instead of crashing the process. */
function warnOnFailure<Result>(work: () => Promise<Result>): Promise<Result> {
  const result = work();
  result.catch((error: unknown) => warn(error as HeadcountError));
  return result;
}

interface Connection {
  handle: number;
  dispatcher: Dispatcher;
}

/** A selection of sockets. */
interface Target {
  namespace: string;
  rooms: string[];
  except: string[];
  isVolatile: boolean;
}

/**
 * Sends events to sockets from a web backend or a job. It keeps the process running until it is closed.
 *
 * ```js
 * const emitter = await Emitter.connect({ nodes: ["127.0.0.1:7946"] });
 * await emitter.to("room").emit("score", 7);
 * ```
 */
export class Emitter {
  readonly #connection: Connection;
  readonly #target: Target;

  private constructor(connection: Connection, target: Target) {
    this.#connection = connection;
    this.#target = target;
  }

  /** Connects to one of the nodes, retrying for up to ten seconds. */
  static async connect(options: EmitterOptions): Promise<Emitter> {
    const { nodes, cluster = "headcount", key } = (options as EmitterOptions | undefined) ?? { nodes: [] };
    const addresses = [(nodes as EmitterOptions["nodes"] | undefined) ?? []].flat();
    if (addresses.length === 0) throw createError("BADOPTION", 'an emitter requires the option `nodes`, such as { nodes: ["127.0.0.1:7946"] }');
    const startedAt = Date.now();
    for (;;) {
      const [dispatcher, call] = [new Dispatcher("this emitter was closed"), nextCallId()];
      const handle: number = native.openEmitter(cluster, key, addresses, () => dispatcher.dispatch(native.takeForEmitter(handle)), call);
      try {
        await dispatcher.waitFor(call);
        return new Emitter({ handle, dispatcher }, { namespace: "/", rooms: [], except: [], isVolatile: false });
      } catch (error) {
        native.closeEmitter(handle);
        if (Date.now() - startedAt >= CONNECT_TIMEOUT_MS) throw error;
      }
      await setTimeout(RETRY_INTERVAL_MS);
    }
  }

  #with(target: Partial<Target>): Emitter {
    return new Emitter(this.#connection, { ...this.#target, ...target });
  }

  /** Returns an emitter for another namespace. */
  of(namespace: string): Emitter {
    return this.#with({ namespace: namespace.startsWith("/") ? namespace : `/${namespace}` });
  }

  /** Selects the sockets in any of these rooms. Each socket is also in a room named by its id. */
  to(rooms: Room | Room[]): Emitter {
    return this.#with({ rooms: this.#target.rooms.concat([rooms].flat().map(String)) });
  }

  /** An alias of `to`. */
  in(rooms: Room | Room[]): Emitter {
    return this.to(rooms);
  }

  /** Excludes the sockets that are in any of these rooms. */
  except(rooms: Room | Room[]): Emitter {
    return this.#with({ except: this.#target.except.concat([rooms].flat().map(String)) });
  }

  /** Returns an emitter whose events may be dropped by servers that cannot keep up. */
  get volatile(): Emitter {
    return this.#with({ isVolatile: true });
  }

  /**
   * Emits an event, and resolves with the number of sockets that it was sent to. Arguments must be serializable as
   * JSON, but may contain binary data at any depth.
   */
  emit(event: string, ...args: unknown[]): Promise<number> {
    return warnOnFailure(async () => {
      checkEvent([event]);
      const { namespace, rooms, except, isVolatile } = this.#target;
      const packet = encode([event, ...args]);
      const message = encode({ rooms, except, isVolatile, event: packet } satisfies EmitRequest);
      // Prefer sending through a server, which keeps the event for recovery. If there is none, send it directly.
      const isSent = (await this.#call((handle, call) => native.askServer(handle, emitRequestName(namespace), message, call))) === 1;
      if (isSent) return (await this.#execute("count")) as number;
      return (await this.#call((handle, call) => native.emitPacket(handle, namespace, rooms, except, isVolatile, packet, call))) as number;
    });
  }

  /** Sends an event to the servers themselves, which receive it with `io.on`. */
  serverSideEmit(event: string, ...args: unknown[]): Promise<void> {
    return warnOnFailure(async () => {
      checkServerEvent([event]);
      if (typeof args.at(-1) === "function") throw createError("ERR", "an emitter does not support acknowledgements; remove the callback");
      await this.#call((handle, call) => native.emitToServers(handle, emitterTopic(this.#target.namespace), encode([event, ...args]), call));
    });
  }

  socketsJoin(rooms: Room | Room[]): Promise<void> {
    return warnOnFailure(async () => {
      await this.#execute("join", rooms);
    });
  }

  socketsLeave(rooms: Room | Room[]): Promise<void> {
    return warnOnFailure(async () => {
      await this.#execute("leave", rooms);
    });
  }

  /** Closes the connections of the selected sockets. */
  disconnectSockets(): Promise<void> {
    return warnOnFailure(async () => {
      await this.#execute("disconnect");
    });
  }

  async fetchSockets(): Promise<SocketInfo[]> {
    return JSON.parse((await this.#execute("fetch")) as string) as SocketInfo[];
  }

  /** Closes the connection, which is shared with all emitters derived from this one. */
  close(): void {
    native.closeEmitter(this.#connection.handle);
    this.#connection.dispatcher.close();
  }

  #execute(operation: string, args: Room | Room[] = []): Promise<NativeValue> {
    const { namespace, rooms, except } = this.#target;
    return this.#call((handle, call) => native.order(handle, namespace, rooms, except, operation, [args].flat().map(String), call));
  }

  #call(start: (handle: number, call: number) => void): Promise<NativeValue> {
    const { handle, dispatcher } = this.#connection;
    const call = nextCallId();
    start(handle, call);
    return dispatcher.waitFor(call);
  }
}
