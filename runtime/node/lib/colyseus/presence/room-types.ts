// The names of the room types that matchmaking has used, which tell its keys and topics from a game's own.
//
// Colyseus counts the requests for a room type in the hash `ch:NAME`, and waits for a new room on the topic
// `concurrent:NAME:FILTER`, or in early releases of 0.16 on the list `l:NAME:FILTER`. Before any of that, it asks the
// driver for an open room of the type.

const COUNT_PREFIX = "ch:";

/** The seconds after which Colyseus lets a count expire. */
const countLifetime = (): number => 2 * Number(process.env.COLYSEUS_MAX_CONCURRENT_CREATE_ROOM_WAIT_TIME || 0.5);

export class RoomTypes {
  readonly #names = new Set<string>();

  add(name: string): void {
    this.#names.add(name);
  }

  /**
   * Another driver than `HeadcountDriver` reports no lookups, so this recognizes the increment by its arguments. The
   * field is empty, or lists the filter as `option:value`.
   */
  addIfCounted(key: unknown, field: unknown, by: unknown, seconds: unknown): void {
    const isFilter = typeof field === "string" && (field === "" || field.includes(":"));
    if (isFilter && by === 1 && hasPrefix(key, COUNT_PREFIX) && seconds === countLifetime())
      this.add(key.slice(COUNT_PREFIX.length));
  }

  isCountKey(key: unknown): boolean {
    return hasPrefix(key, COUNT_PREFIX) && this.#names.has(key.slice(COUNT_PREFIX.length));
  }

  isNewRoomTopic(topic: string): boolean {
    return this.#hasNameAfter("concurrent:", topic);
  }

  isNewRoomList(key: unknown): boolean {
    return this.#hasNameAfter("l:", key);
  }

  #hasNameAfter(prefix: string, text: unknown): boolean {
    return hasPrefix(text, prefix) && [...this.#names].some((name) => text.startsWith(`${name}:`, prefix.length));
  }
}

const hasPrefix = (key: unknown, prefix: string): key is string => typeof key === "string" && key.startsWith(prefix);
