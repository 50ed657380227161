// Filtering and sorting of room listings. A room's own fields take precedence over its metadata.
import type { Listing } from "./listing.js";

export type Conditions = Partial<Listing> & Record<string, unknown>;

export type SortOptions = Record<string, 1 | -1 | "asc" | "desc" | "ascending" | "descending">;

/** The result of `findOne`. Colyseus 0.15 passes its sort options to `sort`, before it awaits the result. */
export interface SortableQuery<Room> extends Promise<Room> {
  sort(options: SortOptions): SortableQuery<Room>;
}

export function field(room: Listing, name: string): unknown {
  if (Object.hasOwn(room, name)) return room[name as keyof Listing];
  const metadata = room.metadata as Record<string, unknown> | undefined;
  return metadata && Object.hasOwn(metadata, name) ? metadata[name] : undefined;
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
      const [left, right] = [field(a, name) as number, field(b, name) as number];
      if (left > right) return direction;
      if (left < right) return -direction;
    }
    return 0;
  };
}
