// The acknowledgements of one broadcast.
//
// Each server reports how many clients it has sent the packet to, and then forwards their acknowledgements. Socket.IO
// expects exactly `serverCount()` reports, as counted at the call. That number omits the servers that are absent, and
// includes those that end before they reply. The reports are therefore summed, and passed on once all have arrived.
import { MessageType } from "socket.io-adapter";

import type { Reply } from "../protocol/messages.js";

export class Acknowledgements {
  readonly #acknowledge: (response: unknown) => void;
  /** For each server that has reported, how many of its clients have yet to acknowledge. */
  readonly #outstanding = new Map<string, number>();
  #clients = 0;

  constructor(acknowledge: (response: unknown) => void) {
    this.#acknowledge = acknowledge;
  }

  readonly addClients = (count: number): void => {
    this.#clients += count;
  };

  /** Takes another server's reply. Returns whether it is the last of that server. */
  readonly consume = (reply: Reply): boolean => {
    const outstanding = this.#outstanding.get(reply.uid);
    if (reply.type === MessageType.BROADCAST_CLIENT_COUNT && outstanding === undefined) {
      this.addClients(reply.data.clientCount);
      this.#outstanding.set(reply.uid, reply.data.clientCount);
    } else if (reply.type === MessageType.BROADCAST_ACK && outstanding !== undefined) {
      this.#outstanding.set(reply.uid, outstanding - 1);
      this.#acknowledge(reply.data.packet);
    }
    return this.#outstanding.get(reply.uid) === 0;
  };

  /** Makes the reports that Socket.IO expects. It completes the call once that many clients have acknowledged. */
  report(serverCount: number, reportClients: (count: number) => void): void {
    for (let server = 1; server < serverCount; server++) reportClients(0);
    reportClients(this.#clients);
  }
}
