// The state of each player's seat in a durable room, and its form in a snapshot.
//
//   joining ──> connected ──> placeholder ──> leaving
//                   └───────> leaving ──> dropped ──> held ──> expired
//
// A reconnection takes a seat from `placeholder` or `held` back to `connected`. The game's `allowReconnection` also
// leads to `held` from `connected` and `leaving`. A seat is removed when its player's `onLeave` has finished.
import type { Client, Reconnection } from "./core.js";
import type { View } from "./schema.js";

export type LeaveHook = "onDrop" | "onLeave";

/** The player has no connection, but is still in `room.clients`. The game has not been notified. */
export interface Placeholder {
  name: "placeholder";
  client: Client;
  /** Until when the game has asked to hold the seat, by calling `allowReconnection`. */
  heldUntil?: number | undefined;
  /** The result of that call. */
  reconnection?: Reconnection;
}

interface Absent {
  client: Client;
  /** The close code for the player's hooks. */
  code: number | undefined;
}

interface Hold extends Absent {
  reconnection: Reconnection;
  /** The close code with which `onDrop` or `onLeave` was called, if that is waiting for the reconnection. */
  awaitedCode?: number | undefined;
}

/** The player may reconnect. */
export interface Held extends Hold {
  name: "held";
  /** In milliseconds since 1970. */
  until: number;
  /** Whether the seat is held without the game having asked for that. */
  isDefault: boolean;
}

/** The player has been taken out of `room.clients`, unless the game holds the seat of one who is still connected. */
export type Absence =
  /** The player's hooks are about to run or are running, and the seat is not held. */
  | (Absent & { name: "leaving" })
  /** `onDrop` is running for a lost connection. The seat is held when it ends, or if the room stops first. */
  | (Absent & { name: "dropped"; since: number })
  | Held
  /** The hold is over, and `onLeave` has not finished. */
  | (Hold & { name: "expired" });

/** `joining` lasts from a player's first connection until `onJoin` has finished. */
export type SeatState = { name: "joining" } | { name: "connected" } | Placeholder | Absence;

export interface Seat {
  state: SeatState;
  /** The auth data for `onJoin`, until that has finished. It outlasts `joining` if the connection or the room ends first. */
  unjoined?: { auth: unknown } | undefined;
  /** The layout of the state that the player's client has, if it cannot decode this version's. */
  outdatedLayout?: string | undefined;
  /** The token with which the player last reconnected, until the client confirms its new one. */
  previousToken?: string | undefined;
}

/** A seat in a snapshot. */
export interface Session {
  sessionId: string;
  /** The reconnection token, and the one before it while the client may not have received the new one. */
  tokens: string[];
  /** Until when a player who is not in `room.clients` may reconnect, in milliseconds since 1970. It is 0 for one who is leaving. */
  until?: number | undefined;
  /** The close code with which `onDrop` or `onLeave` was called, if that is waiting for the reconnection. */
  awaitedCode?: number | undefined;
  /** The last of those hooks that has been called. Releases before 0.1.6 save neither this nor the next three. */
  hook?: LeaveHook | undefined;
  /** The close code for the `onLeave` of a player who is leaving. */
  code?: number | undefined;
  /** Until when the game has asked to hold the seat of a placeholder. */
  heldUntil?: number | undefined;
  /** The auth data for `onJoin`, if that has not finished and the player has a seat token. */
  unjoined?: { auth: unknown } | undefined;
  /** The layout of the state that the client has. Release 0.1.3 did not save it. */
  layout?: string | undefined;
  auth: unknown;
  userData: unknown;
  view: View | undefined;
}

/** The seats of a room, by session id. */
export class SeatTable extends Map<string, Seat> {
  /** Gives a seat a state, and adds the seat if it is new. */
  enter(sessionId: string, state: SeatState): Seat {
    const seat = Object.assign(this.get(sessionId) ?? {}, { state });
    this.set(sessionId, seat);
    return seat;
  }

  /** Changes a seat's state, unless it has left `from` meanwhile. */
  replace(from: Placeholder | Absence, to: SeatState): void {
    const seat = this.get(from.client.sessionId);
    if (seat?.state === from) seat.state = to;
  }

  /** Removes the seat of a player who has left, unless another of the player's clients has it by now. */
  release(client: Client): void {
    const state = this.get(client.sessionId)?.state;
    if (state && (!("client" in state) || state.client === client)) this.delete(client.sessionId);
  }

  /** Returns the state of a client's seat, if it has this name and concerns this client, not another of the player's. */
  stateOf<Name extends (Placeholder | Absence)["name"]>(
    client: Client,
    name: Name,
  ): Extract<SeatState, { name: Name }> | undefined {
    const state = this.get(client.sessionId)?.state;
    const isMatch = state?.name === name && "client" in state && state.client === client;
    return isMatch ? (state as Extract<SeatState, { name: Name }>) : undefined;
  }

  absenceOf(sessionId: string): Absence | undefined {
    const state = this.get(sessionId)?.state;
    return state && "client" in state && state.name !== "placeholder" ? state : undefined;
  }
}

/**
 * Returns what a snapshot has of an absence, or nothing for a player whom the next process must not know. `hook` is the
 * last one that has been called, and `mustRepeat` is whether the next process must call it again.
 */
export function saveAbsence(
  absence: Absence,
  unjoined: Seat["unjoined"],
  hook: LeaveHook | undefined,
  mustRepeat: boolean,
): Partial<Session> | undefined {
  const { code } = absence;
  const awaitedCode = "reconnection" in absence ? absence.awaitedCode : undefined;
  switch (absence.name) {
    case "dropped":
      return { until: absence.since, hook, unjoined };
    case "held":
      return { until: absence.until, awaitedCode, hook, unjoined };
    case "leaving":
    case "expired":
      if (mustRepeat) return { until: 0, awaitedCode, hook, code };
      return hook === "onLeave" ? undefined : { until: 0, code };
  }
}
