// Socket.IO emitter: sends to the sockets of all servers from a process that is not a server.
import { checkCalls } from "../../arguments/check.js";
import { EMITTER, EMITTER_CLASS } from "../../arguments/signatures.js";
import { type HeadcountError, createError } from "../../errors.js";
import type { Room, SocketInfo } from "../../game/rooms.js";
import type { CallOptions } from "../../handles.js";
import { isSignal, untilAborted } from "../../native/scope.js";
import { readOptions, toPlain } from "../../option-values.js";
import { encode, encodeForClients, toBuffer } from "../protocol/codec.js";
import { EmitterConnection } from "./connection.js";
import { checkEvent, checkServerEvent } from "../protocol/events.js";
import { warn } from "../warnings.js";
import { sleep, wallTime } from "../../timers.js";

/** How long to retry connecting, in milliseconds. A worker may start before any of the servers. */
const CONNECT_TIMEOUT_MS = 10_000;
const RETRY_INTERVAL_MS = 200;

/** The characters of a cluster key, without its padding. */
const MIN_KEY_LENGTH = 43;

export interface EmitterOptions extends CallOptions {
  /**
   * Node addresses, as `host:port` or with a port range. The emitter uses the first node that responds, and fails over
   * to another if it dies.
   */
  nodes: string | string[];
  /** The cluster's name. Default `"headcount"`. */
  cluster?: string;
  /** A cluster key, if the cluster uses one. */
  key?: string;
  /** The application to send to, which is the option `key` of its servers' adapter. Default `"socket.io"`. */
  application?: string;
}

/** A socket as an emitter sees it. */
export interface FetchedSocket<Data = unknown> extends Omit<SocketInfo, "data"> {
  /** Its `socket.data`. For a socket of `Rooms`, it is the string with which the socket connected. */
  data: Data;
}

/** The default for an emitter's event types: any name, with any arguments. */
type AnyEvents = Record<string, (...args: unknown[]) => void>;

/** The arguments of an event, given the type of its listener. */
type EventArguments<Listener> = NonNullable<Listener> extends (...args: infer Arguments) => unknown ? Arguments : never;

/** The last error that was reported. All calls of a batch fail with the same one. */
let lastReported: unknown;

/** Runs an operation that most callers do not await. A failure emits a warning instead of crashing the process. */
function warnOnFailure<Result>(work: () => Promise<Result>): Promise<Result> {
  const result = work();
  result.catch((error: unknown) => {
    if (error !== lastReported) warn(error as HeadcountError);
    lastReported = error;
  });
  return result;
}

/** A selection of sockets. */
interface Target {
  namespace: string;
  rooms: string[];
  except: string[];
  isVolatile: boolean;
}

/**
 * Sends events to sockets from a web backend or a job. It keeps the process running until it is closed. Calls are
 * executed in the order in which they are made, even if they are not awaited.
 *
 * ```js
 * const emitter = await Emitter.connect({ nodes: ["127.0.0.1:7946"] });
 * await emitter.to("room").emit("score", 7);
 * ```
 *
 * `Events` and `ServerEvents` map event names to listener types, as in Socket.IO. They type `emit` and `serverSideEmit`.
 *
 * ```ts
 * const emitter = await Emitter.connect<{ score: (points: number) => void }>({ nodes });
 * await emitter.emit("score", 7); // "7" would not compile
 * ```
 *
 * A failed call is rejected, and logs a warning.
 *
 * - Calls wait in a queue of 256 MiB, beyond which they fail with `NOTSENT`. Each has a timeout of 5 s once it leaves
 *   the queue. If no node can be reached, they fail with `NOTSENT` after 5 to 10 s.
 * - One server forwards the events. After 50 ms without a call, the emitter first checks that server. If it does not
 *   reply within 1 s, the emitter moves to the next, and to another of its `nodes` if its own is paused. It checks up
 *   to three times, before the call's timeout starts. Calls that a stall catches in flight fail with `UNKNOWN` after
 *   5 s, and later calls wait meanwhile.
 * - If another server is stalled, a join, leave or disconnect waits up to 1 s for it to receive the earlier events. If
 *   it has a selected socket, the call and those behind it wait up to 5 s more.
 * - If a server is down, any other server of the namespace holds the calls for it. `emit` does not count its sockets,
 *   so do not retry because the result is zero. If no Node.js server holds a join, leave or disconnect, the node does,
 *   and the call fails with `UNKNOWN`.
 */
