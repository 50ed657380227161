// Messages between Socket.IO servers.
import {
  type BroadcastFlags,
  type BroadcastOptions,
  type ClusterMessage,
  type ClusterResponse,
  MessageType,
  type Room,
} from "socket.io-adapter";

import { type Encoded, decode, encode, encodeForClients, tryDecode } from "./codec.js";
import { wallTime } from "../../timers.js";

interface Addressed {
  uid: string;
  nsp: string;
}

/** When a request or a transient message is of no use any more, in milliseconds since 1970. */
export interface Expiring {
  /** On its sender's clock. */
  expiresAt?: number | undefined;
  /** On the cluster's clock. Only requests have it. */
  deadline?: number | undefined;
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

/** A run's last position that a server has reached, and the milliseconds since it did. */
export type Progress = [runId: string, position: number, age: number];

/**
 * Sends the current offset (`place`) to a server, so that it knows which packets it lacks. `departed` has the
 * milliseconds since each departed run left. `ended` has the runs whose last position the sender knows. A *farewell*
 * lists the sender's own run there.
 */
export type Greeting = Addressed & {
  type: "greeting";
  data: {
    requestId: typeof GREETING;
    place: string;
    knowsAll: boolean;
    departed: Record<string, number>;
    progress: Progress[];
    ended: string[];
  };
};
export const GREETING = "greeting";

/** Reports lost messages or a departed server. Each server responds by greeting the sender again. */
type Lost = Addressed & { type: "lost"; data: object };

/** Requests the packets between two offsets for a client with these room memberships (`stays`). */
export type MissedRequest = Addressed & {
  type: "missed";
  data: { requestId: string; after: string; until: string; stays: RoomInterval[]; received?: string | undefined };
};

/** `packets` is null if the responding server also lacks some of them. */
type MissedReply = Addressed & { type: "missed-answer"; data: { requestId: string; packets: unknown[][] | null } };

/** Requests a run's numbered messages after a position. */
export type ResendRequest = Addressed & { type: "resend"; data: { runId: string; after: number } };

/** Consecutive messages that follow the one at position `after`, whose age is `age`. Ages are in milliseconds. */
export interface ResentMessages {
  after: number;
  age: number;
  messages: [age: number, bytes: Buffer][];
}

/** Repeats the request. `page` is null if the responding server has no later message. */
export type ResendReply = Addressed & { type: "resent"; data: ResendRequest["data"] & { page: ResentMessages | null } };

/** Takes the position of a message that could not be encoded, was too large, or is a request that must not arrive late. */
type Omitted = Addressed & { type: "omitted"; data: object };

/** A join, leave or disconnect. `stamp` is the cluster's time of the call. Only a local operation has none. */
export type RoomOperation = Addressed &
  (
    | { type: MessageType.SOCKETS_JOIN | MessageType.SOCKETS_LEAVE; data: { rooms: Room[] } }
    | { type: MessageType.DISCONNECT_SOCKETS; data: { close: boolean } }
  ) & { data: { opts: Options; stamp?: number | undefined } };

/** A room operation for one server that is cut off. Unlike the operation itself, it has no position. */
type Held = Addressed & { type: "held"; data: Omit<ClusterMessage, keyof Addressed> };

export type Reply = ClusterResponse | MissedReply | Greeting;
export type Message = (ClusterMessage | Reply | Lost | MissedRequest | ResendRequest | ResendReply | Omitted | Held) &
  Expiring;
export type Unaddressed = Message extends infer Each
  ? Each extends Message
    ? Omit<Each, keyof Addressed>
    : never
  : never;
export type Broadcast = Extract<ClusterMessage, { type: MessageType.BROADCAST }>;

/** The Socket.IO packet type of an event. */
export const EVENT = 2;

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

export const toJson = ({ rooms, except, flags }: BroadcastOptions): Options => ({
  rooms: [...rooms],
  except: [...(except ?? [])],
  flags: flags ?? {},
});

export const fromJson = ({ rooms, except, flags }: Options): BroadcastOptions => ({
  rooms: new Set(rooms),
  except: new Set(except),
  flags,
});

/**
 * The wire format: the sender's run id, the sequence number of its last recoverable packet, the message, and the
 * sender's position, which counts its numbered messages.
 */
export type Envelope = [runId: string, sequence: number, message: Message, position: number];

/** The envelope of the most common message, a plain broadcast of an event. Without keys, it is cheaper to encode and parse. */
type CompactEnvelope = [
  runId: string,
  sequence: number,
  position: number,
  uid: string,
  nsp: string,
  event: unknown[],
  rooms: Room[],
  except: Room[],
  flags: BroadcastFlags,
  expiresAt?: number,
];

/** The sender's positions before and after a message. They are equal unless the message is numbered. */
export interface Positions {
  before: number;
  after: number;
}

const OPERATION_TYPES = new Set<unknown>([
  MessageType.SOCKETS_JOIN,
  MessageType.SOCKETS_LEAVE,
  MessageType.DISCONNECT_SOCKETS,
]);
const NUMBERED_TYPES = new Set<unknown>([...OPERATION_TYPES, MessageType.SERVER_SIDE_EMIT, "omitted"]);

export const isRoomOperation = (message: Message): message is RoomOperation => OPERATION_TYPES.has(message.type);

/** Whether the message has an effect that no server may miss. */
export const isNumbered = (message: Message): boolean =>
  message.type === MessageType.BROADCAST ? !message.data.opts.flags.volatile : NUMBERED_TYPES.has(message.type);

/** Whether the application awaits replies to the message. It is held for a server that is cut off, but not resent. */
export const isRequest = (message: Message): boolean =>
  message.type === MessageType.BROADCAST || message.type === MessageType.SERVER_SIDE_EMIT
    ? message.data.requestId !== undefined
    : message.type === MessageType.FETCH_SOCKETS;

/** Whether the message is a volatile packet or one of the adapter's own requests. It is neither held nor resent. */
export const isTransient = (message: Message): boolean =>
  message.type === MessageType.BROADCAST
    ? Boolean(message.data.opts.flags.volatile)
    : message.type === "missed" || message.type === "resend" || message.type === "lost";

export const isExpired = ({ expiresAt = Infinity }: Expiring): boolean => wallTime() > expiresAt;

/** Encodes the message that takes the position of a request, for servers that miss the request itself. */
export const encodeOmitted = ([runId, sequence, { uid, nsp }, position]: Envelope): Buffer =>
  encode([runId, sequence, { type: "omitted", uid, nsp, data: {} }, position] satisfies Envelope);

export const positionsOf = ([, , message, position]: Envelope): Positions => ({
  before: isNumbered(message) ? position - 1 : position,
  after: position,
});

/** Whether the message is a broadcast to clients that needs no acknowledgement. */
export const isPlainBroadcast = (message: Message): message is Broadcast & Expiring =>
  message.type === MessageType.BROADCAST && message.data.requestId === undefined;

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;
const isOptions = (value: unknown): boolean =>
  isObject(value) && Array.isArray(value["rooms"]) && Array.isArray(value["except"]) && isObject(value["flags"]);
const isListOf = (value: unknown, isItem: (item: unknown[]) => boolean): boolean =>
  Array.isArray(value) && value.every((item) => Array.isArray(item) && isItem(item));
const isTextList = (value: unknown): boolean => Array.isArray(value) && value.every((item) => typeof item === "string");
const isOperation = ({ opts, stamp }: Record<string, unknown>): boolean => isOptions(opts) && Number.isFinite(stamp);
const isProgress = ([runId, position, age]: unknown[]): boolean =>
  typeof runId === "string" && Number.isSafeInteger(position) && Number.isFinite(age);
const isPage = (value: unknown): boolean =>
  isObject(value) &&
  Number.isSafeInteger(value["after"]) &&
  Number.isFinite(value["age"]) &&
  isListOf(value["messages"], ([age, bytes]) => Number.isFinite(age) && Buffer.isBuffer(bytes));

function isMessage(value: unknown): value is Message {
  if (!isObject(value) || typeof value["uid"] !== "string" || typeof value["nsp"] !== "string") return false;
  const { type, data } = value;
  if (type === MessageType.INITIAL_HEARTBEAT || type === MessageType.HEARTBEAT || type === MessageType.ADAPTER_CLOSE)
    return true;
  if (!isObject(data)) return false;
  switch (type) {
    case MessageType.BROADCAST:
      return isOptions(data["opts"]) && isObject(data["packet"]) && Array.isArray(data["packet"]["data"]);
    case MessageType.SOCKETS_JOIN:
    case MessageType.SOCKETS_LEAVE:
      return isOperation(data) && Array.isArray(data["rooms"]);
    case MessageType.DISCONNECT_SOCKETS:
      return isOperation(data);
    case "held":
      return OPERATION_TYPES.has(data["type"]) && isMessage({ ...value, type: data["type"], data: data["data"] });
    case MessageType.BROADCAST_CLIENT_COUNT:
      return Number.isSafeInteger(data["clientCount"]);
    case MessageType.FETCH_SOCKETS:
      return isOptions(data["opts"]);
    case MessageType.SERVER_SIDE_EMIT:
      return Array.isArray(data["packet"]);
    case "greeting":
      return (
        typeof data["place"] === "string" &&
        isObject(data["departed"]) &&
        isListOf(data["progress"], isProgress) &&
        isTextList(data["ended"])
      );
    case "resend":
    case "resent":
      return (
        typeof data["runId"] === "string" &&
        Number.isSafeInteger(data["after"]) &&
        (!data["page"] || isPage(data["page"]))
      );
    case "missed":
      return typeof data["after"] === "string" && typeof data["until"] === "string" && Array.isArray(data["stays"]);
    default:
      return true;
  }
}

/** Encodes a message for other servers. As with the Redis adapter, values that only servers exchange are JSON. */
export function encodeEnvelope(envelope: Envelope): Encoded {
  const [runId, sequence, message, position] = envelope;
  if (isPlainBroadcast(message)) {
    const { packet, opts } = message.data as { packet: Packet; opts: Options };
    const compact: CompactEnvelope = [
      runId,
      sequence,
      position,
      message.uid,
      message.nsp,
      packet.data,
      opts.rooms,
      opts.except,
      opts.flags,
    ];
    if (message.expiresAt !== undefined) compact.push(message.expiresAt);
    if (packet.type === EVENT) return encodeForClients(compact);
  }
  const { type } = message;
  const isForClients = type === MessageType.BROADCAST || type === MessageType.BROADCAST_ACK || type === "missed-answer";
  return isForClients ? encodeForClients(envelope) : encode(envelope);
}

/** Converts a compact envelope to a full one, and returns any other value as it is. */
function expand(value: unknown): unknown {
  if (!Array.isArray(value) || typeof value[2] !== "number") return value;
  const [runId, sequence, position, uid, nsp, data, rooms, except, flags, expiresAt] = value as CompactEnvelope;
  return [
    runId,
    sequence,
    {
      type: MessageType.BROADCAST,
      uid,
      nsp,
      data: { packet: { type: EVENT, data }, opts: { rooms, except, flags } },
      expiresAt,
    },
    position,
  ];
}

/** Decodes and validates a message from another server. Any application can publish to the same topic. */
export function decodeEnvelope(bytes: Encoded): Envelope {
  const value = expand(tryDecode(bytes));
  if (
    Array.isArray(value) &&
    typeof value[0] === "string" &&
    Number.isSafeInteger(value[1]) &&
    isMessage(value[2]) &&
    Number.isSafeInteger(value[3])
  )
    return value as unknown as Envelope;
  throw malformedMessage();
}

export const malformedMessage = (): Error =>
  new Error(
    "ignored a malformed server message; check that no other application publishes to headcount:socket.io topics",
  );

/** Extracts the event from an encoded broadcast. */
export const decodeEvent = (bytes: Buffer): unknown[] =>
  ((expand(decode(bytes)) as Envelope)[2] as Broadcast & { data: { packet: Packet } }).data.packet.data;
