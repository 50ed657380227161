// Filtering and sorting of room listings, by the rules of `RedisDriver`.
//
// Since Colyseus 0.17, a name refers to the room's own field, or else to its metadata, and no condition matches a room
// that has neither. Earlier versions ignore the metadata, and take a missing field for `undefined`.
import type { Listing } from "./listing.js";
import { isLegacyColyseus } from "../version.js";

export type Conditions = Partial<Listing> & Record<string, unknown>;

export type SortOptions = Record<string, 1 | -1 | "asc" | "desc" | "ascending" | "descending">;

/** The result of `findOne`. Colyseus 0.15 passes its sort options to `sort`, before it awaits the result. */
export interface SortableQuery<Room> extends Promise<Room> {
  sort(options: SortOptions): SortableQuery<Room>;
}

/** The value of a field that a room lacks. */
const ABSENT = isLegacyColyseus ? undefined : Symbol("absent");

/** Returns the value that a condition on this field must have. */
export function field(room: Listing, name: string): unknown {
  // Colyseus gives every listing its `metadata`, which JSON omits while it is undefined.
  if (Object.hasOwn(room, name) || name === "metadata") return room[name as keyof Listing];
  const metadata = isLegacyColyseus ? undefined : (room.metadata as Record<string, unknown> | undefined);
  return metadata && Object.hasOwn(metadata, name) ? metadata[name] : ABSENT;
}

export function matcher(conditions: Conditions): (room: Listing) => boolean {
  const fields = Object.entries(conditions);
  return (room) => fields.every(([name, value]) => field(room, name) === value);
}

export function comparator(options: SortOptions): (a: Listing, b: Listing) => number {
  const fields = Object.entries(options).map(
    ([name, direction]) => [name, [1, "asc", "ascending"].includes(direction) ? 1 : -1] as const,
  );
  return (a, b) => {
    for (const [name, direction] of fields) {
      const [left, right] = [field(a, name), field(b, name)];
      if (left === ABSENT || right === ABSENT) continue;
      if ((left as number) > (right as number)) return direction;
      if ((left as number) < (right as number)) return -direction;
    }
    return 0;
  };
}
