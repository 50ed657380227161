// Matchmade rooms: each process is a game server whose matches are Colyseus rooms.
//
// The assignment is in the room's options and each player in its seat's auth data, so a durable room takes both along.
//
// A reservation has a *seat token*, with which it works for as long as the seat exists. The SDK sends it as a
// reconnection token. It is derived from the session id, which other players know, and a secret in the room's options.
import { createHmac, randomUUID, timingSafeEqual } from "node:crypto";

import { type HeadcountError, createError } from "../errors.js";
import type { Assignment, AssignmentData, GameServer, ServerMatch } from "../game/game-server.js";
import { checkInteger } from "../native/json-arguments.js";
import { Matchmaking } from "../game/matchmaking.js";
import { hostedRoomOf, isDraining } from "./durable/index.js";
import { type MatchMaker, type Room, isAccepting } from "./durable/internals/core.js";
import { acceptSeatTokens, listingOf, onRemoved, watchSeats } from "./durable/internals/seats.js";
import { warn } from "./warnings.js";
import { setInterval } from "../timers.js";

export interface MatchmadeOptions {
  /** The `matchMaker` that your application imports from Colyseus. */
  matchMaker: object;
  /** The result of `node.matchmaking(kind)`, whose queues fill the rooms. Use one kind for each room class. */
  matchmaking: Matchmaking;
  /**
   * How many of these rooms a process runs at once. By default there is no limit. A process accepts none while it
   * drains or shuts down.
   */
  capacity?: number;
  /**
   * The value, or the list of values, that this process supports of each attribute that a pool compares, such as
   * `{ region: "eu" }`.
   */
  attributes?: Record<string, unknown>;
}

interface Tracked {
  room: Room;
  match: ServerMatch;
  /** Those who have a seat according to the queue, each with its session id if that is known. */
  players: Map<string, string | undefined>;
  /** Returns the auth data of each session that has a seat according to the room. */
  seats: () => Map<string, unknown>;
  /** A room that is restored from a snapshot of release 0.1.4 has none. */
  seatSecret: string | undefined;
}

interface Hooks {
  onCreate?(options: object): unknown;
  onDispose?(): unknown;
}

/** How often the state of Colyseus and the rooms' seats are read. It has no event for an expired reservation. */
const POLL_MS = 250;

const UNLIMITED = 2 ** 31 - 1;

const NOT_FROM_QUEUE =
  "this room is filled by a matchmaking queue; queue the player, and pass the reservation to consumeSeatReservation";

const matches = new WeakMap<object, ServerMatch>();

/**
 * Returns a subclass of a Colyseus room class whose rooms are created and filled by matchmaking queues. Each
 * `client.auth` is `{ player, team }`, and the room's `onAuth` is not called.
 *
 * ```js
 * const matchmaking = (await presence.node).matchmaking("battle");
 * const rooms = { battle: defineRoom(matchmade(Battle, { matchMaker, matchmaking })) };
 * ```
 *
 * - `onCreate` gets the assignment as `options.match`, with `matchId`, `pool`, `teams`, `tickets` and `attributes`. If
 *   it throws or takes five seconds, the players keep their place in the queue. A durable room is saved with its seats
 *   before its players are `matched`.
 * - The first use of a player's reservation, within the room's `seatReservationTimeout`, calls `onJoin`. If the
 *   connection breaks meanwhile, `onJoin` still finishes, and the player counts as dropped.
 * - The reservation also lets the player return, for as long as the room holds the seat. That keeps the session, calls
 *   `onReconnect`, and closes any earlier connection with the code 4002.
 * - A seat is freed when its client has left for good, or its reservation has expired. To remove a player, call
 *   `client.leave()`. To refuse one, throw in `onJoin`.
 * - Clients cannot create the room or join it by themselves. To admit a spectator, call `matchMaker.reserveSeatFor`.
 *
 * Throws `BADOPTION` for an invalid option, or a version of Colyseus before 0.17. See
 * `docs/guides/nodejs/colyseus-matchmaking.md`.
 */