export class Emitter<Events extends object = AnyEvents, ServerEvents extends object = AnyEvents> {
  readonly #connection: EmitterConnection;
  readonly #target: Target;

  static {
    checkCalls(this, EMITTER_CLASS);
    checkCalls(this.prototype, EMITTER);
  }

  private constructor(connection: EmitterConnection, target: Target) {
    this.#connection = connection;
    this.#target = target;
  }

  /** Connects to one of the nodes, retrying for up to ten seconds. */
  static async connect<Events extends object = AnyEvents, ServerEvents extends object = AnyEvents>(
    options: EmitterOptions,
  ): Promise<Emitter<Events, ServerEvents>> {
    const named = (options as EmitterOptions | undefined) ?? {};
    const { signal, ...settings } = readOptions<Partial<EmitterOptions>>("Emitter.connect", named);
    if (signal && !isSignal(signal))
      throw createError("BADOPTION", "an emitter's option `signal` must be an AbortSignal");
    signal?.throwIfAborted();
    const given = toPlain(settings);
    const { nodes = [], cluster = "headcount", key, application, ...others } = given as Partial<EmitterOptions>;
    const [unknown] = Object.keys(others);
    if (unknown !== undefined)
      throw createError(
        "BADOPTION",
        `an emitter has no option \`${unknown}\`; its options are nodes, cluster, key, application and signal`,
      );
    const addresses = [nodes].flat();
    if (addresses.length === 0)
      throw createError("BADOPTION", 'an emitter requires the option `nodes`, such as { nodes: ["127.0.0.1:7946"] }');
    if (typeof key === "string" && key.length < MIN_KEY_LENGTH)
      throw createError(
        "BADOPTION",
        "an emitter's option `key` is a cluster key from `headcount keygen`, which has 32 bytes in base64; pass the `key` of the servers' adapter as `application`",
      );
    const startedAt = wallTime();
    for (;;) {
      try {
        const opening = EmitterConnection.open({ cluster, key, addresses }, application).then((connection) => {
          connection.signals.of(signal)?.add(() => connection.close());
          return connection;
        });
        return new Emitter(await untilAborted(signal, opening), {
          namespace: "/",
          rooms: [],
          except: [],
          isVolatile: false,
        });
      } catch (error) {
        signal?.throwIfAborted();
        if ((error as HeadcountError).code === "BADOPTION" || wallTime() - startedAt >= CONNECT_TIMEOUT_MS) throw error;
      }
      await untilAborted(signal, sleep(RETRY_INTERVAL_MS));
    }
  }

  #with(target: Partial<Target>): Emitter<Events, ServerEvents> {
    return new Emitter(this.#connection, { ...this.#target, ...target });
  }

