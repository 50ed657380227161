// The packets of Redis emitters: socket.io-emitter, @socket.io/redis-emitter, and their ports to other languages.
//
// | channel                   | payload                            | published by                            |
// | KEY#NAMESPACE#[ROOM#]     | MessagePack [id, packet, options]  | all current emitters                    |
// | KEY#emitter               | MessagePack [packet, options]      | socket.io-emitter 0.x, Go and PHP ports |
// | KEY-request#NAMESPACE#    | JSON                               | @socket.io/redis-emitter                |
//
// Namespaces and rooms may contain `#`, so a channel alone does not tell them apart. An event names its own namespace.
import { randomUUID } from "node:crypto";

import type { BroadcastFlags, BroadcastOptions, Room } from "socket.io-adapter";

import { checkEvent, checkServerEvent } from "../../protocol/events.js";
import { EVENT } from "../../protocol/messages.js";
import { MAX_DEPTH, MAX_VALUES, decodeMessagePack } from "./message-pack.js";

/** Old emitters give an event with binary data this type. Socket.IO's encoder now finds such data itself. */
const BINARY_EVENT = 5;

/** The request types that emitters send. */
const [JOIN, LEAVE, DISCONNECT, SERVER_SIDE_EMIT] = [2, 3, 4, 6];

/** The longest request, in bytes. `JSON.parse` has no limits, and this length cannot hold more than `MAX_VALUES`. */
const MAX_REQUEST_BYTES = 2 * MAX_VALUES;

/** A room that no socket is in. Omitting a room instead could leave an empty list, which selects all clients. */
const NO_ROOM = randomUUID();

/** A call of an emitter. Its options select only this server's sockets, because every server receives it. */
export type RedisCall = { namespace: string } & (
  | { type: "emit"; opts: BroadcastOptions; event: unknown[] }
  | { type: "join" | "leave"; opts: BroadcastOptions; rooms: Room[] }
  | { type: "disconnect"; opts: BroadcastOptions; close: boolean }
  | { type: "serverSideEmit"; event: unknown[] }
);

type Fields = Partial<Record<string, unknown>>;

/** One pattern for all channels of an application, because only a single subscription keeps their packets in order. */
export const channelPattern = (key: string): string => `${key.replace(/[*?[\\]/g, "\\$&")}[#\\-][/er]*`;

/** Whether a channel that matches the pattern is one of an emitter, and not of an application with a longer key. */
export const isEmitterChannel = (key: string, channel: string): boolean =>
  /^(#emitter$|#\/|-request#\/)/.test(channel.slice(key.length));

/** Decodes a packet on an emitter's channel. Returns `undefined` for a further copy of one. Throws if it is malformed. */
export function decodePacket(key: string, channel: string, bytes: Buffer): RedisCall | undefined {
  const suffix = channel.slice(key.length);
  // One Python port omits the last `#`.
  if (suffix.startsWith("#")) return decodeEvent(suffix.slice(1) + (suffix.endsWith("#") ? "" : "#"), bytes);
  if (!suffix.endsWith("#")) throw new Error("its channel does not end with #");
  return decodeRequest(suffix.slice("-request#".length, -1), bytes);
}

function decodeEvent(target: string, bytes: Buffer): RedisCall | undefined {
  const value = decodeMessagePack(bytes);
  if (!Array.isArray(value) || value.length < 2 || value.length > 3)
    throw new Error("it is not an array with a packet and its options");
  const { type, data, nsp: namespace = "/" } = fieldsOf(value.at(-2), "packet");
  if ((type !== EVENT && type !== BINARY_EVENT) || !Array.isArray(data)) throw new Error("it is not an event");
  checkEvent(data);
  if (typeof namespace !== "string" || !(target === "emitter#" || target.startsWith(`${namespace}#`)))
    throw new Error("its namespace is not that of its channel");
  const opts = optionsOf(value.at(-1));
  // Some emitters publish the same packet, with all its rooms, on the channel of each room. The first room's copy counts.
  const copy = [...opts.rooms].findIndex((room) => target === `${namespace}#${room}#`);
  return copy > 0 ? undefined : { type: "emit", namespace, opts, event: data };
}

function decodeRequest(namespace: string, bytes: Buffer): RedisCall {
  const { type, opts, rooms, close, data, requestId } = fieldsOf(parseJson(bytes), "request");
  if (type === JOIN || type === LEAVE) {
    const named = roomsOf(rooms).filter((room) => room !== NO_ROOM);
    return { type: type === JOIN ? "join" : "leave", namespace, opts: optionsOf(opts), rooms: named };
  }
  if (type === DISCONNECT) return { type: "disconnect", namespace, opts: optionsOf(opts), close: Boolean(close) };
  if (type !== SERVER_SIDE_EMIT || requestId !== undefined || !Array.isArray(data))
    throw new Error("it is not a request that emitters send");
  checkServerEvent(data);
  if (isDeeperThan(data, MAX_DEPTH)) throw new Error(`it is nested more than ${String(MAX_DEPTH)} levels deep`);
  return { type: "serverSideEmit", namespace, event: data };
}

function parseJson(bytes: Buffer): unknown {
  if (bytes.length > MAX_REQUEST_BYTES) throw new Error(`it has more than ${String(MAX_REQUEST_BYTES)} bytes`);
  try {
    return JSON.parse(bytes.toString());
  } catch {
    throw new Error("it is not valid JSON");
  }
}

function isDeeperThan(value: unknown, depth: number): boolean {
  if (typeof value !== "object" || value === null) return false;
  return depth === 0 || Object.values(value).some((item) => isDeeperThan(item, depth - 1));
}

const isMap = (value: unknown): value is Fields =>
  typeof value === "object" && value !== null && Object.getPrototypeOf(value) === Object.prototype;

function fieldsOf(value: unknown, name: string): Fields {
  if (!isMap(value)) throw new Error(`it has no valid ${name}`);
  return value;
}

function optionsOf(value: unknown): BroadcastOptions {
  const { rooms, except, flags: given } = fieldsOf(value, "options");
  const { volatile, compress } = isMap(given) ? given : ({} as Fields);
  const flags: BroadcastFlags = { local: true, volatile: Boolean(volatile) };
  if (typeof compress === "boolean") flags.compress = compress;
  return { rooms: new Set(roomsOf(rooms)), except: new Set(roomsOf(except)), flags };
}

/** No rooms select all clients, so only the known forms of an empty list count as one. */
function roomsOf(value: unknown): Room[] {
  if ((value ?? "") === "" || (isMap(value) && Object.keys(value).length === 0)) return [];
  if (Array.isArray(value)) return value.map(roomOf);
  throw new Error("its rooms are not a list");
}

/** An application may pass a missing id, or the result of `condition && id`. */
function roomOf(value: unknown): Room {
  if (typeof value === "string" || typeof value === "number") return value as Room;
  if (value === null || value === undefined || typeof value === "boolean") return NO_ROOM;
  throw new Error("one of its rooms is an object");
}
