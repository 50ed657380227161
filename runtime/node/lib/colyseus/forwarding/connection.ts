// One client's connection at the entry process: first waiting for its room, then piped to the room's process.
//
// Nothing is read from the client while it waits, and the pipes apply backpressure, so a connection holds no more than
// the buffers of its two sockets.
import { type Socket, connect } from "node:net";

import { FrameTracker, RECONNECT_FRAME } from "./frames.js";
import { ACCEPTED, type Upgrade, encodeRequest } from "./protocol.js";
import type { Route } from "./routes.js";
import { clearTimeout, performance, setTimeout } from "../../timers.js";

/** The delay before a process that has refused a connection is tried again. It doubles with each refusal. */
const RETRY_DELAY_MS = { first: 20, max: 250 };

/** How long one side may take to receive the remaining bytes after the other has closed. */
const LINGER_MS = 5_000;

interface ConnectionEvents {
  /** The room's process has accepted the connection. */
  established(route: Route): void;
  /** The client's socket has closed. */
  closed(): void;
}

export class ForwardedConnection {
  readonly upgrade: Upgrade;
  readonly roomId: string;
  readonly arrivedAt = performance.now();
  /** When the room was last seen in the listings, or else when the client arrived. */
  listedAt = this.arrivedAt;
  /** Why the client is still waiting, for the warning if it times out. */
  obstacle = "the room is not listed";
  readonly #events: ConnectionEvents;
  /** The process that was last tried, and the connection to it while that is open. */
  #processId?: string;
  #upstream: Socket | undefined;
  readonly #frames = new FrameTracker();
  #retryAt = 0;
  #retryDelay = RETRY_DELAY_MS.first;

  constructor(upgrade: Upgrade, roomId: string, events: ConnectionEvents) {
    this.upgrade = upgrade;
    this.roomId = roomId;
    this.#events = events;
    upgrade.socket.on("error", this.destroy).on("end", this.destroy).on("close", this.#onClientClose);
  }

  /**
   * Notes which process has the room now, and abandons an attempt at any other. An attempt at a process that is merely
   * slow continues, because that process would still consume the client's seat on reading the request.
   */
  retarget(processId: string): void {
    if (processId === this.#processId) return;
    this.#processId = processId;
    this.#abandonAttempt();
    this.#retryAt = 0;
    this.#retryDelay = RETRY_DELAY_MS.first;
  }

  /** Connects to the room's process, unless an attempt is in progress or has only just failed. */
  attempt(route: Route, now: number): void {
    if (this.#upstream || now < this.#retryAt) return;
    const target = `${route.member.name} at ${route.host} port ${String(route.port)}`;
    const upstream = connect({ host: route.host, port: route.port, noDelay: true });
    let failure = "does not have the room";
    this.#upstream = upstream;
    this.obstacle = `${target} does not reply`;

    const onFailure = (): void => {
      if (this.#upstream !== upstream) return;
      this.#upstream = undefined;
      this.obstacle = `${target} ${failure}`;
      this.#retryAt = performance.now() + this.#retryDelay;
      this.#retryDelay = Math.min(2 * this.#retryDelay, RETRY_DELAY_MS.max);
    };
    upstream.on("error", (error) => (failure = `is unreachable (${error.message})`)).on("close", onFailure);
    upstream.once("data", (reply: Buffer) => {
      if (reply[0] === ACCEPTED) {
        upstream.off("close", onFailure);
        this.#pipe(upstream, reply.subarray(1));
        this.#events.established(route);
      } else {
        failure = "is not a forwarding listener";
        upstream.destroy();
      }
    });
    upstream.write(encodeRequest(this.upgrade, route.secret));
  }

  #pipe(upstream: Socket, reply: Buffer): void {
    const { socket, head } = this.upgrade;
    socket.off("end", this.destroy).setNoDelay(true).setTimeout(0);
    this.#track(reply);
    if (reply.length > 0) socket.write(reply);
    if (head.length > 0) upstream.write(head);
    socket.pipe(upstream).pipe(socket);
    upstream.on("data", this.#track).on("close", () => closeAfterFlush(socket));
  }

  readonly #track = (chunk: Buffer): void => {
    for (let offset = 0; offset < chunk.length;) offset = this.#frames.advance(chunk, offset);
  };

  /** Gives up the client's socket, so that the local transport can have it. */
  detach(): Upgrade {
    this.#abandonAttempt();
    this.upgrade.socket.off("end", this.destroy).off("close", this.#onClientClose);
    return this.upgrade;
  }

  /**
   * Sends the client a close frame. Its reply follows its last message, and makes the room's process close the
   * connection, at which point this resolves. A TCP half-close would not do, because many balancers end both directions.
   */
  drain(): Promise<void> {
    const { socket } = this.upgrade;
    const upstream = this.#upstream;
    if (!upstream || upstream.destroyed) return Promise.resolve();
    const frames = this.#frames;
    const finishFrame = (chunk: Buffer): void => {
      let offset = 0;
      while (offset < chunk.length && !frames.canInsert) offset = frames.advance(chunk, offset);
      if (offset > 0) socket.write(chunk.subarray(0, offset));
      if (!frames.canInsert) return;
      upstream.off("data", finishFrame);
      if (!frames.hasClosed) socket.write(RECONNECT_FRAME);
    };
    upstream.unpipe(socket).off("data", this.#track).on("data", finishFrame).resume();
    finishFrame(Buffer.alloc(0));
    return new Promise((resolve) => upstream.once("close", () => resolve()));
  }

  /** Closes the connection as a network failure would, after which the SDK reconnects. */
  readonly destroy = (): void => {
    this.#abandonAttempt();
    this.upgrade.socket.destroy();
  };

  readonly #onClientClose = (): void => {
    if (this.#upstream) closeAfterFlush(this.#upstream);
    this.#upstream?.removeAllListeners("data");
    this.#events.closed();
  };

  #abandonAttempt(): void {
    this.#upstream?.destroy();
    this.#upstream = undefined;
  }
}

/** Refuses an upgrade with a status that makes the SDK retry if it is reconnecting. */
export function refuse({ socket }: Upgrade, reason: string): void {
  socket.on("error", () => socket.destroy());
  socket.write(
    `HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: ${String(Buffer.byteLength(reason))}\r\n\r\n${reason}`,
  );
  closeAfterFlush(socket);
}

/** Closes a socket once its peer has read everything, and discards what the peer still sends. */
function closeAfterFlush(socket: Socket): void {
  if (socket.destroyed) return;
  const timer = setTimeout(() => socket.destroy(), LINGER_MS).unref();
  socket.once("close", () => clearTimeout(timer));
  socket.unpipe().end().resume();
}