  /** Returns an emitter for another namespace, which may have other event types. */
  of<Other extends object = Events, OtherServerEvents extends object = ServerEvents>(
    namespace: string,
  ): Emitter<Other, OtherServerEvents> {
    return new Emitter(this.#connection, {
      ...this.#target,
      namespace: namespace.startsWith("/") ? namespace : `/${namespace}`,
    });
  }

  /**
   * Selects the sockets in any of these rooms. Each socket is also in a room named by its id.
   *
   * As in Socket.IO, an emitter without a room selects all sockets, and so does `emitter.to([])`.
   */
  to(rooms: Room | Room[]): Emitter<Events, ServerEvents> {
    return this.#with({ rooms: this.#target.rooms.concat([rooms].flat().map(String)) });
  }

  /** An alias of `to`. */
  in(rooms: Room | Room[]): Emitter<Events, ServerEvents> {
    return this.to(rooms);
  }

  /** Excludes the sockets that are in any of these rooms. */
  except(rooms: Room | Room[]): Emitter<Events, ServerEvents> {
    return this.#with({ except: this.#target.except.concat([rooms].flat().map(String)) });
  }

  /** Returns an emitter whose events may be dropped by servers that cannot keep up. */
  get volatile(): Emitter<Events, ServerEvents> {
    return this.#with({ isVolatile: true });
  }

  /**
   * Emits an event, and resolves with the number of sockets that it was sent to. Arguments must be serializable as
   * JSON, but may contain binary data at any depth.
   */
  emit<Name extends keyof Events & string>(event: Name, ...args: EventArguments<Events[Name]>): Promise<number> {
    return warnOnFailure(async () => {
      checkEvent([event]);
      const { namespace, rooms, except, isVolatile } = this.#target;
      return (await this.#connection.call(namespace, {
        type: "emit",
        rooms,
        except,
        isVolatile,
        event: toBuffer(encodeForClients([event, ...args])),
      })) as number;
    });
  }

  /** Sends an event to the servers themselves, which receive it with `io.on`. */
  serverSideEmit<Name extends keyof ServerEvents & string>(
    event: Name,
    ...args: EventArguments<ServerEvents[Name]>
  ): Promise<void> {
    return warnOnFailure(async () => {
      checkServerEvent([event]);
      if (typeof args.at(-1) === "function")
        throw createError("ERR", "an emitter does not support acknowledgements; remove the callback");
      await this.#connection.call(this.#target.namespace, { type: "serverSideEmit", event: encode([event, ...args]) });
    });
  }

  socketsJoin(rooms: Room | Room[], options?: CallOptions): Promise<void>;
  socketsJoin(rooms: Room | Room[]): Promise<void> {
    return warnOnFailure(async () => {
      await this.#operate("join", rooms);
    });
  }

  socketsLeave(rooms: Room | Room[], options?: CallOptions): Promise<void>;
  socketsLeave(rooms: Room | Room[]): Promise<void> {
    return warnOnFailure(async () => {
      await this.#operate("leave", rooms);
    });
  }

  /**
   * Disconnects the selected sockets. If `close` is false, they leave only this namespace and their connections stay
   * open. Unlike in Socket.IO, the default is true.
   */
  disconnectSockets(close?: boolean, options?: CallOptions): Promise<void>;
  disconnectSockets(close = true): Promise<void> {
    return warnOnFailure(async () => {
      const { namespace, rooms, except } = this.#target;
      await (close
        ? this.#operate("disconnect")
        : this.#connection.call(namespace, { type: "disconnect", rooms, except }));
    });
  }

  /**
   * Resolves with the selected sockets, without those of servers that are down. Their `rooms` omit each socket's own
   * room. It rejects with `UNKNOWN` if a Node.js server with one of them does not reply within 3 s.
   */
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- Socket.IO has the same default
  fetchSockets<Data = any>(options?: CallOptions): Promise<FetchedSocket<Data>[]>;
  async fetchSockets<Data>(): Promise<FetchedSocket<Data>[]> {
    return (await this.#operate("fetch")) as FetchedSocket<Data>[];
  }

  /**
   * Closes the connection, which is shared with all emitters derived from this one. Calls that were already made are
   * still executed, and later ones fail with `CLOSED`.
   */
  close(): void {
    this.#connection.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #operate(operation: "join" | "leave" | "disconnect" | "fetch", args: Room | Room[] = []): Promise<unknown> {
    const { namespace, rooms, except } = this.#target;
    return this.#connection.call(namespace, {
      type: "rooms",
      operation,
      rooms,
      except,
      args: [args].flat().map(String),
    });
  }
}
