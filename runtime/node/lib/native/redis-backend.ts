// What a node does differently if its backend is Redis.
import { type HeadcountError, createError } from "../errors.js";

/** The features that need a cluster, each with what to use on Redis. */
const ALTERNATIVES = {
  "presence.acknowledged": "plain writes, which resolve when Redis has them",
  "presence.history": "`node.history`",
  "presence.topicsOf": "the player's metadata to store their room",
  "presence.watch": "a channel to announce changes",
  "node.actors": "`node.serve` and `node.ask`",
  "node.forget": "nothing, because a lost server is removed when its lease expires",
  "node.leaderboard": "Redis' sorted sets",
  "node.lock": "`presence.setNx` with an expiry, if a lock that a failover can lose is acceptable",
  "node.matchmaking": "a roster's `tryTrack` to fill rooms",
  "node.proceed": "nothing, because a server waits for no other",
  "node.rooms": "rosters and channels",
  "node.save": "Redis' own persistence",
  HeadcountPresence: "@colyseus/redis-presence and @colyseus/redis-driver",
  createAdapter: "@socket.io/redis-adapter",
};

export type ClusterFeature = keyof typeof ALTERNATIVES;

export function unsupportedError(feature: ClusterFeature): HeadcountError {
  return createError(
    "UNSUPPORTED",
    `${feature} needs a cluster, but the node's backend is Redis; use ${ALTERNATIVES[feature]}, or remove \`backend\``,
  );
}
