// An emitter's connection to a node, which executes the emitter's calls in order.
//
// Calls take one of two routes. Events go in batches to one server, which keeps them for recovery and forwards them to
// the other servers. Room operations go from the node to every node with a selected socket, and are complete when the
// node replies. A room operation could overtake events that are still being forwarded, so those are flushed first.
//
// For a server that is down, nothing orders the two routes, so a removed player could get a later event. The operation
// therefore takes the route of the events instead, and the node omits the servers for which it is held there.
//
// Old servers ignore `key`, and have the sockets of every application in the default one. New servers mirror theirs
// there meanwhile, so room operations use the default application until the last old server has left.
import { type HeadcountError, createError } from "../../errors.js";
import type { SocketInfo } from "../../game/rooms.js";
import { type NativeValue, native } from "../../native/index.js";
import { type CallBatch, CallQueue, type QueuedCall, REQUEST_TIMEOUT_MS, isUnreachable } from "./call-queue.js";
import { decode, encode } from "../protocol/codec.js";
import { type ClientOptions, NodeClient } from "./node-client.js";
import { Prober } from "./prober.js";
import type { Batch, Command, DataReply, EmitRequest, RoomOperation, SocketFilter } from "./requests.js";
import {
  DEFAULT_APPLICATION,
  applicationOf,
  batchRequestName,
  emitRequestName,
  emitterTopic,
  oldBatchRequestName,
  upgradedRequestName,
} from "../protocol/names.js";
import { warn } from "../warnings.js";
import { performance, wallTime } from "../../timers.js";

/** How long the finding that a namespace has no old server is reused, in milliseconds. */
const UPGRADED_TTL_MS = 1_000;

export type Operation = Command | RoomOperation;

interface Call {
  namespace: string;
  operation: Operation;
  calledAt: number;
}

/** A request that a server has accepted. An old server, or an old node on the way, replies `null`. */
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
  /** The namespace that was last found to have no old server. */
  #upgraded = { namespace: "", until: 0 };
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
      // Version 0.1.2 servers and Rust servers can only close connections.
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
    const nodes = [...new Set(sockets.map(({ server }) => server))].map((node) => native.shortName(node));
    const request: Batch = { commands: [], flush: false, fetch: { rooms, except, nodes } };
    const encoded = (await this.#askServer(batchRequestName(this.#application, namespace), request))?.reply;
    // There is no data if the namespace has only Rust servers, or the node or the server has version 0.1.6 or earlier.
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
    const ask = (name: string): Promise<Accepted | undefined> =>
      this.#askServer(name, { ...batch, application: this.#application, expiresAt: wallTime() + REQUEST_TIMEOUT_MS });
    const askOwn = (): Promise<Accepted | undefined> => ask(batchRequestName(this.#application, namespace));
    const first = await askOwn();
    if (first) return first;
    if (!(await this.#isServed(upgradedRequestName(namespace)))) return ask(oldBatchRequestName(namespace));
    // The new server is of another application, unless it has joined just now.
    const second = await askOwn();
    if (second) return second;
    if (this.#isImplicit)
      warn(
        new Error(
          `the servers of the namespace ${namespace} have a \`key\`, so this emitter does not reach them; pass that key as its option \`application\``,
        ),
      );
    this.#isImplicit = false;
    return undefined;
  }

  /** Whether any server accepts this request. */
  async #isServed(name: string): Promise<boolean> {
    try {
      const request = { commands: [], flush: false, application: this.#application };
      return (await this.#askServer(name, request)) !== undefined;
    } catch (error) {
      if ((error as HeadcountError).code === "UNKNOWN") return true;
      throw error;
    }
  }

  /** Resolves with the application in which all of the namespace's sockets are registered. */
  async #applicationOfSockets(namespace: string): Promise<string> {
    const isUpgraded = this.#upgraded.namespace === namespace && performance.now() < this.#upgraded.until;
    if (isUpgraded || this.#application === DEFAULT_APPLICATION) return this.#application;
    if (
      !(await this.#isServed(upgradedRequestName(namespace))) &&
      (await this.#isServed(oldBatchRequestName(namespace)))
    )
      return DEFAULT_APPLICATION;
    this.#upgraded = { namespace, until: performance.now() + UPGRADED_TTL_MS };
    return this.#application;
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

  /** Sends events one at a time, because the namespace has only version 0.1.2 servers or Rust servers. */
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

  async #sendEvent(namespace: string, command: Exclude<Command, { type: "disconnect" }>): Promise<NativeValue> {
    // Version 0.1.2 servers are only in the default application.
    const isDefault = this.#application === DEFAULT_APPLICATION;
    if (command.type === "serverSideEmit")
      return isDefault
        ? this.#client.request((handle, call) =>
            native.emitToServers(handle, emitterTopic(namespace), command.event, call),
          )
        : null;
    const { rooms, except, isVolatile, event } = command;
    if (isDefault && (await this.#askServer(emitRequestName(namespace), { rooms, except, isVolatile, event })))
      return this.#count(namespace, command);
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

  async #askServer(name: string, request: Batch | EmitRequest): Promise<Accepted | undefined> {
    const result = await this.#client.request((handle, call) =>
      native.askServer(handle, name, encode(request), call, REQUEST_TIMEOUT_MS, true),
    );
    this.#prober.replied(name);
    return typeof result === "string" ? { reply: result === "" ? null : JSON.parse(result) } : undefined;
  }

  async #operate(
    namespace: string,
    { rooms, except }: SocketFilter,
    operation: string,
    args: string[] = [],
    skippedNodes: string[] = [],
    age = 0,
  ): Promise<NativeValue> {
    const application = await this.#applicationOfSockets(namespace);
    return this.#client.request((handle, call) =>
      native.order(handle, namespace, rooms, except, operation, args, call, application, skippedNodes, age),
    );
  }
}
