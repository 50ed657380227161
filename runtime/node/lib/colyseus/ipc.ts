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

export const replyTopicOf = (requestId: string): string => `ipc:${requestId}`;

/** Returns the id of a message that has the shape of a request. */
export const requestIdOf = (data: unknown): string | undefined => (Array.isArray(data) && typeof data[1] === "string" ? data[1] : undefined);

/**
 * Whether Colyseus subscribes to requests or to a reply. The topic alone does not tell, because an application may use
 * `p:ann` or `ipc:broadcast`. Both callbacks name `IpcProtocol.SUCCESS`, of which a minifier keeps the property.
 */
export const isIpcSubscription = (topic: string, callback: Function): boolean => /^(p:|\$|ipc:[\w-]{9}$)/.test(topic) && callback.toString().includes(".SUCCESS");

/** How long to wait for a new room, which is listed shortly before it subscribes to requests. */
const NEW_ROOM_TIMEOUT_MS = 200; // ms

/** Colyseus considers a process dead if this request fails, so keep retrying: its link may be about to connect. */
const HEALTH_CHECK = "healthcheck";

export function parseRequest(topic: string, data: unknown): IpcRequest | undefined {
  const id = requestIdOf(data);
  if (id === undefined || !/^(p:|\$)/.test(topic)) return undefined;
  const [method] = data as unknown[];
  return { replyTopic: replyTopicOf(id), timeout: method === HEALTH_CHECK ? Infinity : topic.startsWith("$") ? NEW_ROOM_TIMEOUT_MS : 0 };
}
