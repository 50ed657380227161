// An emitter's connection to a node, which executes the emitter's calls in order.
//
// Calls take one of two routes. Events go in batches to one server, which keeps them for recovery and forwards them to
// the other servers. Room operations go from the node to every node with a selected socket, and are complete when the
// node replies. A room operation could overtake events that are still being forwarded, so those are flushed first.
//
// For a server that is down, nothing orders the two routes, so a removed player could get a later event. The operation
// therefore takes the route of the events instead, and the node omits the servers for which it is held there.
import { type HeadcountError, createError } from "../../errors.js";
import type { SocketInfo } from "../../game/rooms.js";
import { type NativeValue, native } from "../../native/index.js";
import { SignalScopes } from "../../native/scope.js";
import { type CallBatch, CallQueue, type QueuedCall, REQUEST_TIMEOUT_MS, isUnreachable } from "./call-queue.js";
import { decode, encode } from "../protocol/codec.js";
import { type ClientOptions, NodeClient } from "./node-client.js";
import { Prober } from "./prober.js";
import type { Batch, Command, DataReply, RoomOperation, SocketFilter } from "./requests.js";
import { applicationOf, batchRequestName, emitterTopic, keyedRequestName } from "../protocol/names.js";
import { warn } from "../warnings.js";
import { performance, wallTime } from "../../timers.js";

export type Operation = Command | RoomOperation;

interface Call {
  namespace: string;
  operation: Operation;
  calledAt: number;
}

/** A request that a server has accepted. */
interface Accepted {
  reply: unknown;
}

const isEvent = ({ operation }: Call): boolean => operation.type === "emit" || operation.type === "serverSideEmit";

/** Returns the approximate size of an operation, in bytes. */
function sizeOf(operation: Operation): number {
  if (operation.type === "serverSideEmit") return operation.event.length;
  const names = [...operation.rooms, ...operation.except, ...(operation.type === "rooms" ? operation.args : [])];
  return names.reduce((sum, name) => sum + name.length, operation.type === "emit" ? operation.event.length : 0);
}

