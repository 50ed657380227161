// The table: each fault is injected once, while every interface sends numbered notes to the receiver and a third server.
import { setTimeout } from "node:timers/promises";

const CONFIRMED_JOINS = { rooms: true, hasJoinGaps: true };

/**
 * `from` and `to` name the language of a worker and one of its interfaces. All send messages, unless `onlyCalls`.
 *
 * - `calls`: it also makes calls that the clients acknowledge.
 * - `callsWait`: its calls wait for an outage to end.
 * - `rooms`: it can add clients to rooms and remove them.
 * - `hasJoinGaps`: its join causes a gap for the whole namespace if a node confirms it late. So that this hides no other
 *   gap, the interface also has a row without joins.
 * - `isUnstamped`: its protocol has no time stamps, so its room operations apply in their order of arrival.
 */
export const INTERFACES = {
  "topics in Rust": { from: "rust topics" },
  "topics in Node.js": { from: "node topics" },
  "topics at the Redis port": { from: "node redis" },
  Rooms: { from: "rust rooms", calls: true, rooms: true },
  socketioxide: { from: "rust socketioxide", calls: true, rooms: true },
  "Socket.IO": { from: "node socketio", calls: true, rooms: true },
  "Socket.IO with recovery": { from: "node socketio-recovery", calls: true, rooms: true },
  "Rooms to Socket.IO": { from: "rust rooms", to: "node socketio" },
  "Rooms to Socket.IO, with joins": { from: "rust rooms", to: "node socketio", ...CONFIRMED_JOINS },
  "Socket.IO to Rooms": { from: "node socketio", to: "rust rooms" },
  "Node.js emitter to Socket.IO": { from: "node emitter", to: "node socketio" },
  "Node.js emitter to Socket.IO, with joins": { from: "node emitter", to: "node socketio", ...CONFIRMED_JOINS },
  "Redis emitter to Socket.IO": {
    from: "node redis-emitter",
    to: "node socketio-redis-emitters",
    rooms: true,
    isUnstamped: true,
  },
  "Rust emitter to Rooms": { from: "rust emitter", to: "rust rooms", rooms: true },
  "Rust emitter to socketioxide": { from: "rust emitter", to: "rust socketioxide", rooms: true },
  "Rust emitter to Socket.IO": { from: "rust emitter", to: "node socketio" },
  "Rust emitter to Socket.IO, with joins": { from: "rust emitter", to: "node socketio", ...CONFIRMED_JOINS },
  "Colyseus topics": { from: "node colyseus-topics" },
  "Colyseus room calls": { from: "node colyseus-rooms", calls: true, callsWait: true, onlyCalls: true },
};

/** Long enough for a silent node to be Down, with the default `detection_time`. */
const DOWN_MS = 5_000;
/** Longer than a join waits for other nodes, with the default `subscribe_wait`. */
const JOIN_WAIT_MS = 2_500;

async function pause(cluster, traffic) {
  await cluster.pause("receiver");
  await setTimeout(DOWN_MS);
  await traffic.joinThenLeave();
  await cluster.resume("receiver");
}

async function blockEventLoop(cluster, traffic) {
  const blocked = cluster.block("receiver", DOWN_MS + 2_000);
  await setTimeout(DOWN_MS);
  await traffic.joinThenLeave();
  await blocked;
}

async function breakLink(cluster, traffic) {
  await cluster.breakLinks();
  await traffic.joinThenLeave();
  await cluster.healLinks();
}

/** What a client can expect, besides receiving notes at most once and in order. */
const EVERYTHING = { needsFailed: true, needsGap: false, permitsGap: false, permitsLoss: false };
/** A message may be missing if its sender got an error. */
const ALL_ACCEPTED = { ...EVERYTHING, needsFailed: false };
const EVERYTHING_WITH_GAPS = { ...EVERYTHING, permitsGap: true };
const EVERYTHING_AND_A_GAP = { ...EVERYTHING_WITH_GAPS, needsGap: true };
const ALL_ACCEPTED_OR_GAP = { ...ALL_ACCEPTED, permitsGap: true, permitsLoss: true };

