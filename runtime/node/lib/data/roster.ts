// Rosters: who is online, or in a room, across all servers.
import { checkCalls } from "../arguments/check.js";
import { FOLLOWER_ADD, FOLLOWER_REMOVE, ROSTER } from "../arguments/signatures.js";
import type { Dispatcher } from "../native/dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import {
  type NativeUpdate,
  type PlayerEntries,
  type StartedFollower,
  joinFollowerGroup,
} from "../native/follower-groups.js";
import { type NativeValue, type RosterName, native } from "../native/index.js";
import { fromJson } from "../native/json-arguments.js";
import { LazyPromise } from "../native/lazy-promise.js";
import { type ValueOptions, encode, parseOrWarn, parseStored } from "./json-values.js";
import type { CallOptions, Handle } from "../handles.js";
import { untilAborted } from "../native/scope.js";
import { startWatch } from "../native/shared-watches.js";
import { openStream } from "../native/streams.js";
import { type RosterOfflineEvent, type RosterOfflineOptions, handleOfflineEvents } from "./offline-events.js";
import { type RosterGuard, track } from "./tracked.js";

/** One session of a player, such as a browser tab. */
export interface RosterSession<Meta> {
  /** The session's identifier. It reveals neither the session's server nor the time of its login. */
  reference: string;
  /** `null` if the stored value is not valid JSON or `parse` rejects it. The player is listed and counted all the same. */
  meta: Meta | null;
  /** Set if it has lost its connection or its server, and is kept for `reconnectWindow`. It gets no messages. */
  away?: true;
}

/**
 * Players by key, each with at least one session: the connected ones, and then those that are away, each with the latest
 * login first. It has no prototype, so any key is safe to look up.
 */
export type RosterList<Meta> = Record<string, RosterSession<Meta>[]>;

/** Some of a roster's players. */
export interface RosterPage<Meta> {
  players: RosterList<Meta>;
  /** The `after` of the next page, or `null` on the last. */
  next: string | null;
}

/** The changes since the previous update. To keep a list, clear it if `snapshot` is set, insert `players`, and remove `gone`. */
export interface RosterUpdate<Meta> {
  /** `true` in the first update, which lists everyone who is there. */
  snapshot: boolean;
  /** The players who have arrived or changed, each with all of their current sessions. */
  players: RosterList<Meta>;
  /** The keys in `players` that were not there before. */
  arrived: string[];
  /** The players who have no session any more, or are no longer followed. */
  gone: string[];
  /** The number of players in the list after this update. */
  count: number;
}

/** A session that takes a seat in a roster. */
export interface RosterSeat<Meta> extends Omit<RosterGuard<Meta>, "end"> {
  /**
   * Ends the session at once, also after an abort, and resolves with true when the other nodes have freed its seat. It skips those that are
   * unreachable, and overdue ones unless `subscribeWait` is above its default. Resolves with false after
   * `subscribeWait`, in an outage of Redis, or if this node has stopped; the seat may then count as taken for a while. Never rejects.
   * The other nodes are asked only once the result is awaited.
   */
  end(): Promise<boolean>;
}

/** The error of a `resume` that is refused for good. The client should log in only when its player asks for that. */
export type ResumeRefusal = HeadcountError & {
  code: "NOTRESUMED";
  /**
   * - `requested`: its player was kicked within the last hour.
   * - `replaced`: an exclusive login has replaced it within the last hour, or its player has another in this exclusive roster.
   * - `seatLost`: it has lost its seat during the call.
   * - `expired`: it has ended otherwise, has been away for too long, or is unknown.
   */
  reason: "requested" | "replaced" | "seatLost" | "expired";
  kickReason: string | undefined;
};

export interface RosterOptions<Meta> extends ValueOptions<Meta> {
  /**
   * Keeps each session of this object for so many milliseconds after its connection or its server is lost: when its
   * `signal` aborts, or its node leaves, crashes or becomes unreachable. At most 600,000. The session is then `away`, keeps
   * its seat, and all servers list it. It ends early at `end()`, at a `kick`, or when its player logs in again.
   */
  reconnectWindow?: number | undefined;
  /** Makes each session of this object cause an event for `onOffline` once its player has gone. */
  reportOffline?: boolean | undefined;
  /**
   * Allows each player one login: a session of this object ends when its player has a later one on any server, which
   * takes over its seat. Of simultaneous logins, exactly one remains. A login waits until the other nodes have it.
   */
  exclusive?: boolean | undefined;
}

