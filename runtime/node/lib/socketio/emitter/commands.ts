// Execution of emitters' commands by the one server that acts on their behalf.
import { type Adapter, type BroadcastOptions, type ClusterMessage, MessageType } from "socket.io-adapter";

import type { Ending } from "../../data/presence.js";
import type { Node } from "../../node.js";
import { decode, tryDecode } from "../protocol/codec.js";
import type { EmitterListener } from "./handlers.js";
import { RedisReceiver } from "./redis/receiver.js";
import type { RecoveryGuard } from "./redis/recovery-guard.js";
import type { Batch, Command, EmitCommand, HeldOperation, SocketFilter } from "./requests.js";
import { collectData } from "./socket-data.js";
import { checkEvent } from "../protocol/events.js";
import { EVENT, type Packet, type Unaddressed, isExpired } from "../protocol/messages.js";
import { clusterTime } from "../membership/cluster-view.js";
import type { Servers } from "../membership/servers.js";
import type { Settings } from "../options.js";
import { hasStalled } from "../delivery/stalls.js";
import { tryOrWarn } from "../warnings.js";

/** How long an emitter's next call waits for a stalled server to receive the earlier events, in milliseconds. */
const FLUSH_TIMEOUT_MS = 1_000;

/** The operations of the adapter that the commands need. */
export interface CommandHost {
  adapter: Adapter;
  settings: Settings;
  recoveryGuard: RecoveryGuard | undefined;
  /** Reports that this server's clients may have missed packets. */
  lost(): void;
  /** Defined until this server has joined. Until then, its messages to the others are only buffered. */
  joining(): Promise<void> | undefined;
  broadcast(packet: Packet, opts: BroadcastOptions): void;
  /** Disconnects the selected sockets of all servers from the namespace. */
  disconnect(opts: BroadcastOptions): Promise<void>;
  /** Sends a message to all other servers. */
  publish(message: Unaddressed): void;
  sendTo(servers: string[], message: Unaddressed): void;
  /** Sends the queued messages. */
  flush(): void;
  /** Calls this server's handlers of a server-side event. */
  emitLocally(event: unknown[]): void;
}

const toOptions = ({ rooms, except }: SocketFilter, flags = {}): BroadcastOptions => ({
  rooms: new Set(rooms),
  except: new Set(except),
  flags,
});

export class EmitterCommands implements EmitterListener {
  readonly #servers: Servers;
  readonly #host: CommandHost;
  readonly #redis: RedisReceiver;
  #node: Node | undefined;

  constructor(servers: Servers, host: CommandHost) {
    this.#servers = servers;
    this.#host = host;
    this.#redis = new RedisReceiver(host);
  }

  async batchRequested(batch: Batch): Promise<string | string[] | undefined> {
    if (isExpired(batch) && hasStalled())
      throw new Error("discarded the calls of an emitter, which timed out while this server was stalled");
    const joining = this.#host.joining();
    if (joining) await joining;
    await Promise.all(batch.commands.map((command) => this.#execute(command)));
    const heldFor = batch.held && this.#hold(batch.held);
    // The emitter takes the reply to mean that the events have been sent.
    this.#host.flush();
    if (batch.fetch) return collectData(batch.fetch, this.#servers, this.#host);
    if (!batch.flush) return heldFor;
    // Servers reply to this after they have executed the earlier messages. It selects no socket.
    const send = (requestId: string): void =>
      this.#host.publish({
        type: MessageType.FETCH_SOCKETS,
        data: { opts: { rooms: [requestId], except: [], flags: {} }, requestId },
      });
    await this.#servers.request(send, FLUSH_TIMEOUT_MS);
    return undefined;
  }

  serverEvent(bytes: Buffer): void {
    tryOrWarn(() => {
      const event = tryDecode(bytes);
      if (!Array.isArray(event))
        throw new Error(
          "ignored a malformed emitter event; check that no other application publishes to headcount:socket.io topics",
        );
      this.#host.emitLocally(event);
    });
  }

  open(node: Node, namespace: string): Promise<Ending> {
    this.#node = node;
    return this.#redis.open(node, namespace);
  }

  /** Executes a command. It takes effect on Node.js servers before the next command does. */
  async #execute(command: Command): Promise<void> {
    switch (command.type) {
      case "emit":
        this.#broadcast(command);
        return;
      case "serverSideEmit":
        this.#host.publish({
          type: MessageType.SERVER_SIDE_EMIT,
          data: { packet: decode(command.event as Buffer) as unknown[] },
        });
        this.serverEvent(command.event as Buffer);
        return;
      case "disconnect":
        await this.#host.disconnect(toOptions(command));
    }
  }

  /** Sends an operation to the servers that may only be paused or cut off, in order with the events. Returns their nodes. */
  #hold({ operation, rooms, except, args, age }: HeldOperation): string[] {
    const opts = { rooms, except, flags: {} };
    const absent = [...this.#servers.recipients()].filter(([name]) => !this.#servers.others.has(name));
    const type = {
      join: MessageType.SOCKETS_JOIN,
      leave: MessageType.SOCKETS_LEAVE,
      disconnect: MessageType.DISCONNECT_SOCKETS,
      fetch: undefined,
    }[operation];
    const stamp = this.#node && clusterTime(this.#node) - age;
    const data = { type, data: { opts, rooms: args, close: true, stamp } };
    if (type === undefined) return [];
    const names = absent.map(([name]) => name);
    this.#host.sendTo(names, { type: "held", data: data as Omit<ClusterMessage, "uid" | "nsp"> });
    return absent.map(([, { node }]) => node);
  }

  /** Broadcasts an event as the server's own, so that it is also kept for recovery. */
  #broadcast(command: EmitCommand): void {
    const data = decode(command.event as Buffer) as unknown[];
    checkEvent(data);
    this.#host.broadcast({ type: EVENT, data }, toOptions(command, command.isVolatile ? { volatile: true } : {}));
  }
}
