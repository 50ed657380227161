// The private members of a room that matchmade rooms read.
import type { Listing } from "../../listing.js";
import type { Room } from "./core.js";

export const listingOf = (room: Room): Listing => room._listing;

/** The auth data of each session that is connected, expected or allowed to reconnect. */
export function seatsOf(room: Room): Map<string, unknown> {
  const seats = new Map(Object.entries(room._reservedSeats).map(([sessionId, [, auth]]) => [sessionId, auth]));
  for (const { sessionId, auth } of room.clients) seats.set(sessionId, auth);
  return seats;
}

/** Calls `listener` when the room ends, or moves to another process. */
export function onRemoved(room: Room, listener: () => void): void {
  room._events.once("dispose", listener);
}
