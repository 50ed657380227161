// Cold start: the rooms that a process finds without a host are *suspended* while a persistent node is missing, because
// that node's file may hold newer snapshots.
//
// Each process decides this for itself. A write to a suspended room's listing could bring back one that the missing
// node has deleted.
import type { Node } from "../../node.js";
import { warn } from "../warnings.js";
import type { Claim, RoomStore } from "./store.js";

const TIMEOUT_MS = 60_000;

/** The hash whose fields are the names of the persistent nodes. A field with a space is not a name. */
const PERSISTENT_NODES_KEY = "headcount:disks";

export class ColdStart {
  readonly #node: Node;
  readonly #store: RoomStore;
  readonly #deadline = performance.now() + TIMEOUT_MS;
  /** The suspended rooms' claims, by their text. */
  readonly #suspended: Map<string, Claim>;

  private constructor(node: Node, store: RoomStore, claims: Claim[]) {
    this.#node = node;
    this.#store = store;
    this.#suspended = new Map(claims.map((claim) => [claim.text, claim]));
  }

  static async begin(node: Node, store: RoomStore, claims: Claim[]): Promise<ColdStart> {
    const coldStart = new ColdStart(node, store, claims);
    await coldStart.update();
    if (coldStart.#suspended.size > 0) await coldStart.#warn();
    return coldStart;
  }

  get secondsLeft(): number {
    return Math.max(1, Math.ceil((this.#deadline - performance.now()) / 1000));
  }

  suspends(claim: Claim | undefined): boolean {
    return claim !== undefined && this.#suspended.has(claim.text);
  }

  /** Ends the wait if it is over, and for each room whose host is running and so has its latest snapshot. */
  async update(): Promise<void> {
    if (this.#suspended.size === 0) return;
    const hosts = await this.#store.hosts();
    for (const { text, term } of this.#suspended.values()) if (term !== null && hosts.has(term)) this.#suspended.delete(text);
    if (performance.now() >= this.#deadline || !this.#node.stats().presence.disks_absent) this.#suspended.clear();
  }

  async #warn(): Promise<void> {
    const present = new Set(this.#node.members().flatMap(({ name, state }) => (state === "gone" ? [] : [name])));
    const missing = Object.keys(await this.#node.presence.hgetall(PERSISTENT_NODES_KEY)).filter((name) => !present.has(name) && !name.includes(" "));
    const commands = missing.map((name) => `\`npx headcount ask ${this.#node.me().address} FORGET ${name}\``).join(" and ");
    warn(`durable rooms wait up to ${String(TIMEOUT_MS / 1000)} s for missing persistent nodes, whose files may be newer; start ${missing.join(" and ")}, or, for a node that will not return, run ${commands}`);
  }
}
