// Which ends of a server count as a possible loss, with manual time and without a network.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Departures } from "../../../dist/socketio/delivery/departures.js";
import { Inbox } from "../../../dist/socketio/delivery/inbox.js";
import { MessageLog } from "../../../dist/socketio/delivery/message-log.js";
import { Servers } from "../../../dist/socketio/membership/servers.js";
import { useGlobalTimers } from "../../harness/timers.mjs";

useGlobalTimers();

/** A number waits that many seconds. Each case ends with whether each reported loss is likely. */
const CASES = {
  "a farewell": [["confirm", "disappear", "restart", "gap"], []],
  "a farewell that follows the removal": [["disappear", "restart", 5, "confirm", "gap"], []],
  "a removal without a gap": [["disappear", "restart"], []],
  "a crash with a witness": [["witness", "disappear", "gap"], []],
  "a crash without a witness": [["gap", "disappear"], [false]],
  "a crash whose witness starts too late": [["disappear", "gap", "witness"], [false]],
  "an outage that ends": [["disappear", 10, "gap", 10, "return"], []],
  "an outage that does not end": [["witness", "disappear", 30, "gap"], [false]],
  "a restart during an outage": [["witness", "disappear", 10, "restart", "gap"], [false]],
  "a restart during an outage, whose end another server saw": [
    ["witness", "disappear", 10, "restart", "gap", 1, "confirm"],
    [],
  ],
};

for (const [name, [steps, expected]] of Object.entries(CASES)) {
  test(`${name} is ${expected.length > 0 ? "" : "not "}reported`, (context) => {
    let [now, state] = [0, "down"];
    const timers = new Set();
    context.mock.method(performance, "now", () => now);
    context.mock.method(globalThis, "setInterval", (callback) => (timers.add(callback), { unref: () => callback }));
    context.mock.method(globalThis, "clearInterval", (callback) => timers.delete(callback));
    const [servers, losses] = [new Servers(), []];
    const departures = new Departures(servers, {
      stateOf: () => state,
      isReconciling: () => false,
      lost: (isLikely) => losses.push(isLikely),
    });
    const actions = {
      witness: () => servers.add("other", "other", "other run"),
      disappear: () => departures.begin({ node: "sender", runId: "run" }),
      return: () => departures.cancel("run"),
      restart: () => (state = "up"),
      gap: () => departures.interrupt(),
      confirm: () => departures.confirm(["run"]),
    };
    for (const step of [...steps, 60]) {
      actions[step]?.();
      for (let second = 0; second < step; second++) {
        now += 1000;
        for (const callback of timers) callback();
      }
    }
    assert.deepEqual([losses, timers.size], [expected, 0]);
  });
}

test("packets that another server has are lost only once pub/sub has reported a gap", (context) => {
  context.mock.timers.enable({ apis: ["setInterval"] });
  const [servers, log, lost] = [new Servers(), new MessageLog("receiver"), context.mock.fn()];
  const inbox = new Inbox(log, servers, { lost });
  const departures = new Departures(servers, { stateOf: () => "down" });
  const lossesAfterGreeting = () => {
    inbox.compare({ uid: "witness", data: { progress: [["run", 5, 0]] } }, (runId) => departures.isAwaited(runId));
    context.mock.timers.tick(1_000);
    return lost.mock.callCount();
  };
  inbox.open();
  departures.begin({ node: "sender", runId: "run" });
  departures.confirm(["run"]);
  assert.equal(lossesAfterGreeting(), 0);
  departures.interrupt();
  assert.equal(lossesAfterGreeting(), 1);
  departures.close();
});
