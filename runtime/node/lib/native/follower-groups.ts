// The followers of a roster, which share one native stream. `src/follower_groups.rs` describes its items.
import { type Dispatcher, invokeCallback, nextCallId } from "./dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import { type NativeValue, type RosterName, native } from "./index.js";
import { fromJson } from "./json-arguments.js";
import type { RosterSession, RosterUpdate } from "../data/roster.js";
import { type StartedStream, startStream } from "./streams.js";

export type PlayerEntries = [key: string, sessions: RosterSession<unknown>[]][];

/** An update as the native module sends it. */
export interface NativeUpdate extends Omit<RosterUpdate<unknown>, "players"> {
  players: PlayerEntries;
}

interface FollowerListener {
  item: (update: NativeUpdate) => void;
  end?: ((error?: HeadcountError) => void) | undefined;
}

/** It is active once it has received its snapshot. Only then may its keys change. */
export interface StartedFollower extends StartedStream {
  /** Returns `false` if the follower has ended. */
  add(key: string): boolean;
  remove(key: string): void;
}

interface Member extends FollowerListener {
  /** The number of players that it lists. It has none before its snapshot. */
  count: number | undefined;
}

type Change = [key: string, sessions: string | null, hasArrived: boolean, members: number[]];

const groupsOfNodes = new WeakMap<Dispatcher, Map<string, FollowerGroup>>();

export function joinFollowerGroup(
  dispatcher: Dispatcher,
  roster: RosterName,
  keys: string[],
  listener: FollowerListener,
): StartedFollower {
  const groups = groupsOfNodes.get(dispatcher) ?? new Map<string, FollowerGroup>();
  groupsOfNodes.set(dispatcher, groups);
  const group = groups.get(roster.name) ?? new FollowerGroup(dispatcher, roster, groups);
  groups.set(roster.name, group);
  return group.join(keys, listener);
}

class FollowerGroup {
  readonly #dispatcher: Dispatcher;
  readonly #members = new Map<number, Member>();
  readonly #close: () => void;
  readonly #roster: RosterName;
  readonly #opened: Promise<unknown>;
  #stream = 0;
  /** The keys of the members that wait for the stream to open. */
  #waiting: Map<number, string[]> | undefined = new Map();

  constructor(dispatcher: Dispatcher, roster: RosterName, groups: Map<string, FollowerGroup>) {
    this.#dispatcher = dispatcher;
    this.#roster = roster;
    const start = (stream: number): void => native.openFollowerGroup(roster, (this.#stream = stream));
    const end = (error?: unknown): void => this.#end(error as HeadcountError | undefined);
    const stream = startStream(dispatcher, start, { end }, (item) => this.#receive(item));
    this.#opened = stream.active;
    stream.active.then(() => this.#admitWaiting(), end);
    this.#close = () => {
      groups.delete(roster.name);
      stream.end();
    };
  }

  join(keys: string[], { item, end }: FollowerListener): StartedFollower {
    const id = nextCallId();
    const active = this.#dispatcher.waitFor(id);
    this.#members.set(id, { item, end, count: undefined });
    if (this.#dispatcher.isOnRedis) this.#admitWhenCurrent(id, keys);
    else if (this.#waiting) this.#waiting.set(id, keys);
    else this.#admit(id, keys);
    const add = (key: string): boolean => {
      if (!this.#members.has(id)) return false;
      native.followInGroup(this.#stream, id, [key]);
      return true;
    };
    return { active, add, remove: (key) => native.unfollowInGroup(this.#stream, id, key), end: () => this.#leave(id) };
  }

  #admitWaiting(): void {
    for (const [id, keys] of this.#waiting ?? []) this.#admit(id, keys);
    this.#waiting = undefined;
  }

  #admitWhenCurrent(id: number, keys: string[]): void {
    const start = (stream: number): void => native.loadPlayers(this.#roster, keys, stream);
    // It keeps the players in this process's copy until the member follows them.
    const loading = startStream(this.#dispatcher, start, {}, () => {});
    void Promise.all([this.#opened, loading.active])
      .then(
        () => this.#members.has(id) && this.#admit(id, keys),
        (error: unknown) => this.#refuse(id, error),
      )
      .finally(() => loading.end());
  }

  #admit(id: number, keys: string[]): void {
    try {
      native.followInGroup(this.#stream, id, keys);
    } catch (error) {
      this.#refuse(id, error);
    }
  }

  #refuse(id: number, error: unknown): void {
    this.#dispatcher.reject(id, error as HeadcountError);
    this.#leave(id);
  }

  #leave(id: number): void {
    if (!this.#members.delete(id)) return;
    this.#waiting?.delete(id);
    this.#dispatcher.resolve(id);
    if (this.#members.size === 0) this.#close();
    else native.leaveGroup(this.#stream, id);
  }

  #receive(item: NativeValue): void {
    const [snapshotOf, changes] = JSON.parse(item as string) as [number | null, Change[]];
    if (snapshotOf !== null) this.#deliver(snapshotOf, changes);
    else if (changes.length === 1) for (const id of changes[0]?.[3] ?? []) this.#deliver(id, changes);
    else for (const [id, own] of groupByMember(changes)) this.#deliver(id, own);
  }

  #deliver(id: number, changes: Change[]): void {
    // An earlier listener may have ended it.
    const member = this.#members.get(id);
    if (!member) return;
    const snapshot = member.count === undefined;
    const players: PlayerEntries = [];
    const arrived: string[] = [];
    const gone: string[] = [];
    for (const [key, sessions, hasArrived] of changes) {
      if (sessions === null) gone.push(key);
      else players.push([key, fromJson(sessions) as RosterSession<unknown>[]]);
      if (hasArrived) arrived.push(key);
    }
    const count = (member.count = (member.count ?? 0) + arrived.length - gone.length);
    if (snapshot) this.#dispatcher.resolve(id);
    invokeCallback(() => member.item({ snapshot, players, arrived, gone, count }));
  }

  #end(error?: HeadcountError): void {
    for (const [id, { end, count }] of this.#members) {
      if (count === undefined)
        this.#dispatcher.reject(id, error ?? createError("CLOSED", "this node has left the cluster"));
      this.#leave(id);
      if (count !== undefined) invokeCallback(() => end?.(error));
    }
  }
}

function groupByMember(changes: Change[]): Map<number, Change[]> {
  const changesOf = new Map<number, Change[]>();
  for (const change of changes) {
    const [, , , members] = change;
    for (const id of members) {
      const earlier = changesOf.get(id);
      if (earlier) earlier.push(change);
      else changesOf.set(id, [change]);
    }
  }
  return changesOf;
}
