// Loopback ports for nodes and servers, which must be known before those bind them.
//
// A port that the system has chosen and that was closed again can be given to any other socket meanwhile. So these are
// below the system's range, and each is reserved against other test processes by keeping the port before it bound.
import { randomInt } from "node:crypto";
import dgram from "node:dgram";
import { type EventEmitter, once } from "node:events";
import net from "node:net";

import { createError } from "../errors.js";

export const HOST = "127.0.0.1";

/** Kubernetes' node ports begin after these, and then the range of Linux. */
const PAIRS = { firstPort: 20_000, count: 5_000 };
const ATTEMPTS = 200;

export interface Reservation {
  port: number;
  release(): Promise<void>;
}

export async function reservePort(): Promise<Reservation> {
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    const port = PAIRS.firstPort + 2 * randomInt(PAIRS.count) + 1;
    const guard = listen(port - 1).unref();
    if ((await emits(guard, "listening")) && (await isFree(port))) return { port, release: () => close(guard) };
    await close(guard);
  }
  throw createError(
    "NOSTART",
    `the test cluster found no free port on ${HOST} from ${String(PAIRS.firstPort)} upwards; allow the tests to listen there, or raise the open file limit`,
  );
}

/** Whether a port can be bound for both TCP and UDP. */
export async function isFree(port: number): Promise<boolean> {
  const sockets = [listen(port), dgram.createSocket("udp4")] as const;
  const bound = Promise.all(sockets.map((socket) => emits(socket, "listening")));
  sockets[1].bind({ port, address: HOST, exclusive: true });
  const results = await bound;
  await Promise.all(sockets.map(close));
  return results.every(Boolean);
}

export async function isListening(port: number): Promise<boolean> {
  const socket = net.connect(port, HOST);
  const isConnected = await emits(socket, "connect");
  socket.destroy();
  return isConnected;
}

const listen = (port: number): net.Server =>
  net.createServer((socket) => socket.destroy()).listen({ port, host: HOST, exclusive: true });

const close = (socket: net.Server | dgram.Socket): Promise<void> =>
  new Promise((resolve) => socket.close(() => resolve()));

/** Whether the event comes before an error. */
const emits = (emitter: EventEmitter, event: string): Promise<boolean> =>
  once(emitter, event).then(
    () => true,
    () => false,
  );
