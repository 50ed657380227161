// Followed tickets: those that wait while their players are followed, whichever processes do that.
//
// Each is a detached ticket, which any node can renew or resume under its id. Its arguments are stored in an expiring
// key of each player, which that player's followers keep alive. The first player's followers renew the ticket for as
// long as all those keys have it.
import { randomUUID } from "node:crypto";

import { type HeadcountError, createError } from "../errors.js";
import type { MatchStatus, Matchmaking } from "./matchmaking.js";
import type { Ending, Presence } from "../data/presence.js";
import { toJson } from "../native/json-arguments.js";
import { clearTimeout, setTimeout } from "../timers.js";
import { warnRarely } from "../warnings.js";

/** A detached ticket leaves the queue ten seconds after its last renewal. */
const RENEWAL_INTERVAL_MS = 2_000;

/** How long a player may be without a follower. A ticket's outcome is kept for longer, so it never gets a second match. */
const TTL_SECONDS = 20;

/** The failures that players cause, and see in their status. */
const ORDINARY_FAILURES = ["CANCELLED", "DECLINED", "REPLACED"];

interface StoredTicket {
  pool: object;
  ticket: { players: string[] };
}

type TicketState = MatchStatus | { state: "failed"; code: string; message: string };

const isWaiting = ({ state }: TicketState): boolean => state === "queued" || state === "readyCheck";

/** @internal */
export class FollowedTickets {
  readonly #matchmaking: Matchmaking;
  readonly #presence: Presence;

  constructor(matchmaking: Matchmaking, presence: Presence) {
    this.#matchmaking = matchmaking;
    this.#presence = presence;
  }

  /** All writes begin at once, so that they are ordered with a later `cancel`. */
  async add(stored: StoredTicket): Promise<void> {
    const id = randomUUID();
    const json = toJson(stored);
    const writes = this.#keysOf(stored).flatMap((key) => [
      this.#presence.hset(key, id, json),
      this.#presence.expire(key, TTL_SECONDS),
    ]);
    try {
      await Promise.all([...writes, this.#submit(id, stored)]);
    } catch (error) {
      // If this fails too, the keys expire.
      await this.#remove(id, stored).catch(() => undefined);
      throw error;
    }
    // The queue may refuse it so soon that no follower sees a change.
    const check = async (): Promise<unknown> => (await this.#isKept(id, stored)) && this.#submit(id, stored);
    setTimeout(
      () => void check().catch((error: unknown) => report(stored.ticket.players[0] as string, error)),
      RENEWAL_INTERVAL_MS,
    ).unref();
  }

  /** Keeps a player's tickets from being resumed. Resolves with whether there were any. */
  async forget(player: string): Promise<boolean> {
    const tickets = await this.#ticketsOf(player);
    await Promise.all(tickets.map(([id, stored]) => this.#remove(id, stored)));
    return tickets.length > 0;
  }

  /** Keeps a player's tickets alive. It must be given each status, because it has no timer while there is no ticket. */
  keep(player: string): Ending & { update(status: MatchStatus): void } {
    let timer: NodeJS.Timeout | undefined;
    const update = (status: MatchStatus): void => {
      clearTimeout(timer);
      const next = (timer = setTimeout(update, RENEWAL_INTERVAL_MS, status).unref());
      this.#renew(player).then(
        (hasTickets) => {
          if (!hasTickets && !isWaiting(status)) clearTimeout(next);
        },
        (error: unknown) => (isClosed(error) ? clearTimeout(next) : report(player, error)),
      );
    };
    return { update, end: () => clearTimeout(timer) };
  }

  /** Resolves with whether the player has stored tickets. */
  async #renew(player: string): Promise<boolean> {
    const tickets = await this.#ticketsOf(player);
    for (const [id, stored] of tickets) {
      if (!(await this.#isKept(id, stored))) continue;
      await this.#presence.expire(this.#key(player), TTL_SECONDS);
      if (stored.ticket.players[0] === player) await this.#submit(id, stored);
    }
    return tickets.length > 0;
  }

  async #isKept(id: string, stored: StoredTicket): Promise<boolean> {
    return (await Promise.all(this.#keysOf(stored).map((key) => this.#presence.hexists(key, id)))).every(Boolean);
  }

  /** Starts, renews or resumes a ticket, or removes it if it has ended. */
  async #submit(id: string, stored: StoredTicket): Promise<void> {
    const outcome = await this.#matchmaking.call<TicketState>("queue", [
      id,
      JSON.stringify(stored.pool),
      toJson(stored.ticket),
    ]);
    if (isWaiting(outcome)) return;
    await this.#remove(id, stored);
    if (outcome.state === "failed" && !ORDINARY_FAILURES.includes(outcome.code))
      throw createError(outcome.code, outcome.message);
  }

  async #remove(id: string, stored: StoredTicket): Promise<void> {
    await Promise.all(this.#keysOf(stored).map((key) => this.#presence.hdel(key, id)));
  }

  async #ticketsOf(player: string): Promise<[id: string, stored: StoredTicket][]> {
    return Object.entries(await this.#presence.hgetall(this.#key(player))).map(([id, json]) => [
      id,
      JSON.parse(json) as StoredTicket,
    ]);
  }

  #keysOf({ ticket }: StoredTicket): string[] {
    return ticket.players.map((player) => this.#key(player));
  }

  #key(player: string): string {
    // As in the other keys of a kind, so that the first colon after it ends it.
    const kind = this.#matchmaking.kind.name.replaceAll("%", "%25").replaceAll(":", "%3A");
    return `headcount:followed:1:${kind}:${player}`;
  }
}

const isClosed = (error: unknown): boolean => (error as HeadcountError).code === "CLOSED";

function report(player: string, error: unknown): void {
  if (!isClosed(error))
    warnRarely(
      `ticket not kept: ${(error as HeadcountError).code}`,
      `could not keep the player ${JSON.stringify(player)} in the queue: ${(error as Error).message}`,
    );
}
