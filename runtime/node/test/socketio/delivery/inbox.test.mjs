// Gap detection and retransmission, with manual time and without a network.
import assert from "node:assert/strict";
import { test } from "node:test";

import { MessageType } from "socket.io-adapter";

import { Inbox } from "../../../dist/socketio/delivery/inbox.js";
import { MessageLog } from "../../../dist/socketio/delivery/message-log.js";
import { decodeEnvelope, encodeEnvelope } from "../../../dist/socketio/protocol/messages.js";
import { Servers } from "../../../dist/socketio/membership/servers.js";
import { useGlobalTimers } from "../../harness/timers.mjs";

useGlobalTimers();

const DURATION_MS = 60_000;

/** Returns a function that lets seconds pass. */
function manualTime(context) {
  let now = 0;
  const timers = new Set();
  context.mock.method(performance, "now", () => now);
  context.mock.method(globalThis, "setInterval", (callback) => (timers.add(callback), callback));
  context.mock.method(globalThis, "clearInterval", (callback) => timers.delete(callback));
  return (seconds) => {
    for (let second = 0; second < seconds; second++) {
      now += 1000;
      for (const callback of timers) callback();
    }
  };
}

/** A sender's log and a receiver's inbox. `executed` has the position of each message, and "lost" for each loss. */
function pair() {
  const log = new MessageLog("sender", DURATION_MS);
  const [executed, requests] = [[], []];
  const inbox = new Inbox(new MessageLog("receiver", DURATION_MS), new Servers(), {
    execute: (envelope) => executed.push(envelope[3]),
    requestResend: (uid, runId, after) => requests.push({ uid, runId, after }),
    lost: () => executed.push("lost"),
  });
  const send = (payload) => {
    const bytes = encodeEnvelope([
      "sender",
      0,
      { type: MessageType.SERVER_SIDE_EMIT, uid: "a", nsp: "/", data: { packet: [payload] } },
      log.own.position + 1,
    ]);
    log.append(log.own, bytes);
    return bytes;
  };
  const reply = ({ uid, runId, after }) =>
    inbox.receiveResent({ uid, data: { runId, after, page: log.read(runId, after, 500) } });
  const replyToAll = () => {
    while (requests.length > 0) reply(requests.shift());
  };
  const deliver = (bytes) => inbox.receive(decodeEnvelope(bytes), bytes);
  const greet = () => inbox.compare({ uid: "b", data: { progress: log.progress() } });
  return { inbox, executed, requests, send, deliver, reply, replyToAll, greet };
}

test("under random loss and delay, each message is executed once and in order, or follows a reported loss", (context) => {
  const pass = manualTime(context);
  const outcomes = new Set();
  for (let seed = 1; seed <= 60; seed++) {
    let state = seed;
    const random = (bound) => (state = (state * 48_271) % 2_147_483_647) % bound;
    const { inbox, executed, requests, send, deliver, reply, replyToAll, greet } = pair();
    const inFlight = [];
    inbox.open();
    const steps = [
      () => inFlight.length > 0 && deliver(inFlight.shift()),
      () => inFlight.splice(0).forEach(deliver),
      () => inFlight.shift(),
      () => requests.length > 0 && reply(...requests.splice(random(requests.length), 1)),
      () => requests.shift(),
      () => pass(random(1 + (seed % 6))),
      greet,
    ];
    for (let count = 0; count < 60; count++) {
      inFlight.push(send());
      steps[random(steps.length)]();
    }
    deliver(send());
    pass(1);
    replyToAll();
    pass(12);
    let last = 0;
    for (const [index, position] of executed.entries()) {
      if (position === "lost") continue;
      assert.ok(
        position === last + 1 || (position > last && executed.slice(0, index).includes("lost")),
        `seed ${seed}: ${executed}`,
      );
      last = position;
    }
    assert.equal(last, 61, `seed ${seed}`);
    // No time passes with these seeds, so nothing may be given up.
    if (seed % 6 === 0) assert.equal(executed.length, 61);
    outcomes.add(executed.includes("lost"));
  }
  assert.equal(outcomes.size, 2);
});

test("messages from before a server opened are neither executed nor missed, even if they have expired", (context) => {
  const pass = manualTime(context);
  const { inbox, executed, send, deliver, replyToAll, greet } = pair();
  send();
  pass(100);
  send();
  pass(1);
  inbox.open();
  send();
  deliver(send());
  greet();
  replyToAll();
  pass(20);
  assert.deepEqual(executed, [3, 4]);
});

test("expired messages are reported as lost before later ones are executed", (context) => {
  const pass = manualTime(context);
  const { inbox, executed, send, deliver, replyToAll } = pair();
  inbox.open();
  deliver(send());
  send();
  pass(100);
  deliver(send());
  replyToAll();
  pass(1);
  assert.deepEqual(executed, [1, "lost", 3]);
});

test("held messages are limited in size", (context) => {
  manualTime(context);
  const { inbox, executed, send, deliver } = pair();
  inbox.open();
  send();
  const large = Buffer.alloc(33 * 1024 * 1024);
  deliver(send(large));
  assert.deepEqual(executed, []);
  deliver(send(large));
  assert.deepEqual(executed, ["lost", 2, 3]);
});
