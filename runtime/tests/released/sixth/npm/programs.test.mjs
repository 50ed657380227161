// Small programs that use what the release d810fc1e (0.1.5) added to the npm package.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Node } from "headcount";

import { NODE_OPTIONS, until } from "./support.mjs";

test("an enqueued ticket outlives its node, until its player cancels", async (t) => {
  const start = async (options) => {
    const node = await Node.start({ ...NODE_OPTIONS, limits: { ...NODE_OPTIONS.limits, maxClientMemoryBytes: "64MiB" }, ...options });
    t.after(() => node.kill());
    await node.ready();
    return node;
  };
  const first = await start({ name: "first" });
  const second = await start({ seeds: [first.me().address] });
  const matchmaking = second.matchmaking("battle");
  const following = matchmaking.follow("ann", () => {});
  await first.matchmaking("battle").pool("duel", 2).enqueue("ann", 1500);
  await until(() => matchmaking.status("ann").state === "queued");

  await first.leave();
  await until(() => !second.members().some(({ name, state }) => name === "first" && state === "up"));
  await until(() => matchmaking.status("ann").state === "queued");
  assert.equal(await matchmaking.cancel("ann"), true);
  await until(() => matchmaking.status("ann").state === "idle");
  following.end();
});
