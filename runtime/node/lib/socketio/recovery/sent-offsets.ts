// The last offsets that were sent to each client.
//
// A client learns an offset only from an event, so that of a quiet client can be older than every running server's log.
// A connection keeps its order, so a client that presents the offset of its last event has received all earlier ones.
// It lacks nothing up to its server's offset at the disconnect, unless that server has itself passed over packets.
import type { SocketId } from "socket.io-adapter";

import type { PacketLog } from "./packet-log.js";

interface Sent {
  /** The offset of the last recoverable packet. */
  recoverable: string | undefined;
  /** The offset of the last packet. That may be a volatile one, which Socket.IO can drop. */
  latest: string;
  /** The log's `omissions` at the last recoverable packet, or else at the first packet. */
  omissions: number;
}

export class SentOffsets {
  readonly #packets: PacketLog;
  readonly #sent = new Map<SocketId, Sent>();

  constructor(packets: PacketLog) {
    this.#packets = packets;
  }

  record(id: SocketId, offset: string, isRecoverable: boolean): void {
    const { omissions } = this.#packets;
    let sent = this.#sent.get(id);
    if (!sent) this.#sent.set(id, (sent = { recoverable: undefined, latest: offset, omissions }));
    sent.latest = offset;
    if (!isRecoverable) return;
    sent.recoverable = offset;
    sent.omissions = omissions;
  }

  /** Returns the offsets with which a client proves that it has missed nothing so far. */
  of(id: SocketId): string[] {
    const sent = this.#sent.get(id);
    if (sent?.omissions !== this.#packets.omissions) return [];
    return [...new Set([sent.recoverable ?? sent.latest, sent.latest])];
  }

  remove(id: SocketId): void {
    this.#sent.delete(id);
  }
}
