// The listener for WebSockets that other processes forward to this one.
//
// It has its own port, because the public one may be shared by several processes, use TLS or be a Unix socket, and
// because only here can the client's address be taken from a header without letting clients set it.
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import { type AddressInfo, type Socket, isIP } from "node:net";

import { createError } from "../../errors.js";
import { ACCEPTED, type Upgrade, restoreRequest } from "./protocol.js";
import { splitAddress } from "./routes.js";

/** The entry process has already applied the application's limit. This one only bounds memory. */
const MAX_HEADER_BYTES = Math.max(128 * 1024, 2 * http.maxHeaderSize);

/** How long a connection may take to send its request. */
const REQUEST_TIMEOUT_MS = 10_000;

/** The clients of many rooms arrive at once when a process leaves. The operating system may lower this. */
const BACKLOG = 4096;

/** The application's side of the listener. */
export interface LocalRooms {
  /** Whether the room that the request names is running in this process. */
  has(upgrade: Upgrade): boolean;
  /** Passes the connection to the Colyseus transport. */
  accept(upgrade: Upgrade): void;
}

export class ForwardingListener {
  readonly secret = randomBytes(16).toString("hex");
  readonly #server = http.createServer({
    maxHeaderSize: MAX_HEADER_BYTES,
    headersTimeout: REQUEST_TIMEOUT_MS,
    requestTimeout: REQUEST_TIMEOUT_MS,
  });

  constructor(rooms: LocalRooms) {
    this.#server.on("request", (request: http.IncomingMessage) => request.socket.destroy());
    this.#server.on("upgrade", (request: http.IncomingMessage, socket: Socket, head: Buffer) => {
      const upgrade = { request, socket, head };
      socket.on("error", () => socket.destroy());
      if (restoreRequest(upgrade, this.secret) && rooms.has(upgrade)) {
        socket.write(Buffer.of(ACCEPTED));
        rooms.accept(upgrade);
      } else {
        socket.destroy();
      }
    });
  }

  /** Binds the first free port of `ip:port` or `ip:first-last`, and resolves with it. */
  async listen(address: string): Promise<number> {
    const { host, first, last } = parseListenAddress(address);
    for (let port = first; ; port++) {
      try {
        // Without `exclusive`, the workers of the `cluster` module would share one port.
        await once(this.#server.listen({ host, port, exclusive: true, backlog: BACKLOG }).unref(), "listening");
        return (this.#server.address() as AddressInfo).port;
      } catch (caught) {
        const error = caught as NodeJS.ErrnoException;
        if (error.code === "EADDRINUSE" && port < last) continue;
        throw createError(
          "NOSTART",
          `could not listen for forwarded WebSockets on ${address} (${error.message}); set the option \`listen\` of forwardWebSockets to a local address with a free port`,
        );
      }
    }
  }

  onError(listener: (error: Error) => void): void {
    this.#server.on("error", listener);
  }

  /** Stops listening. Accepted connections belong to the transport, and stay open. */
  close(): void {
    this.#server.close();
  }
}

export function parseListenAddress(address: unknown): { host: string; first: number; last: number } {
  const [host, ports] = splitAddress(typeof address === "string" ? address : "");
  const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(ports) ?? [];
  const range = { host, first: Number(first), last: Number(last) };
  if (isIP(host) && range.first <= range.last && range.last <= 65_535) return range;
  throw createError(
    "BADOPTION",
    `the option \`listen\` of forwardWebSockets must be an ip:port or a port range such as "0.0.0.0:7960-7969", not ${JSON.stringify(address)}`,
  );
}
