// Sends each client to the process that its room's listing names, and holds it while that process cannot take it.
import type { Node } from "../../node.js";
import { ForwardedConnection, refuse } from "./connection.js";
import type { LocalRooms } from "./listener.js";
import type { Upgrade } from "./protocol.js";
import { type Route, findRoute } from "./routes.js";
import type { ListingIndex } from "../driver/listing-index.js";
import { warn } from "../warnings.js";
import { clearInterval, nextTurn, performance, setImmediate, setInterval, sleep } from "../../timers.js";

/** How often the listings of waiting clients are checked. */
const WAITING_CHECK_INTERVAL_MS = 20;

/** How often established connections are checked for a failed target. */
const TARGET_CHECK_INTERVAL_MS = 100;

/** How long to wait for a missing listing, which may still be replicating. Colyseus then rejects the client itself. */
const UNLISTED_TIMEOUT_MS = 1_000;

/** The least time between two warnings of one kind. A failure usually affects many clients at once. */
const WARNING_INTERVAL_MS = 10_000;

export interface RouterOptions {
  node: Node;
  listings: ListingIndex;
  local: LocalRooms & { processId(): string | undefined };
  /** Whether a durable room waits for a missing persistent node. */
  isSuspended(roomId: string): boolean;
  timeout: number;
  maxWaiting: number;
  drainTimeout: number;
}

export class ForwardingRouter {
  readonly #options: RouterOptions;
  readonly #waiting = new Set<ForwardedConnection>();
  readonly #established = new Map<ForwardedConnection, Route>();
  readonly #warnedAt = new Map<string, number>();
  readonly #targetTimer: NodeJS.Timeout;
  #waitingTimer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(options: RouterOptions) {
    this.#options = options;
    // The check runs after pending I/O, so that the last bytes of a process that has left are passed on first.
    this.#targetTimer = setInterval(
      () => setImmediate(() => this.#guarded(() => this.#checkTargets())),
      TARGET_CHECK_INTERVAL_MS,
    ).unref();
  }

  route(upgrade: Upgrade, roomId: string): void {
    const { local, maxWaiting } = this.#options;
    if (local.has(upgrade)) {
      local.accept(upgrade);
    } else if (this.#isClosed) {
      refuse(upgrade, "this process is shutting down");
    } else if (this.#waiting.size >= maxWaiting) {
      this.#warn(
        "full",
        `refusing clients, because ${String(maxWaiting)} are already waiting for their rooms; see the option \`maxWaiting\` of forwardWebSockets`,
      );
      refuse(upgrade, "too many clients are waiting for their rooms");
    } else {
      this.#hold(upgrade, roomId);
    }
  }

  #hold(upgrade: Upgrade, roomId: string): void {
    const connection: ForwardedConnection = new ForwardedConnection(upgrade, roomId, {
      established: (route) => {
        this.#waiting.delete(connection);
        this.#established.set(connection, route);
      },
      closed: () => {
        this.#waiting.delete(connection);
        this.#established.delete(connection);
      },
    });
    this.#waiting.add(connection);
    this.#waitingTimer ??= setInterval(
      () => this.#guarded(() => this.#checkWaiting()),
      WAITING_CHECK_INTERVAL_MS,
    ).unref();
    this.#guarded(() => this.#advance(connection, performance.now(), new Map()));
  }

  #checkWaiting(): void {
    const now = performance.now();
    const routes = new Map<string, Route | undefined>();
    for (const connection of this.#waiting) this.#advance(connection, now, routes);
    if (this.#waiting.size > 0) return;
    clearInterval(this.#waitingTimer);
    this.#waitingTimer = undefined;
  }

  /** Takes the next step for a waiting client. `routes` caches the routes by process id during one check. */
  #advance(connection: ForwardedConnection, now: number, routes: Map<string, Route | undefined>): void {
    const { node, listings, local, timeout } = this.#options;
    if (connection.upgrade.socket.destroyed) return;
    const processId = listings.peek(connection.roomId)?.processId;
    if (processId !== undefined) connection.listedAt = now;
    const isUnknownRoom =
      connection.listedAt === connection.arrivedAt &&
      now - connection.arrivedAt >= Math.min(UNLISTED_TIMEOUT_MS, timeout);

    if (isUnknownRoom || local.has(connection.upgrade)) {
      this.#waiting.delete(connection);
      local.accept(connection.detach());
    } else if (now - connection.arrivedAt >= timeout) {
      this.#waiting.delete(connection);
      this.#warn(
        "timeout",
        `refused a client of the room ${connection.roomId} after ${String(timeout)} ms: ${connection.obstacle}`,
      );
      refuse(connection.detach(), "the room's process is unavailable");
    } else if (processId === undefined) {
      connection.obstacle = "the room is no longer listed";
    } else if (this.#options.isSuspended(connection.roomId)) {
      connection.obstacle = "the room is waiting for a persistent node that has not restarted";
    } else if (processId === local.processId()) {
      connection.retarget(processId);
      connection.obstacle = "the room is listed for this process, but is not running here";
    } else {
      connection.retarget(processId);
      if (!routes.has(processId)) routes.set(processId, findRoute(node, processId));
      const route = routes.get(processId);
      if (route) connection.attempt(route, now);
      else
        connection.obstacle = `its process ${processId} is down, or has not called forwardWebSockets, and no other has restored it`;
    }
  }

  /**
   * Closes the connections to a process that is gone, or whose room has moved to another. A paused process or a failed
   * machine does not close them itself, so the clients would not know that they should reconnect.
   */
  #checkTargets(): void {
    if (this.#established.size === 0) return;
    const { node, listings } = this.#options;
    const members = new Map(node.members().map((member) => [member.name, member]));
    for (const [connection, route] of this.#established) {
      const member = members.get(route.member.name);
      const isGone = member?.incarnation !== route.member.incarnation;
      const hasMoved = (listings.peek(connection.roomId)?.processId ?? route.processId) !== route.processId;
      if (isGone || hasMoved) connection.destroy();
    }
  }

  /** Runs a step that reads from the node, which fails only if the node has stopped. */
  #guarded(step: () => void): void {
    if (this.#isClosed) return;
    try {
      step();
    } catch (error) {
      if ((error as { code?: string }).code === "CLOSED") this.close();
      else this.#warn("failure", `could not forward a client: ${String(error)}`);
    }
  }

  #warn(kind: string, message: string): void {
    const now = performance.now();
    if (now - (this.#warnedAt.get(kind) ?? -Infinity) < WARNING_INTERVAL_MS) return;
    this.#warnedAt.set(kind, now);
    warn(message);
  }

  /** Like `close`, but first passes on what the clients have already sent. */
  async drain(): Promise<void> {
    this.#isClosed = true;
    for (const connection of this.#waiting) connection.destroy();
    const drained = Promise.all([...this.#established.keys()].map((connection) => connection.drain()));
    const { drainTimeout } = this.#options;
    // After a stall, timers run before the input that has arrived in the meantime.
    const timedOut = sleep(drainTimeout, undefined, { ref: false }).then(() => nextTurn(true));
    if ((await Promise.race([drained, timedOut])) === true) {
      warn(
        `forwarded clients did not close within ${String(drainTimeout)} ms, so their last messages may be lost; see the option \`drainTimeout\` of forwardWebSockets`,
      );
    }
    this.close();
  }

  /** Closes all forwarded connections, so that their clients reconnect through another process. */
  close(): void {
    this.#isClosed = true;
    clearInterval(this.#targetTimer);
    clearInterval(this.#waitingTimer);
    for (const connection of [...this.#waiting, ...this.#established.keys()]) connection.destroy();
  }
}