/** For a server that may execute the join while one of its peers cannot confirm it. */
const afterUnconfirmedJoin = ({ hasJoinGaps }) => (hasJoinGaps ? EVERYTHING_WITH_GAPS : EVERYTHING);

/** The links return one by one, and the held join arrives over the first. The third server keeps all its links. */
const BROKEN_LINK = { receiver: afterUnconfirmedJoin, third: EVERYTHING };
/** The third server's join skips both of the receiver's nodes, and each of those may skip the other. */
const STALL = { receiver: afterUnconfirmedJoin, third: afterUnconfirmedJoin };

/**
 * `receiver` and `third` are what the clients of these servers can expect, which may depend on the interface.
 * Only those with `isShort` run without HEADCOUNT_ALL_FAULTS.
 */
export const FAULTS = {
  "a broken link": { inject: breakLink, ...BROKEN_LINK, isShort: true },
  "a pause": { inject: pause, ...STALL },
  "a blocked event loop": { inject: blockEventLoop, ...STALL },
  "a broken link of 25 s": {
    async inject(cluster, traffic) {
      await cluster.breakLinks();
      await traffic.joinThenLeave();
      await setTimeout(23_500);
      await cluster.healLinks();
    },
    ...BROKEN_LINK,
  },
  "a broken link, whose held join arrives while another link is still down": {
    async inject(cluster, traffic) {
      await cluster.breakLinks();
      await traffic.joinThenLeave();
      await cluster.healNodeLinks();
      await traffic.catchUp("Node.js emitter to Socket.IO, with joins");
      await setTimeout(JOIN_WAIT_MS);
      await cluster.healLinks();
    },
    // The receiver cannot know whether the sender's Rust node has omitted it from a packet for the new room.
    receiver: (row) =>
      row.hasJoinGaps && row.from === "node emitter" ? EVERYTHING_AND_A_GAP : afterUnconfirmedJoin(row),
    third: EVERYTHING,
  },

  "a broken link, with the sender's clock ahead": {
    inject: breakLink,
    ...BROKEN_LINK,
    skewed: "sender",
    skewSeconds: 30,
  },
  "a pause, with the receiver's clock ahead": { inject: pause, ...STALL, skewed: "receiver", skewSeconds: 600 },

  "a crash of the sender, with messages in flight to the receiver": {
    async inject(cluster, traffic) {
      await cluster.discard("receiver");
      traffic.stop();
      await cluster.crash("sender");
    },
    receiver: ALL_ACCEPTED_OR_GAP,
    third: ALL_ACCEPTED_OR_GAP,
  },
  "a crash of the sender, with messages in flight to all": {
    async inject(cluster, traffic) {
      await cluster.discard("receiver", "third");
      traffic.stop();
      await cluster.crash("sender");
    },
    receiver: ALL_ACCEPTED_OR_GAP,
    third: ALL_ACCEPTED_OR_GAP,
  },

  "a leave of the sender": {
    async inject(cluster, traffic) {
      traffic.stop();
      await cluster.leave("sender");
    },
    receiver: ALL_ACCEPTED,
    third: ALL_ACCEPTED,
  },
  "a leave of the sender, whose broken link returns meanwhile": {
    async inject(cluster, traffic) {
      await cluster.breakLinks();
      await setTimeout(500);
      traffic.stop();
      await Promise.all([cluster.leave("sender"), setTimeout(500).then(() => cluster.healLinks())]);
    },
    receiver: ALL_ACCEPTED,
    third: ALL_ACCEPTED,
  },
  "a leave of the sender, whose link stays broken": {
    async inject(cluster, traffic) {
      await cluster.breakLinks();
      await setTimeout(500);
      traffic.stop();
      await cluster.leave("sender");
    },
    receiver: ALL_ACCEPTED_OR_GAP,
    third: ALL_ACCEPTED,
  },
};
