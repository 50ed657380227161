// Browsing: the occupied rosters with a prefix, each with its count and its info.
import { checkCalls } from "../arguments/check.js";
import { ROSTERS } from "../arguments/signatures.js";
import type { CallOptions, Handle } from "../handles.js";
import type { Dispatcher } from "../native/dispatcher.js";
import { type NativeValue, type RosterName, native } from "../native/index.js";
import { fromJson } from "../native/json-arguments.js";
import { untilAborted } from "../native/scope.js";
import { openStream, startStream } from "../native/streams.js";
import { type ValueOptions, parseStored } from "./json-values.js";
import type { RosterWatchOptions } from "./roster.js";

/** An occupied roster. */
export interface Listing<Info> {
  /** The number of its players, which includes those who are away. */
  count: number;
  /** `null` if it has none, or if `parse` rejects it. */
  info: Info | null;
}

/** Some of the rosters with a prefix. */
export interface ListingPage<Info> {
  /** By their whole names. It has no prototype, so any name is safe to look up. */
  rosters: Record<string, Listing<Info>>;
  /** The `after` of the next page, or `null` on the last. */
  next: string | null;
}

/** The changes since the previous update. To keep a list, clear it if `snapshot` is set, insert `rosters`, and remove `gone`. */
export interface ListingUpdate<Info> {
  /** `true` in the first update, which lists all rosters. */
  snapshot: boolean;
  /** The rosters that are new, or whose count or info has changed. */
  rosters: Record<string, Listing<Info>>;
  /** The names in `rosters` that were not there before. */
  arrived: string[];
  /** The rosters that have no session any more. */
  gone: string[];
  /** The number of rosters in the list after this update. */
  count: number;
}

type Entries = [name: string, listing: Listing<unknown>][];

type NativeUpdate = [snapshot: boolean, rosters: Entries, arrived: string[], gone: string[], count: number];

/**
 * The rosters whose names begin with a prefix and that have a session. It is cheap to create.
 *
 * ```js
 * await node.roster("party:7").setInfo({ mode: "ranked" });
 * await node.rosters("party:").watch((update) => console.log(update.rosters, update.gone), { signal });
 * ```
 *
 * On Redis, `get` takes a round trip. The other calls keep a copy of all these listings in this process, so use few prefixes
 * there, and end them with a colon.
 */
export class Rosters<Info = unknown> {
  readonly #prefix: RosterName;
  readonly #dispatcher: Dispatcher;
  readonly #parse: ValueOptions<Info>["parse"];

  static {
    checkCalls(this.prototype, ROSTERS);
  }

  /** @internal */
  constructor(
    prefix: Pick<RosterName, "node" | "handle" | "name">,
    dispatcher: Dispatcher,
    options: ValueOptions<Info>,
  ) {
    this.#prefix = { ...prefix, reconnectWindowMs: 0, reportsOffline: false, isExclusive: false };
    this.#dispatcher = dispatcher;
    this.#parse = options.parse;
  }

  /** Resolves with one roster, by its whole name, or with `null` if it has no session or another prefix. */
  get(name: string, options?: CallOptions): Promise<Listing<Info> | null>;
  async get(name: string): Promise<Listing<Info> | null> {
    const listing = await this.#query<Listing<unknown> | null>((call) => native.listing(this.#prefix, name, call));
    return listing && this.#decode(listing);
  }

  /** Resolves with all of them, by their whole names. If they are many, prefer `page`. */
  list(options?: CallOptions): Promise<Record<string, Listing<Info>>>;
  async list(): Promise<Record<string, Listing<Info>>> {
    return this.#decodeAll(await this.#query((call) => native.listings(this.#prefix, call)));
  }

  /** Resolves with the next `size` rosters in the byte order of their names: 1 to 10,000, and by default 100. */
  async page(
    options: { after?: string | null | undefined; size?: number } & CallOptions = {},
  ): Promise<ListingPage<Info>> {
    const reading = this.#query<[Entries, string | null]>((call) =>
      native.listingPage(this.#prefix, options.after ?? undefined, options.size ?? 100, call),
    );
    const [rosters, next] = await untilAborted(options.signal, reading);
    return { rosters: this.#decodeAll(rosters), next };
  }

  /** Calls `listener` with the rosters that are there, before it resolves, and then with those that have changed. */
  async watch(listener: (update: ListingUpdate<Info>) => void, options: RosterWatchOptions = {}): Promise<Handle> {
    const start = (stream: number): void => native.watchListings(this.#prefix, stream);
    const item = (json: NativeValue): void => {
      const [snapshot, rosters, arrived, gone, count] = fromJson(json as string) as NativeUpdate;
      listener({ snapshot, rosters: this.#decodeAll(rosters), arrived, gone, count });
    };
    return openStream(this.#dispatcher, options, (ends) => startStream(this.#dispatcher, start, ends, item));
  }

  async #query<Result>(start: (call: number) => string | undefined): Promise<Result> {
    return fromJson((await this.#dispatcher.call(start)) as string) as Result;
  }

  #decodeAll(entries: Entries): Record<string, Listing<Info>> {
    const rosters = Object.create(null) as Record<string, Listing<Info>>;
    for (const [name, listing] of entries) rosters[name] = this.#decode(listing);
    return rosters;
  }

  #decode(listing: Listing<unknown>): Listing<Info> {
    return { count: listing.count, info: parseStored(listing.info, this.#parse, this.#prefix.name) };
  }
}
