// The protocol between two processes for one forwarded WebSocket.
//
// The entry process, to which the client is connected, repeats the client's upgrade request with one header in front:
// the target's secret and the client's address. If the target has the room, it replies with `ACCEPTED`, and from then on
// both sides' bytes pass unchanged. Otherwise it closes the connection, and the entry process can try again elsewhere,
// because the client has received nothing yet.
import { timingSafeEqual } from "node:crypto";
import type { IncomingMessage } from "node:http";
import { type Socket, isIPv6 } from "node:net";

const HEADER = "headcount-forwarded";

/** The byte with which a target accepts a connection. */
export const ACCEPTED = 0x06;

/** A WebSocket upgrade, as in the `upgrade` event of an HTTP server. */
export interface Upgrade {
  request: IncomingMessage;
  socket: Socket;
  head: Buffer;
}

/** Returns the room id of a Colyseus client's request, whose URL is `/processId/roomId?sessionId=...`. */
export function parseRoomId({ url = "" }: IncomingMessage): string | undefined {
  const queryStart = url.indexOf("?");
  if (queryStart < 0 || !/[?&]sessionId=/.test(url)) return undefined;
  const [processId = "", roomId = ""] = url.slice(0, queryStart).split("/").slice(-2);
  return /^[\w-]+$/.test(processId) && /^[\w-]+$/.test(roomId) ? roomId : undefined;
}

export const isReconnection = ({ url = "" }: IncomingMessage): boolean => /[?&]reconnectionToken=/.test(url);

export function encodeRequest({ request, socket }: Upgrade, secret: string): Buffer {
  const lines = [
    `${request.method ?? "GET"} ${request.url ?? "/"} HTTP/1.1`,
    `${HEADER}: ${secret},${socket.remoteAddress ?? ""},${String(socket.remotePort ?? "")}`,
  ];
  const { rawHeaders } = request;
  for (let index = 0; index < rawHeaders.length; index += 2) {
    const [name, value] = rawHeaders.slice(index, index + 2) as [string, string];
    if (name.toLowerCase() !== HEADER) lines.push(`${name}: ${value}`);
  }
  return Buffer.from(`${lines.join("\r\n")}\r\n\r\n`, "latin1");
}

/** Makes a forwarded request look as it did at the entry process. Returns `false` if it lacks the secret. */
export function restoreRequest({ request, socket }: Upgrade, secret: string): boolean {
  const [name, value = ""] = request.rawHeaders;
  const [presented = "", address, port] = value.split(",");
  const expectedBytes = Buffer.from(secret);
  const presentedBytes = Buffer.from(presented);
  if (
    name !== HEADER ||
    presentedBytes.length !== expectedBytes.length ||
    !timingSafeEqual(presentedBytes, expectedBytes)
  )
    return false;

  // Node derives `headers` and `headersDistinct` from `rawHeaders` on first use, with the original count.
  Reflect.deleteProperty(request.headers, HEADER);
  request.rawHeaders.splice(0, 2);
  Object.defineProperty(request, "headersDistinct", {
    value: groupHeaders(request.rawHeaders),
    writable: true,
    configurable: true,
  });
  // A client on a Unix socket has no address.
  Object.defineProperties(socket, {
    remoteAddress: { value: address || undefined },
    remotePort: { value: port ? Number(port) : undefined },
    remoteFamily: { value: address ? (isIPv6(address) ? "IPv6" : "IPv4") : undefined },
  });
  return true;
}

/** Replaces Node's getter of `headersDistinct`, which in some releases throws for a header named `constructor`. */
function groupHeaders(rawHeaders: string[]): Record<string, string[]> {
  const groups = Object.create(null) as Record<string, string[]>;
  for (let index = 0; index < rawHeaders.length; index += 2) {
    const [name, value] = rawHeaders.slice(index, index + 2) as [string, string];
    (groups[name.toLowerCase()] ??= []).push(value);
  }
  return groups;
}