export interface RosterTrackOptions {
  /** Ends the session when it aborts, or makes it away for the roster's `reconnectWindow`. */
  signal?: AbortSignal | undefined;
}

export interface RosterWatchOptions {
  /** Ends the updates when it aborts. */
  signal?: AbortSignal | undefined;
  /** Called when the node stops. */
  end?: (error?: HeadcountError) => void;
}

/** A watch of some players, which can be added and removed. */
export interface RosterFollower extends Handle {
  /** Follows one more player. If they are there, an update has them in `arrived`. */
  add(key: string): void;
  /** Stops following a player. If they are listed, an update has them in `gone`. */
  remove(key: string): void;
}

/**
 * The players in a topic, each with metadata that is stored as JSON. Reads are local. It is cheap to create.
 *
 * ```js
 * const lobby = node.roster("lobby");
 * const me = await lobby.track("alice", { level: 7 }, { signal });
 * await me.update({ level: 8 });
 * await lobby.follow(["bob", "carol"], (update) => console.log(update.arrived, update.gone), { signal });
 * ```
 *
 * When a `signal` aborts, its handles end, and its pending calls reject with the signal's reason and leave nothing
 * behind, except for a write that has begun. After that, `update` and `add` fail with `CLOSED`.
 */
export class Roster<Meta = unknown> {
  readonly name: string;
  readonly #roster: RosterName;
  readonly #dispatcher: Dispatcher;
  readonly #parse: ValueOptions<Meta>["parse"];

  static {
    checkCalls(this.prototype, ROSTER);
  }

