// Filtering and sorting of room listings. A room's own fields take precedence over its metadata.
import type { IRoomCache, SortOptions } from "@colyseus/core" with { "resolution-mode": "import" };

export type Conditions = Partial<IRoomCache> & Record<string, unknown>;

export function field(room: IRoomCache, name: string): unknown {
  if (Object.hasOwn(room, name)) return room[name as keyof IRoomCache];
  const metadata = room.metadata as Record<string, unknown> | undefined;
  return metadata && Object.hasOwn(metadata, name) ? metadata[name] : undefined;
}

export function matcher(conditions: Conditions): (room: IRoomCache) => boolean {
  const fields = Object.entries(conditions);
  return (room) => fields.every(([name, value]) => field(room, name) === value);
}

export function comparator(options: SortOptions): (a: IRoomCache, b: IRoomCache) => number {
  const fields = Object.entries(options).map(([name, direction]) => [name, [1, "asc", "ascending"].includes(direction) ? 1 : -1] as const);
  return (a, b) => {
    for (const [name, direction] of fields) {
      const [left, right] = [field(a, name) as number, field(b, name) as number];
      if (left > right) return direction;
      if (left < right) return -direction;
    }
    return 0;
  };
}
