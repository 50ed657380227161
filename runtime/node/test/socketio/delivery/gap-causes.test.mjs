// Which gaps are about a sender that this node has never met, with manual time and without a network.
import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { test } from "node:test";

import { GapCauses } from "../../../dist/socketio/delivery/gap-causes.js";

/** A number waits that many seconds. `old` is a member from the start, and `new` is not. Each case ends with its reports. */
const CASES = {
  "a job that was never a member": [["gap"], 1],
  "a job that was a member for a moment": [["new up", "new gone", "gap"], 1],
  "a job while a member was down for a moment": [["old down", "gap", 1, "old up"], 1],
  "a job long after a crash": [["old down", "gap", 10, "gap"], 1],
  "a member without a link": [["new up", 40, "gap", 40, "gap"], 2],
  "a crash": [["gap", 1, "old down"], 0],
  "a crash of a new server": [["new up", "greeting", "new down", "gap"], 0],
  "a crash of a new member": [["new up", 5, "new down", "gap"], 0],
  "a member that stays down": [["old down", 40, "gap", 100, "old gone", "gap"], 0],
  "a member that started during a pause": [["new up", "gap"], 0],
  "a server whose first link comes late": [["new up", 20, "gap", "greeting"], 0],
  "a server that has discarded its backlog": [["gap", 1, "hole"], 0],
};

for (const [name, [steps, expected]] of Object.entries(CASES)) {
  test(`the gap of ${name} is ${expected > 0 ? "" : "not "}reported`, (context) => {
    context.mock.timers.enable({ apis: ["setInterval"] });
    let now = 0;
    context.mock.method(performance, "now", () => now);
    const member = (name, state = "up") => ({ name, incarnation: "1", state });
    const node = Object.assign(new EventEmitter(), { members: () => [member("own"), member("old")] });
    const reported = context.mock.fn();
    const causes = new GapCauses(node, reported);
    const actions = {
      gap: () => causes.addGap(),
      hole: () => causes.addHole(),
      greeting: () => causes.addGreeting("new"),
    };
    for (const step of [...steps, 10]) {
      if (typeof step === "string") (actions[step] ?? (() => node.emit("member", member(...step.split(" ")))))();
      for (let second = 0; second < step; second++) {
        now += 1000;
        context.mock.timers.tick(1000);
      }
    }
    causes.close();
    assert.deepEqual([reported.mock.callCount(), node.listenerCount("member")], [expected, 0]);
  });
}
