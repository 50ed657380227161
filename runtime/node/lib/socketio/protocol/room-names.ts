// Room names. A number and its string form name the same room, because emitters and Rust servers use only strings.
import type { Room, SocketId } from "socket.io-adapter";

/** Converts a room name to a string. A client may have supplied any value, even an object whose conversion throws. */
export function roomToString(room: unknown): string {
  return typeof room === "string" || typeof room === "number" ? String(room) : Object.prototype.toString.call(room);
}

/** Whether the cluster accepts a room name, apart from its length. Socket.IO accepts any. */
export const isRegistrable = (room: unknown): boolean =>
  typeof room !== "string" || (room !== "" && !room.includes("\0"));

/** Converts a numeric room name from string to number, or the reverse. */
function otherForm(room: unknown): unknown {
  if (typeof room === "string") return String(Number(room)) === room ? Number(room) : room;
  return typeof room === "number" ? String(room) : room;
}

/** Returns the form of a room name, string or number, that a collection contains. */
export function storedForm(names: { has(name: Room): boolean }, room: Room): Room {
  if (names.has(room)) return room;
  const other = otherForm(room) as Room;
  return names.has(other) ? other : room;
}

/** Replaces the `rooms` map of a Socket.IO adapter, so that both forms of a name find the same room. */
export class RoomMap extends Map<Room, Set<SocketId>> {
  readonly #forms = { has: (room: Room): boolean => super.has(room) };

  override has(room: Room): boolean {
    if (super.has(room)) return true;
    const other = otherForm(room) as Room;
    return other !== room && super.has(other);
  }

  override get(room: Room): Set<SocketId> | undefined {
    return super.get(room) ?? super.get(otherForm(room) as Room);
  }

  override set(room: Room, sockets: Set<SocketId>): this {
    return super.set(storedForm(this.#forms, room), sockets);
  }

  override delete(room: Room): boolean {
    return super.delete(storedForm(this.#forms, room));
  }
}

/** The rooms of all servers. Remote rooms are stored as strings, but can also be looked up by number. */
export class RoomSet extends Set<Room> {
  override has(room: Room): boolean {
    return super.has(room) || super.has(otherForm(room) as Room);
  }
}
