// Messages between Socket.IO servers. Version 0.1.1 servers understand the types of `socket.io-adapter` and ignore all
// others.
import { type BroadcastFlags, type ClusterMessage, type ClusterResponse, MessageType, type Room } from "socket.io-adapter";

import { decode, encode, encodeForClients, tryDecode } from "./codec.js";

interface Addressed {
  uid: string;
  nsp: string;
}

/**
 * A client's membership of a room, between two offsets. `from` is omitted if the client joined long ago, and `until` if
 * it has not left.
 */
export interface RoomInterval {
  room: Room | number;
  from?: string;
  until?: string;
}

/**
 * Sends the current offset (`place`) to a server, so that it knows which packets it lacks. `departed` has the
 * milliseconds since each departed run left; version 0.1.2 servers omit it.
 */
export type Greeting = Addressed & { type: "greeting"; data: { requestId: typeof GREETING; place: string; knowsAll: boolean; departed?: Record<string, number> } };
export const GREETING = "greeting";

/** Reports lost messages or a departed server. Each server responds by greeting the sender again. */
type Lost = Addressed & { type: "lost"; data: object };

/** Requests the packets between two offsets for a client with these room memberships (`stays`). */
export type MissedRequest = Addressed & { type: "missed"; data: { requestId: string; after: string; until: string; stays: RoomInterval[] } };

/** `packets` is null if the responding server also lacks some of them. */
type MissedReply = Addressed & { type: "missed-answer"; data: { requestId: string; packets: unknown[][] | null } };

export type Reply = ClusterResponse | MissedReply | Greeting;
export type Message = ClusterMessage | Reply | Lost | MissedRequest;
export type Unaddressed = Message extends infer Each ? (Each extends Message ? Omit<Each, keyof Addressed> : never) : never;
export type Broadcast = Extract<ClusterMessage, { type: MessageType.BROADCAST }>;

/** A Socket.IO packet. An event has type 2, and has an id if its single recipient is to acknowledge it. */
export interface Packet {
  type: number;
  data: unknown[];
  id?: number;
}

export interface Options {
  rooms: Room[];
  except: Room[];
  flags: BroadcastFlags;
}

/**
 * The wire format: the sender's run id, the sequence number of its last recoverable packet, and the message. Version
 * 0.1.1 servers omit the last element and number every message.
 */
export type Envelope = [runId: string, sequence: number, message: Message, countsPackets?: 1];

/** Whether the message is a broadcast to clients that needs no acknowledgement. */
export const isPlainBroadcast = (message: Message): message is Broadcast => message.type === MessageType.BROADCAST && message.data.requestId === undefined;

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;
const isOptions = (value: unknown): boolean => isObject(value) && Array.isArray(value["rooms"]) && Array.isArray(value["except"]) && isObject(value["flags"]);

function isMessage(value: unknown): value is Message {
  if (!isObject(value) || typeof value["uid"] !== "string" || typeof value["nsp"] !== "string") return false;
  const { type, data } = value;
  if (type === MessageType.INITIAL_HEARTBEAT || type === MessageType.HEARTBEAT || type === MessageType.ADAPTER_CLOSE) return true;
  if (!isObject(data)) return false;
  switch (type) {
    case MessageType.BROADCAST:
      return isOptions(data["opts"]) && isObject(data["packet"]) && Array.isArray(data["packet"]["data"]);
    case MessageType.SOCKETS_JOIN:
    case MessageType.SOCKETS_LEAVE:
      return isOptions(data["opts"]) && Array.isArray(data["rooms"]);
    case MessageType.DISCONNECT_SOCKETS:
    case MessageType.FETCH_SOCKETS:
      return isOptions(data["opts"]);
    case MessageType.SERVER_SIDE_EMIT:
      return Array.isArray(data["packet"]);
    case "greeting":
      return typeof data["place"] === "string" && (data["departed"] === undefined || isObject(data["departed"]));
    case "missed":
      return typeof data["after"] === "string" && typeof data["until"] === "string" && Array.isArray(data["stays"]);
    default:
      return true;
  }
}

/** Encodes a message for other servers. As with the Redis adapter, values that only servers exchange are JSON. */
export function encodeEnvelope(envelope: Envelope): Buffer {
  const [, , { type }] = envelope;
  const isForClients = type === MessageType.BROADCAST || type === MessageType.BROADCAST_ACK || type === "missed-answer";
  return isForClients ? encodeForClients(envelope) : encode(envelope);
}

/** Decodes and validates a message from another server. Any application can publish to the same topic. */
export function decodeEnvelope(bytes: Buffer): Envelope {
  const value = tryDecode(bytes);
  if (Array.isArray(value) && typeof value[0] === "string" && typeof value[1] === "number" && isMessage(value[2])) return value as unknown as Envelope;
  throw new Error("ignored a malformed server message; check that no other application publishes to headcount:socket.io topics");
}

/** Extracts the event from an encoded broadcast. */
export const decodeEvent = (bytes: Buffer): unknown[] => ((decode(bytes) as Envelope)[2] as Broadcast & { data: { packet: Packet } }).data.packet.data;
