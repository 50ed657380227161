// WebSocket forwarding: any Colyseus process accepts any client, so that all processes can share one public address.
import http, { type IncomingMessage } from "node:http";
import https from "node:https";
import net from "node:net";

import { createError } from "../../errors.js";
import { readOptions } from "../../option-values.js";
import { HeadcountDriver } from "../driver/index.js";
import { ForwardingListener, parseListenAddress } from "./listener.js";
import { type Upgrade, isReconnection, parseRoomId } from "./protocol.js";
import { ForwardingRouter } from "./router.js";
import { announce, withdraw } from "./routes.js";
import { unsupportedBuild } from "../peers.js";
import { HeadcountPresence } from "../presence/index.js";
import { isLegacyColyseus } from "../version.js";
import { warn } from "../warnings.js";

export interface ForwardingOptions {
  /**
   * The `ip:port`, or a range such as `"0.0.0.0:7960-7969"`, on which this process accepts forwarded connections from
   * the others. They connect to that port at the node's advertised IP address. Default: that address and any free port.
   *
   * Set it if a firewall separates the processes, or if the node's `advertise` address is not the machine's own. A
   * container must publish the port under the same number. The traffic is not encrypted.
   */
  listen?: string;
  /** How long a client may wait for its room's process, in milliseconds. Default 10,000. */
  timeout?: number;
  /** How many clients may wait in this process at once. Further ones get the HTTP status 503. Default 10,000. */
  maxWaiting?: number;
  /** How long a shutdown waits for the last messages of forwarded clients, in milliseconds. Default 5,000. */
  drainTimeout?: number;
}

const DEFAULTS = { timeout: 10_000, maxWaiting: 10_000, drainTimeout: 5_000 };

/** The longest delay of a timer. */
const MAX_OPTION = 2 ** 31 - 1;

/** Bun 1.3 discards what is written to the socket of an upgrade, and 1.4.0 then fails the handshake. */
const MIN_BUN_VERSION = "1.5";

/** The members of a Colyseus server that forwarding uses. Its declaration marks the last two as protected. */
interface ServerInternals {
  options?: { presence?: unknown; driver?: unknown; publicAddress?: string };
  driver?: unknown;
  _onTransportReady?: PromiseLike<{ server?: unknown; protocol?: string }>;
}

const forwardingServers = new WeakSet<object>();
const forwardingDrivers = new WeakSet<HeadcountDriver>();

/** @internal Whether the clients of this driver's server can follow a room to another process. */
export const isForwarding = (driver: HeadcountDriver): boolean => forwardingDrivers.has(driver);

/**
 * Makes a Colyseus server forward each WebSocket to the process that has its room. Call it in every process, before
 * `listen`. The server must use a `HeadcountPresence`, a `HeadcountDriver` and the default WebSocket transport.
 *
 * ```js
 * const server = defineServer({ rooms, presence, driver: new HeadcountDriver(presence) });
 * await forwardWebSockets(server);
 * await server.listen(2567);
 * ```
 *
 * Resolves once this process accepts forwarded connections. Rejects with `BADOPTION` or `NOSTART`. Forwarding ends when
 * the server shuts down.
 *
 * It needs Colyseus 0.17 or later, and Bun 1.5 or later if you run on Bun. It does nothing under the development
 * server of `colyseus/vite`.
 *
 * The process that a client connects to, its *entry process*, routes a WebSocket by the room id in its URL. It handles
 * WebSockets without one, and all HTTP requests, itself.
 *
 * - If the room runs in the entry process, the connection is direct.
 * - If it runs elsewhere, the bytes are relayed over one TCP connection for each client, with backpressure.
 * - If it is moving, or its process is down, the client waits. After `timeout`, it gets the HTTP status 503, and a
 *   reconnecting SDK tries again.
 * - If it is not listed, Colyseus rejects the client after one second with "seat reservation expired".
 *
 * A forwarded client gets the close code 4010 when its entry process shuts down. It gets 1006 if either process
 * crashes, or if the room is restored elsewhere while its process is unreachable.
 */
