// One session for each account, and the online status of friends.
import type { Dispatcher } from "../native/dispatcher.js";
import { type Data, native } from "../native/index.js";
import type { Ending, Others } from "../data/presence.js";
import { Guard, openStream } from "../native/streams.js";

/** An account's session. The account is online until `end` is called or the node stops. */
export class PlayerSession implements Ending {
  /** Resolves when a later login replaces the session, or this node stops. It does not resolve after `end`. */
  readonly ended: Promise<"replaced" | "nodeStopped">;
  readonly #guard: Guard;

  /** @internal */
  constructor(guard: Guard) {
    this.#guard = guard;
    this.ended = guard.ended.then((isReplaced) => (isReplaced ? "replaced" : "nodeStopped"));
  }

  /** Whether this is still the account's session. */
  get isCurrent(): boolean {
    return this.#guard.isValid;
  }

  /** Replaces the status that friends see. Does nothing once the session has ended. */
  setStatus(status: Data): void {
    native.setStatus(this.#guard.stream, status);
  }

  /** Logs out. */
  end(): void {
    this.#guard.release();
  }
}

/** The players of the cluster. */
export class Players {
  readonly #node: number;
  readonly #dispatcher: Dispatcher;

  /** @internal */
  constructor(node: number, dispatcher: Dispatcher) {
    this.#node = node;
    this.#dispatcher = dispatcher;
  }

  /** Starts a session, and ends the account's earlier session on any node. `status` is what friends see. */
  async login(account: string, status: Data = ""): Promise<PlayerSession> {
    this.#dispatcher.requireCluster("node.players");
    const guard = new Guard(this.#dispatcher);
    await guard.acquire((stream) => native.login(this.#node, account, status, stream));
    return new PlayerSession(guard);
  }

  /** Returns those of the accounts that are online, each with its status. */
  online(accounts: string[]): Map<string, string> {
    this.#dispatcher.requireCluster("node.players");
    return new Map(native.online(this.#node, accounts));
  }

  /** Calls `listener` with each status change, starting with the accounts that are online. `null` means offline. */
  async follow(
    accounts: string[],
    listener: (account: string, status: string | null) => void,
    callbacks: Pick<Others, "end"> = {},
  ): Promise<Ending> {
    this.#dispatcher.requireCluster("node.players");
    return openStream(
      this.#dispatcher,
      (stream) => native.followPlayers(this.#node, accounts, stream),
      callbacks,
      (item) => listener(...(item as [string, string | null])),
    );
  }
}