export function matchmade<Class extends abstract new (...args: never[]) => object>(
  roomClass: Class,
  options: MatchmadeOptions,
): Class {
  class Matchmade extends (roomClass as unknown as new () => Hooks) {
    /** Colyseus calls this only for a client's own request to create or join a room. */
    static onAuth(): never {
      throw new Error(NOT_FROM_QUEUE);
    }

    override async onCreate({
      seatSecret,
      ...created
    }: {
      match?: AssignmentData;
      seatSecret?: string;
    }): Promise<void> {
      if (!created.match) throw new Error(NOT_FROM_QUEUE);
      server.track(this as unknown as Room, created.match.matchId, seatSecret);
      // Like the state of a room that has moved, this replaces what `onCreate` sets.
      const wantsBackfill = matchOf(this).storedBackfill();
      await super.onCreate?.(created);
      if (wantsBackfill !== null) matchOf(this).setBackfill(wantsBackfill);
    }

    override async onDispose(): Promise<void> {
      try {
        await super.onDispose?.();
      } finally {
        matches.get(this)?.end();
      }
    }
  }
  const server = new RoomServer(Matchmade, options);
  if (definesOnAuth(roomClass))
    warn(
      `${roomClass.name}.onAuth is not called for players from a queue; authenticate them before you queue them, and remove it`,
    );
  return Object.defineProperty(Matchmade, "name", { value: roomClass.name }) as unknown as Class;
}

/** Whether a class overrides the static or the instance method of Colyseus' `Room`. */
function definesOnAuth(roomClass: object): boolean {
  const parent = Object.getPrototypeOf(roomClass) as object;
  if (parent === Function.prototype) return false;
  return (
    [roomClass, (roomClass as { prototype: object }).prototype].some((owner) => Object.hasOwn(owner, "onAuth")) ||
    definesOnAuth(parent)
  );
}

/**
 * Returns the match of a matchmade room, from `onCreate` on, which has `finish(result)` and `setBackfill(true)`. The
 * match ends with the room at the latest.
 */
export function matchOf(room: object): ServerMatch {
  const match = matches.get(room);
  if (match) return match;
  throw createError(
    "BADOPTION",
    "matchOf needs a room whose class was passed to matchmade, and whose onCreate has begun",
  );
}

/** The game server of one room class. */
class RoomServer {
  readonly #roomClass: object;
  readonly #matchMaker: MatchMaker;
  readonly #matchmaking: Matchmaking;
  readonly #capacity: number;
  readonly #server: GameServer;
  /** By match id. */
  readonly #rooms = new Map<string, Tracked>();
  #isOffering = false;

  constructor(roomClass: object, options: Partial<MatchmadeOptions> = {}) {
    const { matchMaker, matchmaking, capacity = UNLIMITED, attributes = {}, ...others } = options;
    const [unknown] = Object.keys(others);
    if (unknown !== undefined)
      throw createError(
        "BADOPTION",
        `matchmade has no option \`${unknown}\`; its options are matchMaker, matchmaking, capacity and attributes`,
      );
    if (!matchMaker || !("buildSeatReservation" in matchMaker))
      throw createError("BADOPTION", "matchmade needs the option matchMaker, as exported by Colyseus 0.17 or later");
    if (!(matchmaking instanceof Matchmaking))
      throw createError(
        "BADOPTION",
        'matchmade needs the option matchmaking, such as (await presence.node).matchmaking("battle")',
      );
    this.#roomClass = roomClass;
    this.#matchMaker = matchMaker as MatchMaker;
    this.#matchmaking = matchmaking;
    this.#capacity = checkInteger("a capacity", Math.min(capacity, UNLIMITED), 0);
    this.#server = matchmaking.serve({ address: `colyseus/${randomUUID()}`, capacity: 0, attributes }, (assignment) =>
      this.#seat(assignment),
    );
    setInterval(() => this.#poll(), POLL_MS).unref();
  }

