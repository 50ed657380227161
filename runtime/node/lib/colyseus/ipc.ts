// Colyseus inter-process requests. A request is a message `[method, id, arguments]` to a process or a room, and its
// reply is published on the topic `ipc:id`.

export interface IpcRequest {
  /** The reply topic. */
  replyTopic: string;
  /** How long to wait for a subscriber to appear, in milliseconds. */
  timeout: number;
}

/** The timeout reply for an unanswered request. Colyseus would time out by itself after two seconds. */
export const TIMEOUT_REPLY = JSON.stringify([1, "ipc_timeout"]);

/** Whether this is a reply topic, for which Colyseus has its own timeout. */
export const isReplyTopic = (topic: string): boolean => /^ipc:/.test(topic);

/** How long to wait for a new room, which is listed shortly before it subscribes to requests. */
const NEW_ROOM_TIMEOUT_MS = 200; // ms

/** Colyseus considers a process dead if this request fails, so keep retrying: its link may be about to connect. */
const HEALTH_CHECK = "healthcheck";

export function parseRequest(topic: string, data: unknown): IpcRequest | undefined {
  if (!/^(p:|\$)/.test(topic) || !Array.isArray(data)) return undefined;
  const [method, id] = data as unknown[];
  if (typeof id !== "string") return undefined;
  return { replyTopic: `ipc:${id}`, timeout: method === HEALTH_CHECK ? Infinity : topic.startsWith("$") ? NEW_ROOM_TIMEOUT_MS : 0 };
}
