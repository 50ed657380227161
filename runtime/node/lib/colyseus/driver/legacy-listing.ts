// Room listings for Colyseus 0.15 and 0.16, which call methods of a listing where later versions call the driver.
import { type Listing, type ListingUpdate, applyUpdate } from "./listing.js";
import { warn } from "../warnings.js";

/** The methods of the driver that a listing calls. */
interface ListingStore {
  persist(room: Listing, create?: boolean): Promise<boolean>;
  remove(roomId: string): Promise<boolean>;
}

/** A `copy` is the result of a query. The other states belong to the listing that a room holds. */
type State = "new" | "listed" | "copy" | "removed";

export class LegacyListing implements Listing {
  clients = 0;
  locked = false;
  private = false;
  unlisted = false;
  maxClients = Infinity;
  createdAt = new Date();
  metadata: Listing["metadata"];
  declare name: string;
  declare processId: string;
  /** Colyseus sets it after `onCreate`. */
  declare roomId: string;
  declare publicAddress?: string;
  /** The options named by `filterBy`. */
  [option: string]: unknown;

  readonly #store: ListingStore;
  #state: State;

  constructor(store: ListingStore, fields: Partial<Listing>, state: State) {
    this.#store = store;
    this.#state = state;
    Object.assign(this, fields);
  }

  async save(): Promise<boolean> {
    if (!this.roomId || !this.#isWritable()) return false;
    const isNew = this.#state === "new";
    this.#state = "listed";
    return this.#store.persist(this, isNew);
  }

  async updateOne(operations: ListingUpdate): Promise<boolean> {
    applyUpdate(this, operations);
    return this.#isWritable() && this.#store.persist(this);
  }

  /** Colyseus calls this several times, and by then a new room may have the same id. */
  async remove(): Promise<boolean> {
    if (this.#state === "removed") return false;
    this.#state = "removed";
    return this.#store.remove(this.roomId);
  }

  /** What clients receive. As with `RedisDriver`, it lacks the options named by `filterBy`, which may be passwords. */
  toJSON(): Record<string, unknown> {
    const { clients, createdAt, locked, maxClients, metadata, name, processId, publicAddress, roomId, unlisted } =
      this as Record<string, unknown>;
    return {
      clients,
      createdAt,
      locked,
      maxClients,
      metadata,
      name,
      private: this.private,
      processId,
      publicAddress,
      roomId,
      unlisted,
    };
  }

  /** A listing is removed with the process that wrote it last, so saving a copy could let it outlive its room. */
  #isWritable(): boolean {
    if (this.#state === "copy")
      warn(
        `the listing of the room ${this.roomId} was not saved, because it is the result of a query; let the room change it, for example with matchMaker.remoteRoomCall(roomId, "setMetadata", [metadata])`,
      );
    return this.#state === "new" || this.#state === "listed";
  }
}