  track(room: Room, id: string, seatSecret: string | undefined): void {
    const { match, players } = this.#server.adopt(id);
    matches.set(room, match);
    this.#rooms.set(id, {
      room,
      match,
      players: new Map(players.map((player) => [player, this.#sessionOf(player)])),
      seats: watchSeats(room),
      seatSecret,
    });
    if (seatSecret) {
      const hosted = hostedRoomOf(room);
      hosted?.useSeatTokens();
      acceptSeatTokens(room, hosted !== undefined, (sessionId, token) => isSeatToken(seatSecret, sessionId, token));
    }
    onRemoved(room, () => {
      if (this.#rooms.get(id)?.room !== room) return;
      this.#rooms.delete(id);
      match.release();
    });
  }

  #sessionOf(player: string): string | undefined {
    const status = this.#matchmaking.status(player);
    return status.state === "matched"
      ? (status.reservations?.[player] as { sessionId?: string } | undefined)?.sessionId
      : undefined;
  }

  get #roomName(): string | undefined {
    const isOwn = (klass: object) =>
      klass === this.#roomClass || Object.prototype.isPrototypeOf.call(this.#roomClass, klass);
    return Object.entries(this.#matchMaker.getAllHandlers()).find(([, { klass }]) => isOwn(klass))?.[0];
  }

  #poll(): void {
    const canOffer = isAccepting(this.#matchMaker) && !isDraining(this.#matchMaker) && this.#roomName !== undefined;
    if (canOffer !== this.#isOffering) this.#server.setCapacity(canOffer ? this.#capacity : 0);
    this.#isOffering = canOffer;
    for (const tracked of this.#rooms.values()) {
      // A room that is still being restored lacks its seats.
      if (this.#matchMaker.getLocalRoomById(tracked.room.roomId) === tracked.room) freeSeats(tracked);
    }
  }

  async #seat({ accept, ...match }: Assignment): Promise<void> {
    if (!match.isBackfill)
      await this.#matchMaker.handleCreateRoom(this.#roomName ?? "", { match, seatSecret: randomUUID() });
    const tracked = this.#rooms.get(match.matchId);
    if (!tracked) throw new Error("its room has ended or moved");
    const { room, seatSecret } = tracked;
    const reserve = async (player: string, team: number) => {
      const reservation = await this.#matchMaker.reserveSeatFor(listingOf(room), {}, { player, team });
      return [
        player,
        { ...reservation, ...(seatSecret && { reconnectionToken: seatToken(seatSecret, reservation.sessionId) }) },
      ] as const;
    };
    try {
      await room.lock();
      const reservations = await Promise.all(
        match.tickets.flatMap(({ players, team }) => players.map((player) => reserve(player, team))),
      );
      // A crash would lose seats that are in no snapshot.
      await hostedRoomOf(room)?.tokenIssued();
      await accept(Object.fromEntries(reservations));
      for (const [player, { sessionId }] of reservations) tracked.players.set(player, sessionId);
    } catch (error) {
      if (!match.isBackfill) await room.disconnect();
      throw error;
    }
  }
}

const seatToken = (secret: string, sessionId: string): string =>
  createHmac("sha256", secret).update(sessionId).digest("base64url");

/** A client may omit either value. */
function isSeatToken(secret: string, sessionId: unknown, token: unknown): boolean {
  if (typeof sessionId !== "string" || typeof token !== "string") return false;
  const [given, expected] = [Buffer.from(token), Buffer.from(seatToken(secret, sessionId))];
  return given.length === expected.length && timingSafeEqual(given, expected);
}

/** Frees the seats of the players who have left, never came, or were lost in a failover. */
function freeSeats({ match, players, seats: readSeats }: Tracked): void {
  const seats = readSeats();
  const seated = new Set([...seats.values()].map((auth) => (auth as { player?: unknown } | undefined)?.player));
  for (const [player, sessionId] of players) {
    // The room may have replaced `client.auth`.
    if (seated.has(player) || (sessionId !== undefined && seats.has(sessionId))) continue;
    players.delete(player);
    match.removePlayer(player).catch((error: unknown) => {
      if ((error as HeadcountError).code !== "CLOSED") warn(`a seat in the match ${match.id} was not freed`, error);
    });
  }
}