export class EmitterConnection {
  readonly signals = new SignalScopes();
  readonly #client: NodeClient;
  readonly #prober: Prober;
  readonly #queue = new CallQueue<Call>({
    canBatch: (first, next) => isEvent(first) && isEvent(next) && first.namespace === next.namespace,
    execute: (batch) => this.#execute(batch),
  });
  /** The namespaces with events that may not have reached every server yet. */
  readonly #unflushed = new Set<string>();
  readonly #application: string;
  /** Whether the application is the default one only because the caller has named none, and has not been warned. */
  #isImplicit: boolean;
  #isClosed = false;

  private constructor(client: NodeClient, application: string | undefined) {
    this.#application = applicationOf(application);
    this.#isImplicit = application === undefined;
    this.#client = client;
    this.#prober = new Prober(client);
  }

  /** Connects to the first node that responds. */
  static async open(options: ClientOptions, application: string | undefined): Promise<EmitterConnection> {
    return new EmitterConnection(await NodeClient.open(options), application);
  }

  /** Executes an operation after all earlier ones, and resolves with its result. */
  call(namespace: string, operation: Operation): Promise<unknown> {
    if (this.#isClosed) return Promise.reject(createError("CLOSED", "this emitter is not connected"));
    return this.#queue.add({ namespace, operation, calledAt: performance.now() }, sizeOf(operation));
  }

  /** Refuses further calls, and disconnects once the queued ones have finished. */
  close(): void {
    this.#isClosed = true;
    this.signals.clear();
    void this.#queue.drained().then(() => this.#client.close());
  }

  async #execute(batch: CallBatch<Call>): Promise<void> {
    const [first] = batch;
    const { namespace, operation, calledAt } = first.call;
    await this.#prober.prepare(batchRequestName(this.#application, namespace));
    if (operation.type === "rooms" && operation.operation === "fetch") {
      first.resolve(await this.#fetchSockets(namespace, operation));
    } else if (operation.type === "rooms") {
      await this.#flush();
      const age = (): number => Math.round(performance.now() - calledAt);
      const held = { ...operation, age: age() };
      const sent = await this.#sendBatch(namespace, { commands: [], flush: false, held });
      const heldFor = Array.isArray(sent?.reply) ? sent.reply.map(String) : [];
      first.resolve(await this.#operate(namespace, operation, operation.operation, operation.args, heldFor, age()));
    } else if (operation.type === "disconnect") {
      // Rust servers can only close connections.
      if (!(await this.#sendBatch(namespace, { commands: [operation], flush: true })))
        await this.#operate(namespace, operation, "disconnect");
      first.resolve(undefined);
    } else {
      this.#unflushed.add(namespace);
      const commands = batch.map(({ call }) => call.operation as Command);
      await ((await this.#sendBatch(namespace, { commands, flush: false }))
        ? this.#resolveSent(namespace, batch)
        : this.#sendSingly(namespace, batch));
    }
  }

  /** Reads the selected sockets from the node's replica, and adds the data that only their servers have. */
  async #fetchSockets(namespace: string, { rooms, except }: SocketFilter): Promise<unknown[]> {
    const sockets = JSON.parse((await this.#operate(namespace, { rooms, except }, "fetch")) as string) as SocketInfo[];
    if (sockets.length === 0) return sockets;
    // Data that is not valid UTF-8 is a list of numbers.
    for (const socket of sockets as SocketInfo<unknown>[])
      if (Array.isArray(socket.data)) socket.data = Buffer.from(socket.data);
    const nodes = [...new Set(sockets.map(({ server }) => server))].map((node) => native.shortName(node));
    const request: Batch = { commands: [], flush: false, fetch: { rooms, except, nodes } };
    const encoded = (await this.#askServer(batchRequestName(this.#application, namespace), request))?.reply;
    // There is no data if the namespace has only Rust servers.
    if (typeof encoded !== "string") return sockets;
    const { data, missing } = decode(Buffer.from(encoded, "base64")) as DataReply;
    if (missing > 0)
      throw createError("UNKNOWN", `fetchSockets timed out: ${String(missing)} servers did not reply; try again`);
    const dataById = new Map(data);
    return sockets.map((socket) => (dataById.has(socket.id) ? { ...socket, data: dataById.get(socket.id) } : socket));
  }

  async #flush(): Promise<void> {
    for (const namespace of this.#unflushed) {
      await this.#prober.prepare(batchRequestName(this.#application, namespace));
      try {
        await this.#sendBatch(namespace, { commands: [], flush: true });
      } catch (error) {
        // If the server has failed, nothing is left to wait for.
        if ((error as HeadcountError).code !== "UNKNOWN") throw error;
      }
      this.#unflushed.delete(namespace);
    }
  }

  /** Resolves with `undefined` unless a server has accepted the batch. */
  async #sendBatch(namespace: string, batch: Batch): Promise<Accepted | undefined> {
    const request = { ...batch, expiresAt: wallTime() + REQUEST_TIMEOUT_MS };
    const accepted = await this.#askServer(batchRequestName(this.#application, namespace), request);
    if (!accepted && this.#isImplicit && (await this.#hasKeyedServer(namespace))) {
      this.#isImplicit = false;
      warn(
        new Error(
          `the servers of the namespace ${namespace} have a \`key\`, so this emitter does not reach them; pass that key as its option \`application\``,
        ),
      );
    }
    return accepted;
  }

  /** Whether the namespace has a server outside the default application. */
  async #hasKeyedServer(namespace: string): Promise<boolean> {
    try {
      return (await this.#askServer(keyedRequestName(namespace), { commands: [], flush: false })) !== undefined;
    } catch (error) {
      if ((error as HeadcountError).code === "UNKNOWN") return true;
      throw error;
    }
  }

  /** Resolves the calls of a batch that a server has executed. Each distinct selection is counted once. */
  async #resolveSent(namespace: string, batch: QueuedCall<Call>[]): Promise<void> {
    const counts = new Map<string, Promise<NativeValue>>();
    for (const queued of batch) {
      const { operation } = queued.call;
      if (operation.type !== "emit") {
        queued.resolve(undefined);
        continue;
      }
      const selection = JSON.stringify([operation.rooms, operation.except]);
      const count = counts.get(selection) ?? this.#count(namespace, operation);
      counts.set(selection, count);
      count.then(queued.resolve, queued.reject);
    }
    await Promise.allSettled(counts.values());
  }

  /** Sends events one at a time, because the namespace has only Rust servers, or its Node.js servers are down. */
  async #sendSingly(namespace: string, batch: QueuedCall<Call>[]): Promise<void> {
    for (const queued of batch) {
      const startedAt = performance.now();
      try {
        queued.resolve(
          await this.#sendEvent(namespace, queued.call.operation as Exclude<Command, { type: "disconnect" }>),
        );
      } catch (error) {
        queued.reject(error);
        if (isUnreachable(error, startedAt)) throw error;
      }
    }
  }

  #sendEvent(namespace: string, command: Exclude<Command, { type: "disconnect" }>): Promise<NativeValue> {
    if (command.type === "serverSideEmit") {
      const topic = emitterTopic(this.#application, namespace);
      return this.#client.request((handle, call) => native.emitToServers(handle, topic, command.event, call));
    }
    const { rooms, except, isVolatile, event } = command;
    // The sockets of Rust servers expect plain JSON.
    const packet = encode(decode(event as Buffer));
    return this.#client.request((handle, call) =>
      native.emitPacket(handle, namespace, rooms, except, isVolatile, packet, call, this.#application),
    );
  }

  /** Counts the recipients of an event that has been sent. A failure must not suggest that it is safe to send it again. */
  async #count(namespace: string, filter: SocketFilter): Promise<NativeValue> {
    try {
      return await this.#operate(namespace, filter, "count");
    } catch (error) {
      throw createError(
        "UNKNOWN",
        `the event was sent, but its recipients could not be counted: ${(error as Error).message}`,
      );
    }
  }

  async #askServer(name: string, request: Batch): Promise<Accepted | undefined> {
    const result = await this.#client.request((handle, call) =>
      native.askServer(handle, name, encode(request), call, REQUEST_TIMEOUT_MS),
    );
    this.#prober.replied(name);
    return typeof result === "string" ? { reply: JSON.parse(result) } : undefined;
  }

  #operate(
    namespace: string,
    { rooms, except }: SocketFilter,
    operation: string,
    args: string[] = [],
    skippedNodes: string[] = [],
    age = 0,
  ): Promise<NativeValue> {
    return this.#client.request((handle, call) =>
      native.order(handle, namespace, rooms, except, operation, args, call, this.#application, skippedNodes, age),
    );
  }
}
