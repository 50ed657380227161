// Requests from an emitter to the one server that acts on its behalf.
import { tryDecode } from "../protocol/codec.js";
import type { Expiring } from "../protocol/messages.js";

/** A selection of sockets within a namespace. No `rooms` means all sockets. */
export interface SocketFilter {
  rooms: string[];
  except: string[];
}

/** An event for clients. `event` is encoded. */
export interface EmitCommand extends SocketFilter {
  type: "emit";
  isVolatile: boolean;
  event: Uint8Array;
}

/** A command in a batch. `disconnect` leaves the connections open. */
export type Command =
  EmitCommand | { type: "serverSideEmit"; event: Uint8Array } | ({ type: "disconnect" } & SocketFilter);

/** An operation of the native module on the selected sockets. `disconnect` closes their connections. */
export interface RoomOperation extends SocketFilter {
  type: "rooms";
  operation: "join" | "leave" | "disconnect" | "fetch";
  args: string[];
}

/** An operation for the servers that are down, which must execute it before the later events. */
export interface HeldOperation extends RoomOperation {
  /** The milliseconds since it was called, which its stamp must not include. */
  age: number;
}

/** Asks for the `socket.data` of the selected sockets on these nodes, which have their short names. */
export interface DataRequest extends SocketFilter {
  nodes: string[];
}

/** The data by socket id, and the number of servers that did not reply. */
export interface DataReply {
  data: [id: string, data: unknown][];
  missing: number;
}

/** Commands that the server executes in order. */
export interface Batch extends Expiring {
  commands: Command[];
  /** Whether to delay the reply until the other servers have executed these commands and all earlier ones. */
  flush: boolean;
  held?: HeldOperation;
  fetch?: DataRequest;
}

function isCommand(value: unknown): boolean {
  const { type, rooms, except, event } = (value ?? {}) as Record<string, unknown>;
  const hasFilter = Array.isArray(rooms) && Array.isArray(except);
  const hasEvent = ArrayBuffer.isView(event);
  return (
    (type === "emit" && hasFilter && hasEvent) ||
    (type === "serverSideEmit" && hasEvent) ||
    (type === "disconnect" && hasFilter)
  );
}

function isBatch({ commands, held, fetch }: Partial<Batch>): boolean {
  return (
    Array.isArray(commands) &&
    commands.every(isCommand) &&
    (!held || ([held.rooms, held.except, held.args].every(Array.isArray) && Number.isSafeInteger(held.age))) &&
    (!fetch || [fetch.rooms, fetch.except, fetch.nodes].every(Array.isArray))
  );
}

/** Decodes and validates a batch. Any application can send a request with the same name. */
export function decodeBatch(bytes: Buffer): Batch {
  const batch = tryDecode(bytes) as Partial<Batch> | null | undefined;
  if (batch && isBatch(batch)) return batch as Batch;
  throw new Error(
    "ignored a malformed emitter request; check that no other application sends requests named headcount:socket.io",
  );
}
