// The replicated list of a namespace's servers, filtered by application.
//
// A server writes its record before it lists itself, and deletes it afterwards, so a listed server without a record is
// old. Old servers ignore `key`, and belong to every application. Changes are only a signal to read the replica again.
import { nextCallId } from "../../native/dispatcher.js";
import { fastPaths, native } from "../../native/index.js";
import type { Ending, Presence } from "../../data/presence.js";
import { tryDecode } from "../protocol/codec.js";
import { recordsKey, serversKey } from "../protocol/names.js";
import { RUN_ID_BYTES } from "./node-inbox.js";
import type { Server, Servers } from "./servers.js";
import { tryOrWarn } from "../warnings.js";

/** Follows the node name in the ids of all but the first server on a node. Node names cannot contain it. */
export const ID_SEPARATOR = "/";

export interface ServerRecord {
  application: string;
  runId: string;
}

export interface ServerListListener {
  joined(name: string, server: Server): void;
  /** A server has closed, or its node has left or is down. */
  left(server: Server): void;
  /** A server of another application has been found. */
  foreign(runId: string): void;
  /** The node has stopped, and all servers have been removed. */
  stopped(): void;
  /** Any server has been added or removed. */
  changed(): void;
}

function parseRecord(text: string | null): ServerRecord | undefined {
  const record = tryDecode(text ?? "null") as Partial<ServerRecord> | null | undefined;
  return typeof record?.application === "string" &&
    typeof record.runId === "string" &&
    record.runId.length === RUN_ID_BYTES
    ? (record as ServerRecord)
    : undefined;
}

export class ServerList {
  /** The ids of the servers of other applications. */
  readonly foreign = new Set<string>();
  readonly #presence: Presence;
  readonly #serversKey: string;
  readonly #recordsKey: string;
  readonly #own: ServerRecord;
  readonly #servers: Servers;
  readonly #listener: ServerListListener;
  /** The id under which this server is listed, or is about to be. */
  #ownId: string | undefined;

  constructor(
    presence: Presence,
    namespace: string,
    id: string,
    own: ServerRecord,
    servers: Servers,
    listener: ServerListListener,
  ) {
    this.#presence = presence;
    this.#serversKey = serversKey(namespace);
    this.#recordsKey = recordsKey(namespace);
    this.#ownId = id;
    this.#own = own;
    this.#servers = servers;
    this.#listener = listener;
  }

  /** Whether a server of version 0.1.5 or earlier is listed. */
  get hasOldServers(): boolean {
    return [...this.#servers.others.values()].some(({ isOld }) => isOld);
  }

  /** Follows the list, until the results are ended. */
  watch(): Promise<Ending>[] {
    const callbacks = { gap: () => tryOrWarn(() => this.refresh()), end: () => this.#removeAll() };
    return [this.#serversKey, this.#recordsKey].map((key) =>
      this.#presence.watch(
        key,
        ({ field }) => tryOrWarn(() => this.refresh(field === null ? undefined : [field])),
        callbacks,
      ),
    );
  }

  /** Lists this server. */
  async add(): Promise<void> {
    const [owned, id] = [this.#presence.owned(), this.#ownId as string];
    await owned.hset(this.#recordsKey, id, JSON.stringify(this.#own));
    await owned.sadd(this.#serversKey, id);
  }

  /** Removes this server at once, so that another can take its id. */
  async remove(): Promise<void> {
    const id = this.#ownId as string;
    this.#ownId = undefined;
    // These fail if the node has left, but then its ephemeral entries are already gone.
    await Promise.allSettled([this.#presence.srem(this.#serversKey, id), this.#presence.hdel(this.#recordsKey, id)]);
  }

  /** Whether the replica lists a server now. The changes that have been reported lag behind it. */
  has(id: string): boolean {
    return fastPaths.sismember(this.#presence.handle, this.#serversKey, id);
  }

  /** Reads these servers from the replica, or all. It does not wait, so that a broadcast can follow at once. */
  refresh(ids: Iterable<string> = this.#allIds()): void {
    for (const id of ids) if (id !== this.#ownId) this.#refreshServer(id);
    this.#listener.changed();
  }

  #allIds(): Set<string> {
    const listed = native.run(this.#presence.handle, ["SMEMBERS", this.#serversKey], nextCallId()) as string[];
    return new Set([...listed, ...this.#servers.others.keys(), ...this.foreign]);
  }

  #refreshServer(id: string): void {
    const read = (): ServerRecord | undefined =>
      parseRecord(fastPaths.hget(this.#presence.handle, this.#recordsKey, id));
    // The record of a leaving server may be gone after the check, and that of a joining server absent before it.
    const [earlier, isListed] = [read(), this.has(id)];
    const record = read() ?? earlier;
    const known = this.#servers.others.get(id);
    if (known && !(isListed && record?.runId === (known.isOld ? undefined : known.runId)))
      this.#removeServer(id, known);
    this.foreign.delete(id);
    if (!isListed) return;
    if (record && record.application !== this.#own.application) {
      this.foreign.add(id);
      this.#servers.forget(id);
      this.#listener.foreign(record.runId);
    } else if (!this.#servers.others.has(id)) {
      const [node = id] = id.split(ID_SEPARATOR);
      this.#listener.joined(id, this.#servers.add(id, node, record?.runId));
    }
  }

  #removeServer(id: string, server: Server): void {
    this.#servers.remove(id);
    this.#listener.left(server);
  }

  /** Removes all other servers, because the node has left the cluster. */
  #removeAll(): void {
    const servers = [...this.#servers.others.values()];
    this.#servers.clear();
    for (const server of servers) this.#listener.left(server);
    this.#listener.stopped();
  }
}
