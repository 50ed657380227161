// Whether an application uses Redis emitters.
//
// Their packets cannot be fetched again, so with them a gap costs a `missed-packets` event and some sessions. To spare
// the other applications that, a key records that some server has received such a packet.
import { fastPaths } from "../../../native/index.js";
import type { Node } from "../../../node.js";
import type { Settings } from "../../options.js";
import { performance } from "../../../timers.js";

/** How long after its last packet an application still counts as a user. */
const LIFETIME_SECONDS = 30 * 24 * 3_600;

const RENEWAL_INTERVAL_MS = 60_000;

/** Each call of `createAdapter` has its own settings. */
const recordedAt = new WeakMap<Settings, number>();

/** The number is the version of its value. */
const keyOf = ({ application }: Settings): string => `headcount:socket.io:redis-emitters:1:${application}`;

/** Records that this server has received a packet. */
export function recordUse(node: Node, settings: Settings): void {
  const now = performance.now();
  if (now - (recordedAt.get(settings) ?? -Infinity) < RENEWAL_INTERVAL_MS) return;
  recordedAt.set(settings, now);
  // After a failure, a later packet or another server writes it.
  node.presence.setex(keyOf(settings), "1", LIFETIME_SECONDS).catch(() => undefined);
}

export function isUsed(node: Node, settings: Settings): boolean {
  if (settings.redisEmitters !== undefined) return settings.redisEmitters;
  try {
    return recordedAt.has(settings) || fastPaths.get(node.presence.handle, keyOf(settings)) !== null;
  } catch {
    // The node is not ready, or has stopped, so it has no clients that could have missed a packet.
    return false;
  }
}
