// The private members of a room that matchmade rooms use.
import type { Listing } from "../../driver/listing.js";
import { SOCKET, abandonConnection, findClient, holdInPlace, isHeldForAnother } from "./clients.js";
import { type Client, type Room, ignore, wrap } from "./core.js";

export const listingOf = (room: Room): Listing => room._listing;

/** Returns a function that lists the auth data of each session that is connected, expected or may still reconnect. */
export function watchSeats(room: Room): () => Map<string, unknown> {
  // An asynchronous `onDrop` or `onLeave` may not have allowed the reconnection yet.
  const leaving = new Set<{ client: Client }>();
  wrap(room, "_onLeave", (onLeave, client, code) => {
    const call = { client };
    leaving.add(call);
    return onLeave(client, code).finally(() => leaving.delete(call));
  });
  return () => {
    const seats = new Map(Object.entries(room._reservedSeats).map(([sessionId, [, auth]]) => [sessionId, auth]));
    for (const { sessionId, auth } of [...room.clients, ...[...leaving].map(({ client }) => client)])
      seats.set(sessionId, auth);
    return seats;
  };
}

/** Lets a client enter with a seat token, which stands for whichever reconnection token its session has at the moment. */
export function acceptSeatTokens(
  room: Room,
  isDurable: boolean,
  isSeatToken: (sessionId: string, token: unknown) => boolean,
): void {
  const currentToken = (sessionId: string): string | undefined =>
    Object.entries(room._reconnections).find(([, [held]]) => held === sessionId)?.[0] ??
    findClient(room, sessionId)?.reconnectionToken;
  /** By session, the first joins that are in progress. */
  const joins = new Map<string, Promise<unknown>>();
  wrap(room, "hasReservedSeat", (hasSeat, sessionId, token) => {
    if (isSeatToken(sessionId, token)) return joins.has(sessionId) || hasSeat(sessionId, currentToken(sessionId));
    // A durable room checks this itself, because it also accepts a session's previous token.
    return (isDurable || !isHeldForAnother(room, sessionId, token)) && hasSeat(sessionId, token);
  });
  wrap(room, "_onLeave", (onLeave, client, code) => {
    const isRefusedByOnJoin = room._reservedSeats[client.sessionId]?.[3] === false;
    // Colyseus holds no seat for a client that has not confirmed its connection, because it may have no token.
    if (!isDurable && client.readyState !== SOCKET.OPEN && !isRefusedByOnJoin) delete client._enqueuedMessages;
    return onLeave(client, code);
  });
  wrap(room, "_onJoin", async (onJoin, client, context, options = {}) => {
    const { sessionId } = client;
    const { reconnectionToken: given, ...others } = options;
    if (!isSeatToken(sessionId, given)) return onJoin(client, context, options);
    if (joins.has(sessionId)) {
      await joins.get(sessionId);
      if (client.readyState !== SOCKET.OPEN) return;
    }
    const reconnectionToken = currentToken(sessionId);
    if (reconnectionToken === undefined) {
      if (!room.hasReservedSeat(sessionId)) throw new Error("the seat reservation has expired");
      const joined = finishJoin(room, client, onJoin(client, context, others));
      joins.set(
        sessionId,
        joined.catch(ignore).finally(() => joins.delete(sessionId)),
      );
      return joined;
    }
    if (room._reservedSeats[sessionId]) {
      // As in `client.reconnect`, this shows a durable room that the client has no older state.
      room.checkReconnectionToken(reconnectionToken);
    } else if (!isDurable) {
      // Colyseus would call `onLeave` for the earlier connection, which may cost the seat.
      const connected = findClient(room, sessionId) as Client;
      abandonConnection(connected);
      holdInPlace(room, connected, "manual");
    }
    return onJoin(client, context, { ...others, reconnectionToken });
  });
}

/** Postpones the end of a connection until after `onJoin`. Colyseus would take it for a failed join, and free the seat. */
async function finishJoin(room: Room, client: Client, joined: Promise<void>): Promise<void> {
  // Without an `onJoin` or `onAuth` to await, the join has already finished.
  if (!room._reservedSeats[client.sessionId]) return joined;
  const { ref } = client;
  // Colyseus replaces this listener when `onJoin` has finished.
  const failJoin = ref.onleave as Client["ref"]["onleave"] | undefined;
  let earlyEnd: { code: number } | undefined;
  if (failJoin)
    ref
      .removeListener("close", failJoin)
      .once("close", (code: number) => (earlyEnd = ref.onleave === failJoin ? { code } : undefined));
  await joined;
  if (earlyEnd) void room._onLeave(client, earlyEnd.code);
}

/** Calls `listener` when the room ends, or moves to another process. */
export function onRemoved(room: Room, listener: () => void): void {
  room._events.once("dispose", listener);
}
