// Room listings and their serialization. They are stored as JSON in a hash.
import { toName } from "../presence/arguments.js";

/** The hash that lists all rooms. Its fields are ephemeral, so a process's rooms are removed with it. */
export const ROOMS_KEY = "headcount:colyseus:rooms";

/** Colyseus' `IRoomCache`. It is repeated here, because its name and its fields differ between the supported versions. */
export interface Listing {
  name: string;
  roomId: string;
  processId: string;
  clients: number;
  maxClients: number;
  locked?: boolean;
  private?: boolean;
  unlisted?: boolean;
  publicAddress?: string;
  metadata?: any; // eslint-disable-line @typescript-eslint/no-explicit-any -- as in Colyseus
  createdAt?: Date;
  /** Whether the room outlives its process. Its listing is then not ephemeral, and names the room's latest process. */
  durable?: boolean;
}

/**
 * Returns a room's field in the hash. Whatever the types say, games use numbers as ids, which Redis converts to text.
 * The listing itself keeps the number.
 */
export const keyOf = (roomId: unknown): string => toName(roomId);

export interface ListingUpdate {
  $set?: Partial<Listing>;
  $inc?: Partial<Listing>;
}

export function applyUpdate(room: Listing, { $set = {}, $inc = {} }: ListingUpdate): void {
  Object.assign(room, $set);
  for (const [field, by] of Object.entries($inc)) {
    const numbers = room as unknown as Record<string, number>;
    numbers[field] = (numbers[field] ?? 0) + (by as number);
  }
}

/** JSON cannot represent dates or `Infinity`, so `parseListing` restores them. */
export function serializeListing(room: Listing): string {
  return JSON.stringify({ ...room, maxClients: Number.isFinite(room.maxClients) ? room.maxClients : null });
}

export function parseListing(text: string): Listing {
  const room = JSON.parse(text) as Omit<Listing, "maxClients" | "createdAt"> & {
    maxClients: number | null;
    createdAt?: string;
  };
  const { maxClients, createdAt, ...rest } = room;
  return {
    // Defaults for the fields that matchmaking filters on. Only a room not created by Colyseus can lack them.
    locked: false,
    private: false,
    unlisted: false,
    ...rest,
    maxClients: maxClients ?? Infinity,
    ...(createdAt === undefined ? {} : { createdAt: new Date(createdAt) }),
  };
}
