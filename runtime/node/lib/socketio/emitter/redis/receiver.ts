// Execution of the calls of Redis emitters on the local sockets of one namespace.
import type { Ending } from "../../../data/presence.js";
import { invokeCallback } from "../../../native/dispatcher.js";
import type { Node } from "../../../node.js";
import { EVENT } from "../../protocol/messages.js";
import type { CommandHost } from "../commands.js";
import type { RedisCall } from "./packets.js";
import { type MalformedPacket, type Receiver, subscribe } from "./subscription.js";

export class RedisReceiver implements Receiver {
  readonly #host: CommandHost;

  constructor(host: CommandHost) {
    this.#host = host;
  }

  /** Follows the option `redisEmitters`, until the result is ended. */
  async open(node: Node, namespace: string): Promise<Ending> {
    const { settings } = this.#host;
    if (settings.redisEmitters === false) return { end: () => undefined };
    const subscription = await subscribe(node, settings, namespace, this);
    this.#host.recoveryGuard?.start(node);
    return subscription;
  }

  execute(call: RedisCall): void {
    const { adapter } = this.#host;
    switch (call.type) {
      case "emit":
        if (!call.opts.flags?.volatile) this.#host.recoveryGuard?.record(call.opts);
        this.#host.broadcast({ type: EVENT, data: call.event }, call.opts);
        return;
      case "join":
        adapter.addSockets(call.opts, call.rooms);
        return;
      case "leave":
        adapter.delSockets(call.opts, call.rooms);
        return;
      case "disconnect":
        adapter.disconnectSockets(call.opts, call.close);
        return;
      case "serverSideEmit":
        this.#host.emitLocally(call.event);
    }
  }

  gap(isUsed: boolean): void {
    this.#host.recoveryGuard?.interrupt();
    if (isUsed) this.#host.lost();
  }

  malformed(packet: MalformedPacket): void {
    invokeCallback(() => this.#host.adapter.emit("malformed-packet", packet));
  }
}
