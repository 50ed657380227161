// Cluster-wide joins, leaves and disconnects, applied to the local sockets.
//
// An operation can arrive long after it was sent, and after newer ones of other senders. Its sender therefore stamps it
// with the cluster's time, and the node decides for which sockets it has been superseded. The node also sees the
// operations of Rust servers and emitters. A local operation has no stamp, and always applies.
import { type Adapter, MessageType } from "socket.io-adapter";

import { type RoomOperation, fromJson } from "../protocol/messages.js";
import { roomToString } from "../protocol/room-names.js";
import { type Client, forEachSelected } from "./selection.js";
import type { SocketRegistry } from "./socket-registry.js";
import type { Operation } from "./sockets.js";

/** `registry` is undefined until this server has joined. */
export function applyOperation(adapter: Adapter, registry: SocketRegistry | undefined, message: RoomOperation): void {
  const { opts, stamp } = message.data;
  const selected: Client[] = [];
  forEachSelected(adapter, fromJson(opts), (socket) => selected.push(socket));
  const ids = selected.map(({ id }) => id);
  const admit = (operation: Operation, room?: string, emptiesRoom = false): Set<string> =>
    new Set((stamp === undefined ? undefined : registry?.admit(operation, stamp, ids, room, emptiesRoom)) ?? ids);

  if (message.type === MessageType.DISCONNECT_SOCKETS) {
    const admitted = admit("disconnect");
    for (const socket of selected) if (admitted.has(socket.id)) socket.disconnect(message.data.close);
    return;
  }
  const { rooms } = message.data;
  const isJoin = message.type === MessageType.SOCKETS_JOIN;
  const emptied = new Set(isJoin || opts.except.length > 0 ? [] : opts.rooms.map(roomToString));
  const admitted = rooms.map(roomToString).map((room) => admit(isJoin ? "join" : "leave", room, emptied.has(room)));
  for (const socket of selected) {
    // The handlers of an earlier socket's change may have disconnected it.
    if (!adapter.sids.has(socket.id)) continue;
    const changed = rooms.filter((_, index) => admitted[index]?.has(socket.id));
    if (isJoin) socket.join(changed);
    else for (const room of changed) socket.leave(room);
  }
}
