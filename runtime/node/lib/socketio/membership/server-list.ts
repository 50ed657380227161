// The replicated list of a namespace's servers, filtered by application.
//
// Each server has one ephemeral record in a hash. Changes are only a signal to read the replica again.
import { nextCallId } from "../../native/dispatcher.js";
import { fastPaths, native } from "../../native/index.js";
import type { Ending, Presence } from "../../data/presence.js";
import { tryDecode } from "../protocol/codec.js";
import { recordsKey } from "../protocol/names.js";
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
  /** The node has stopped, and all servers have been removed. */
  stopped(): void;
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
  readonly #presence: Presence;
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
    this.#recordsKey = recordsKey(namespace);
    this.#ownId = id;
    this.#own = own;
    this.#servers = servers;
    this.#listener = listener;
  }

  /** Follows the list, until the result is ended. */
  watch(): Promise<Ending> {
    return this.#presence.watch(
      this.#recordsKey,
      ({ field }) => tryOrWarn(() => this.refresh(field === null ? undefined : [field])),
      { gap: () => tryOrWarn(() => this.refresh()), end: () => this.#removeAll() },
    );
  }

  /** Lists this server. */
  async add(): Promise<void> {
    await this.#presence.owned().hset(this.#recordsKey, this.#ownId as string, JSON.stringify(this.#own));
  }

  /** Removes this server at once, so that another can take its id. */
  async remove(): Promise<void> {
    const id = this.#ownId as string;
    this.#ownId = undefined;
    // This fails if the node has left, but then its ephemeral entries are already gone.
    await this.#presence.hdel(this.#recordsKey, id).catch(() => undefined);
  }

  /** Whether the replica lists a server of any application now. The changes that have been reported lag behind it. */
  has(id: string): boolean {
    return this.#read(id) !== undefined;
  }

  /** Reads these servers from the replica, or all. It does not wait, so that a broadcast can follow at once. */
  refresh(ids: Iterable<string> = this.#allIds()): void {
    for (const id of ids) if (id !== this.#ownId) this.#refreshServer(id);
  }

  #allIds(): Set<string> {
    const pairs = native.run(this.#presence.handle, ["HGETALL", this.#recordsKey], nextCallId()) as string[];
    const listed = pairs.filter((_, index) => index % 2 === 0);
    return new Set([...listed, ...this.#servers.others.keys()]);
  }

  #read(id: string): ServerRecord | undefined {
    return parseRecord(fastPaths.hget(this.#presence.handle, this.#recordsKey, id));
  }

  #refreshServer(id: string): void {
    const record = this.#read(id);
    const known = this.#servers.others.get(id);
    if (known && known.runId !== record?.runId) this.#removeServer(id, known);
    if (!record) return;
    if (record.application !== this.#own.application) this.#servers.forget(id);
    else if (!this.#servers.others.has(id)) {
      const [node = id] = id.split(ID_SEPARATOR);
      this.#listener.joined(id, this.#servers.add(id, node, record.runId));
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
