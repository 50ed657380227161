// Socket.IO's reserved event names.
import { createError } from "../../errors.js";
import { native } from "../../native/index.js";

/** Clients treat an event with one of these names as a malformed packet, and disconnect. */
const RESERVED_BY_CLIENTS = new Set<unknown>(native.reservedEvents());

/** Servers emit these locally, and would mistake a remote one for their own. */
const RESERVED_BY_SERVERS = new Set<unknown>(["connect", "connection", "new_namespace"]);

function check([name]: unknown[], reserved: Set<unknown>): void {
  if (reserved.has(name))
    throw createError("ERR", `the event name ${JSON.stringify(name)} is reserved by Socket.IO; choose another name`);
  if (typeof name !== "string" && typeof name !== "number")
    throw createError("ERR", "an event name must be a string or a number");
}

/** Throws if clients would reject the event. */
export function checkEvent(event: unknown[]): void {
  check(event, RESERVED_BY_CLIENTS);
}

/** Throws if servers may not send the event to each other. */
export function checkServerEvent(event: unknown[]): void {
  check(event, RESERVED_BY_SERVERS);
}