  /** @internal */
  constructor(
    roster: Pick<RosterName, "node" | "handle" | "name">,
    dispatcher: Dispatcher,
    options: RosterOptions<Meta>,
  ) {
    this.name = roster.name;
    // A spread with further properties takes a slow path in V8.
    this.#roster = {
      node: roster.node,
      handle: roster.handle,
      name: roster.name,
      reconnectWindowMs: options.reconnectWindow ?? 0,
      reportsOffline: options.reportOffline ?? false,
      isExclusive: options.exclusive ?? false,
    };
    this.#dispatcher = dispatcher;
    this.#parse = options.parse;
  }

  /** Adds a session for the player `key`, until it is ended or this node stops. */
  async track(key: string, meta: Meta, options: RosterTrackOptions = {}): Promise<RosterGuard<Meta>> {
    const { node, handle, reconnectWindowMs, reportsOffline, isExclusive } = this.#roster;
    const start = (call: number) =>
      reconnectWindowMs > 0 || reportsOffline || isExclusive
        ? native.tryTrack(this.#roster, key, encode(meta), undefined, call)
        : native.trackInRoster(node, handle, this.name, key, encode(meta), call);
    return (await this.#track(key, options, start)) as RosterGuard<Meta>;
  }

  /**
   * Like `track`, but resolves with `null` if the roster already has `limit` other players. A player's further sessions
   * take no seat. Thousands can call at once.
   *
   * In a cluster, the leader decides. A call rejects with `TRYAGAIN` if that has not answered within `homeWait`, and at
   * once if there can be no leader, unless the player already has a seat on this node. If a seat is given away while
   * this node is paused or cut off, its `ended` resolves with `"seatLost"` when the node returns.
   */
  async tryTrack(
    key: string,
    meta: Meta,
    limit: number,
    options: RosterTrackOptions = {},
  ): Promise<RosterSeat<Meta> | null> {
    const start = (call: number) => native.tryTrack(this.#roster, key, encode(meta), limit, call);
    const session = await this.#track(key, options, start);
    return session && this.#withConfirmedEnd(session);
  }

  /**
   * Takes over the session that a `token` names, on any server, and resolves with its new guard and its metadata. Call it
   * when a client reconnects by itself: a login starts a visit, and a reconnect can neither start one nor end another.
   *
   * The session may be away or connected. It keeps its metadata, its seat, its token and the time of its login. Its previous
   * guard's `ended` resolves with `"resumed"`. Of simultaneous calls, exactly one guard remains. After an abort, the
   * session is unchanged or away.
   *
   * It rejects with a {@link ResumeRefusal} if the visit is over. After any other error, the client can try again.
   */
  async resume(
    key: string,
    token: string,
    options: RosterTrackOptions = {},
  ): Promise<{ guard: RosterSeat<Meta>; meta: Meta | null }> {
    let meta: Meta | null = null;
    const accept = (result: NativeValue): void => {
      if (Array.isArray(result)) throw refusal(result as string[]);
      if (typeof result === "string") meta = this.#decodeMeta(fromJson(result));
    };
    const session = await this.#track(key, options, (call) => native.resume(this.#roster, key, token, call), accept);
    if (!session) throw createError("CLOSED", "this node has left the cluster");
    return { guard: this.#withConfirmedEnd(session), meta };
  }

  /**
   * Stores one value for the whole roster, such as a party's mode, which `node.rosters` lists. It can have up to
   * 4 KiB of JSON, and the last write wins. It rejects with `EMPTYROSTER` if the roster has no session. The info is deleted when no session
   * can return, and a later roster of this name does not inherit it.
   */
  async setInfo(info: unknown, options: CallOptions = {}): Promise<void> {
    await untilAborted(
      options.signal,
      this.#query((call) => native.setRosterInfo(this.#roster, encode(info), call)),
    );
  }

  #withConfirmedEnd(session: RosterGuard<Meta>): RosterSeat<Meta> {
    const endSession = session.end.bind(session);
    const confirm = async (): Promise<boolean> => {
      try {
        await this.#dispatcher.call((call) => native.waitForReplication(this.#roster.handle, call));
        return true;
      } catch {
        return false;
      }
    };
    const end = (): Promise<boolean> => {
      endSession();
      // The confirmation costs a round trip with every node.
      return new LazyPromise(confirm);
    };
    return Object.assign(session, { end });
  }

  /** Only a resume has `accept`. Its session lingers also if the call is aborted. */
  async #track(
    key: string,
    options: RosterTrackOptions,
    start: (call: number) => NativeValue,
    accept?: (result: NativeValue) => void,
  ): Promise<RosterGuard<Meta> | null> {
    let hasResolved = false;
    const lingering = {
      accept,
      mayLinger: () => hasResolved || accept !== undefined,
      endDropped: (reference: string) => native.endDropped(this.#roster, key, reference),
    };
    const session = await this.#dispatcher.signals.run(options.signal, (scope) =>
      track(this.#dispatcher, this.#roster.handle, scope, start, encode, lingering),
    );
    hasResolved = true;
    return session as RosterGuard<Meta> | null;
  }

  /**
   * Ends all sessions of a player on all servers, also those that are away, and resolves with how many this node listed.
   * Their `ended` resolves with `"requested"`, on a paused server when it resumes. A later login is spared. A `reason` of up
   * to 123 bytes becomes their `kickReason`.
   */
  async kick(key: string, options: { reason?: string | undefined } & CallOptions = {}): Promise<number> {
    const kicking = this.#query<number>((call) => native.rosterKick(this.#roster, key, options.reason ?? "", call));
    return untilAborted(options.signal, kicking);
  }

  /**
   * Calls `handler` for each player who has been offline for `after`. Call it on several servers, with the same delay: one
   * at a time gets the events, and another takes over within about ten seconds of a crash.
   *
   * A player who was tracked with `reportOffline` and stays away is reported at least once, and without faults exactly
   * once. With faults, events can repeat, or be about a player whose server is paused or cut off, so make the handler
   * idempotent. If it throws or rejects, the event returns after a second, and if it does not settle, after 30 s. Up to
   * 256 calls run at once. An abort or a leave waits up to 2 s for them.
   */
  async onOffline(
    handler: (event: RosterOfflineEvent<Meta>) => unknown,
    options: RosterOfflineOptions,
  ): Promise<Handle> {
    const handle = (event: RosterOfflineEvent<unknown>) => handler({ ...event, meta: this.#decodeMeta(event.meta) });
    return handleOfflineEvents(this.#dispatcher, this.#roster, handle, options);
  }

  /** Resolves with a player's sessions in the order of a list, or with none if the player is not there. */
  get(key: string, options?: CallOptions): Promise<RosterSession<Meta>[]>;
  async get(key: string): Promise<RosterSession<Meta>[]> {
    return this.#decodeSessions(await this.#query((call) => native.rosterGet(this.#roster, key, call)));
  }

  /** Resolves with all players. For a large roster, prefer `page`. */
  list(options?: CallOptions): Promise<RosterList<Meta>>;
  async list(): Promise<RosterList<Meta>> {
    return this.#decodeList(await this.#query((call) => native.rosterList(this.#roster, call)));
  }

  /**
   * Resolves with the next `size` players in the byte order of their keys: 1 to 10,000, and by default 100. Within the
   * returned object, JavaScript lists integer keys first.
   */
  async page(
    options: { after?: string | null | undefined; size?: number } & CallOptions = {},
  ): Promise<RosterPage<Meta>> {
    const reading = this.#query<[PlayerEntries, string | null]>((call) =>
      native.rosterPage(this.#roster, options.after ?? undefined, options.size ?? 100, call),
    );
    const [players, next] = await untilAborted(options.signal, reading);
    return { players: this.#decodeList(players), next };
  }

  /** Resolves with the number of players. */
  count(options?: CallOptions): Promise<number>;
  async count(): Promise<number> {
    return this.#query((call) => native.rosterCount(this.#roster, call));
  }

  /**
   * Calls `listener` with the players who are there, before it resolves, and then with each change.
   *
   * A process's watches of one roster share their work, and each listener gets its own copy of an update. For a large
   * lobby, prefer one watch that sends each update to all sockets, or give each player a follower.
   */
  async watch(listener: (update: RosterUpdate<Meta>) => void, options: RosterWatchOptions = {}): Promise<Handle> {
    const source = {
      shared: { kind: "roster", topic: this.name },
      open: (stream: number, id: number) => native.watchRoster(this.#roster, stream, id),
    };
    const item = (json: string): void => listener(this.#decodeUpdate(fromJson(json) as NativeUpdate));
    return openStream(this.#dispatcher, options, ({ end }) => startWatch(this.#dispatcher, source, { item, end }));
  }

  /**
   * Like `watch`, but only for some players, such as a friends list. A change costs only its followers. A process's
   * followers of one roster share that work and count as one of `maxWatches`. It rejects if a key is too long for
   * `track`.
   */
  async follow(
    keys: Iterable<string>,
    listener: (update: RosterUpdate<Meta>) => void,
    options: RosterWatchOptions = {},
  ): Promise<RosterFollower> {
    const item = (update: NativeUpdate): void => listener(this.#decodeUpdate(update));
    let follower: StartedFollower;
    const handle = await openStream(this.#dispatcher, options, ({ end }) => {
      follower = joinFollowerGroup(this.#dispatcher, this.#roster, Array.from(keys), { item, end });
      return follower;
    });
    const add = FOLLOWER_ADD.wrap((key: string): void => {
      if (!follower.add(key)) throw createError("CLOSED", "this follower has ended; follow the players again");
    });
    return Object.assign(handle, { add, remove: FOLLOWER_REMOVE.wrap((key: string) => follower.remove(key)) });
  }

  async #query<Result>(start: (call: number) => string | undefined): Promise<Result> {
    return fromJson((await this.#dispatcher.call(start)) as string) as Result;
  }

  #decodeUpdate({ snapshot, players, arrived, gone, count }: NativeUpdate): RosterUpdate<Meta> {
    return { snapshot, players: this.#decodeList(players), arrived, gone, count };
  }

  #decodeList(entries: PlayerEntries): RosterList<Meta> {
    const players = Object.create(null) as RosterList<Meta>;
    for (const [key, sessions] of entries) players[key] = this.#decodeSessions(sessions);
    return players;
  }

  #decodeSessions(sessions: RosterSession<unknown>[]): RosterSession<Meta>[] {
    if (this.#parse) for (const session of sessions) session.meta = parseOrWarn(session.meta, this.#parse, this.name);
    return sessions as RosterSession<Meta>[];
  }

  #decodeMeta(meta: unknown): Meta | null {
    return parseStored(meta, this.#parse, this.name);
  }
}

function refusal([reason = "expired", kickReason]: string[]): HeadcountError {
  const message = `the session cannot be resumed (${reason}); log in again only when the player asks for it`;
  return Object.assign(createError("NOTRESUMED", message), { reason, kickReason });
}
