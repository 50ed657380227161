// Colyseus inter-process requests. A request is a message `[method, id, arguments]` to a process or a room, and its
// reply is published on the topic `ipc:id`.

/** The timeout reply for an unanswered request. Colyseus would time out by itself after two seconds. */
export const TIMEOUT_REPLY = JSON.stringify([1, "ipc_timeout"]);

/** Whether this has the form of a reply topic. Every version of Colyseus generates ids of nine characters. */
export const isReplyTopic = (topic: string): boolean => /^ipc:[\w-]{9}$/.test(topic);

/** Matches every reply topic, and a few others. */
export const REPLY_TOPIC_PATTERN = "ipc:?????????";

export const replyTopicOf = (requestId: string): string => `ipc:${requestId}`;

/** Returns the id of a message that has the shape of a request. */
export const requestIdOf = (data: unknown): string | undefined =>
  Array.isArray(data) && typeof data[1] === "string" ? data[1] : undefined;

/** How long to wait for a new room, which is listed shortly before it subscribes to requests. */
const NEW_ROOM_TIMEOUT_MS = 200; // ms

/** Colyseus considers a process dead if this request fails, so keep retrying: its link may be about to connect. */
const HEALTH_CHECK = "healthcheck";

/** A player waits for these, and Colyseus chooses another room if they fail. */
const SEAT_RESERVATIONS: unknown[] = ["_reserveSeat", "_reserveMultipleSeats"];

export interface RequestPolicy {
  /** How long the request waits for a subscriber to appear, in milliseconds. Colyseus may time out sooner. */
  timeout: number;
  /** Whether it also waits for a paused or unlinked process, and for a durable room that is moving. */
  survivesOutage: boolean;
}

export function policyOf(topic: string, [method]: unknown[]): RequestPolicy {
  if (roomIdOf(topic) !== undefined)
    return { timeout: NEW_ROOM_TIMEOUT_MS, survivesOutage: !SEAT_RESERVATIONS.includes(method) };
  // The creation of a room. If it fails, Colyseus creates the room in this process.
  if (topic.startsWith("p:") && method !== HEALTH_CHECK) return { timeout: 0, survivesOutage: false };
  return { timeout: Infinity, survivesOutage: true };
}

/** The topic on which a process receives its requests. */
export const processTopicOf = (processId: string): string => `p:${processId}`;

/** Returns the room that receives its requests on this topic. */
export const roomIdOf = (topic: string): string | undefined => (topic.startsWith("$") ? topic.slice(1) : undefined);
