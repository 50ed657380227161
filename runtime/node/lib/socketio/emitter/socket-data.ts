// The `socket.data` of Node.js servers, for an emitter's `fetchSockets`.
//
// The nodes replicate a socket's rooms, but not its data, which the application changes without telling the adapter. One
// server therefore collects it from those that have a selected socket.
import { Adapter, MessageType } from "socket.io-adapter";

import type { Servers } from "../membership/servers.js";
import { encode } from "../protocol/codec.js";
import { firstLine, warn } from "../warnings.js";
import type { CommandHost } from "./commands.js";
import type { DataReply, DataRequest } from "./requests.js";

/** How long to wait for the other servers, in milliseconds. It leaves time to reply within the emitter's timeout. */
const TIMEOUT_MS = 3_000;

interface SocketDetails {
  id: string;
  data: unknown;
}

/** Resolves with an encoded `DataReply` in Base64, because a reply is JSON and the data may be binary. */
export async function collectData(request: DataRequest, servers: Servers, host: CommandHost): Promise<string> {
  const { rooms, except } = request;
  const nodes = new Set(request.nodes);
  const names = [...servers.recipients()].filter(([, { node }]) => nodes.has(node)).map(([name]) => name);
  const send = (requestId: string): void =>
    host.sendTo(names, { type: MessageType.FETCH_SOCKETS, data: { opts: { rooms, except, flags: {} }, requestId } });
  const [local, { replies }] = await Promise.all([
    Adapter.prototype.fetchSockets.call(host.adapter, { rooms: new Set(rooms), except: new Set(except) }),
    servers.request(send, TIMEOUT_MS, undefined, names),
  ]);
  const remote = replies.flatMap(({ data }) => (data as { sockets: SocketDetails[] }).sockets);
  const sockets = [...(local as SocketDetails[]).map(toSerializable), ...remote];
  // The emitter has selected the sockets of a server that has gone down since, too.
  const missing = names.length - replies.length;
  return encode({ data: sockets.map(({ id, data }) => [id, data]), missing } satisfies DataReply).toString("base64");
}

function toSerializable({ id, data }: SocketDetails): SocketDetails {
  try {
    encode(data ?? null);
    return { id, data };
  } catch (error) {
    warn(
      new Error(
        `a socket is reported to an emitter without its \`socket.data\`, which cannot be serialized as JSON: ${firstLine(error)}`,
      ),
    );
    return { id, data: {} };
  }
}
