// Lobby notifications for the rooms of a failed process. A `LobbyRoom` relies on each room to publish its own removal,
// which a crashed process cannot do. Every process sees the listings disappear, so each notifies only its own lobbies.
import { fastPaths } from "../native.js";
import type { Presence } from "../presence.js";
import type { ListingIndex } from "./listing-index.js";
import { PROCESSES_KEY } from "./shared.js";
import type { Topics } from "./topics.js";

/** Colyseus' lobby topic. Its messages are `roomId,1` for a removed room and `roomId,0` for a new or changed one. */
const LOBBY_TOPIC = "$lobby";

/** How many removed rooms are remembered, to be offered again if their process was only unreachable. */
const MAX_REMEMBERED_ROOMS = 100_000;

export function notifyLobbies(index: ListingIndex, presence: Presence, topics: Topics): void {
  const removed = new Set<string>();
  const notify = (message: string): void => queueMicrotask(() => topics.deliverLocally(LOBBY_TOPIC, message));

  index.on("removed", ({ roomId, processId, unlisted }) => {
    if (unlisted || !topics.has(LOBBY_TOPIC)) return;
    const isProcessRunning = fastPaths.hget(presence.handle, PROCESSES_KEY, processId) !== null;
    if (isProcessRunning) return;
    removed.add(roomId);
    if (removed.size > MAX_REMEMBERED_ROOMS) removed.delete(removed.values().next().value as string);
    notify(`${roomId},1`);
  });
  index.on("added", (room) => {
    if (removed.delete(room.roomId) && !room.private && !room.unlisted) notify(`${room.roomId},0`);
  });
}