export async function forwardWebSockets(
  server: { options?: object; transport: unknown },
  options: ForwardingOptions = {},
): Promise<void> {
  const { listen, ...limits } = checkOptions(options);
  if (isLegacyColyseus)
    throw createError(
      "BADOPTION",
      "forwardWebSockets needs Colyseus 0.17 or later; with an earlier version, give each process its own publicAddress",
    );
  const { presence, driver, publicAddress } = (server as ServerInternals | undefined)?.options ?? {};
  if (!(presence instanceof HeadcountPresence && driver instanceof HeadcountDriver)) {
    throw createError(
      "BADOPTION",
      "forwardWebSockets needs a Colyseus server whose options include a HeadcountPresence and a HeadcountDriver",
    );
  }
  // The development server of `colyseus/vite` is a single process, and replaces the presence and the driver.
  const { driver: activeDriver = driver, _onTransportReady: transportReady } = server as ServerInternals;
  // With Colyseus 0.17, it is only a configuration.
  if (!("listen" in server) && !transportReady) return;
  if (typeof transportReady?.then !== "function") throw unsupportedBuild("@colyseus/core", "Server._onTransportReady");
  if (activeDriver !== driver) return;
  if (forwardingServers.has(server))
    throw createError("BADOPTION", "forwardWebSockets was already called for this server; call it once");
  forwardingServers.add(server);

  const { server: httpServer, protocol = "ws" } = await transportReady;
  if (!isNodeServer(httpServer) || !protocol.startsWith("ws")) {
    throw createError(
      "BADOPTION",
      "forwardWebSockets needs a WebSocket transport on a Node HTTP server, such as @colyseus/ws-transport; with other transports, set publicAddress instead",
    );
  }
  const { bun } = process.versions;
  if (bun !== undefined && bun.localeCompare(MIN_BUN_VERSION, "en", { numeric: true }) < 0) {
    throw createError(
      "BADOPTION",
      `forwardWebSockets needs Bun ${MIN_BUN_VERSION} or later, not ${bun}; upgrade Bun, or give each process its own publicAddress`,
    );
  }
  if (publicAddress)
    warn(
      `clients connect to the publicAddress ${publicAddress}, and so bypass the address that forwardWebSockets lets all processes share; remove publicAddress`,
    );
  const { shared } = presence;
  const node = await presence.node;
  const listings = await driver.listings();
  const emit = httpServer.emit.bind(httpServer) as (event: string | symbol, ...args: unknown[]) => boolean;

  const local = {
    processId: () => shared.processId,
    has({ request }: Upgrade): boolean {
      const roomId = parseRoomId(request);
      // Colyseus subscribes to a room's topic for exactly as long as the room can take clients.
      if (roomId === undefined || !shared.topics.has(`$${roomId}`)) return false;
      // The room would close the connection at once, and lose what the client has sent on it.
      if (isReconnection(request) && driver.durableRooms?.isLeaving(roomId)) return false;
      // A process that was paused may still have a durable room that has since moved.
      const listing = listings.peek(roomId);
      return !listing?.durable || listing.processId === shared.processId;
    },
    accept: ({ request, socket, head }: Upgrade) => void emit("upgrade", request, socket, head),
  };

  const listener = new ForwardingListener(local);
  const port = await listener.listen(listen ?? node.me().address.replace(/\d+$/, "0"));
  listener.onError((error) => warn("could not accept a forwarded WebSocket", error));
  const isSuspended = (roomId: string): boolean => driver.durableRooms?.isSuspended(roomId) ?? false;
  const router = new ForwardingRouter({ node, listings, local, isSuspended, ...limits });
  if (!publicAddress) forwardingDrivers.add(driver);

  // An event listener could not keep the transport's own listener from completing the handshake.
  httpServer.emit = (event: string | symbol, ...args: unknown[]): boolean => {
    const roomId = event === "upgrade" ? parseRoomId(args[0] as IncomingMessage) : undefined;
    if (roomId === undefined) return emit(event, ...args);
    const [request, socket, head] = args as [IncomingMessage, net.Socket, Buffer];
    router.route({ request, socket, head }, roomId);
    return true;
  };

  const announceAs = (processId: string): void => {
    try {
      announce(node, processId, port, listener.secret);
    } catch (error) {
      warn("could not announce this process; clients cannot be forwarded to it", error);
    }
  };
  if (shared.processId === undefined) shared.events.once("processId", announceAs);
  else announceAs(shared.processId);

  const close = (): void => {
    router.close();
    listener.close();
  };
  node.once("end", close);
  shared.events.once("shutdown", () => {
    node.off("end", close);
    listener.close();
    shared.draining = router.drain();
    // If this fails, the node has stopped, which also removes the announcement.
    if (shared.processId !== undefined) withdraw(node, shared.processId).catch(() => undefined);
  });
}

/** On Bun, HTTP servers do not inherit from `net.Server`. */
const isNodeServer = (server: unknown): server is net.Server =>
  [net.Server, http.Server, https.Server].some((type) => server instanceof type);

function checkOptions(options: ForwardingOptions): typeof DEFAULTS & { listen: string | undefined } {
  const {
    listen,
    timeout = DEFAULTS.timeout,
    maxWaiting = DEFAULTS.maxWaiting,
    drainTimeout = DEFAULTS.drainTimeout,
    ...others
  } = readOptions("forwardWebSockets", options);
  const [unknown] = Object.keys(others);
  if (unknown !== undefined)
    throw createError(
      "BADOPTION",
      `forwardWebSockets has no option \`${unknown}\`; its options are listen, timeout, maxWaiting and drainTimeout`,
    );
  for (const [name, value] of Object.entries({ timeout, maxWaiting, drainTimeout })) {
    if (!Number.isSafeInteger(value) || value < 1 || value > MAX_OPTION)
      throw createError(
        "BADOPTION",
        `the option \`${name}\` of forwardWebSockets must be an integer from 1 to ${String(MAX_OPTION)}, not ${JSON.stringify(value)}`,
      );
  }
  if (listen !== undefined) parseListenAddress(listen);
  return { listen, timeout, maxWaiting, drainTimeout };
}
