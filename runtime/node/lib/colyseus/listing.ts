// Serialization of room listings, which are stored as JSON in a hash.
import type { IRoomCache } from "@colyseus/core" with { "resolution-mode": "import" };

/** The hash that lists all rooms. Its fields are ephemeral, so a process's rooms are removed with it. */
export const ROOMS_KEY = "headcount:colyseus:rooms";

export type Listing = IRoomCache & {
  /** Whether the room outlives its process. Its listing is then not ephemeral, and names the room's latest process. */
  durable?: boolean;
};

/** JSON cannot represent dates or `Infinity`, so `parseListing` restores them. */
export function serializeListing(room: IRoomCache): string {
  return JSON.stringify({ ...room, maxClients: Number.isFinite(room.maxClients) ? room.maxClients : null });
}

export function parseListing(text: string): Listing {
  const room = JSON.parse(text) as Omit<IRoomCache, "maxClients" | "createdAt"> & { maxClients: number | null; createdAt?: string };
  const { maxClients, createdAt, ...rest } = room;
  return {
    // Defaults for the fields that matchmaking filters on. Only a room not created by Colyseus can lack them.
    locked: false,
    private: false,
    ...rest,
    maxClients: maxClients ?? Infinity,
    ...(createdAt === undefined ? {} : { createdAt: new Date(createdAt) }),
  };
}
