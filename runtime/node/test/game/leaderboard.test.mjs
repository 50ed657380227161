// Leaderboards on two embedded nodes.
import assert from "node:assert/strict";
import fs from "node:fs";
import { after, before, test } from "node:test";

import { Node } from "headcount";

import { startNode } from "../harness/nodes.mjs";
import { until } from "../harness/processes.mjs";

let a, b;
before(async () => {
  a = await startNode({ name: "a" });
  b = await startNode({ name: "b" }, [a]);
});
after(() => {
  a.kill();
  b.kill();
});

const names = (entries) => entries.map(({ place, player }) => `${place} ${player}`);

test("the manual's example runs", async () => {
  const manual = fs.readFileSync(new URL("../../docs/guides/matches/leaderboards.md", import.meta.url), "utf8");
  const [, script] = /```js\n(.*?)```/s.exec(manual);
  const printed = [];
  const AsyncFunction = (async () => undefined).constructor;
  await new AsyncFunction("node", "console", script)(a, { log: (value) => printed.push(value) });
  assert.deepEqual(printed, [[{ place: 1, player: "alice", score: 61.25 }]]);
});

test("scores are summed, replaced or kept, once for each match and on every node", async () => {
  const [here, there] = [await a.leaderboard("scores"), await b.leaderboard("scores", { lowestFirst: true })];
  assert.equal(await here.award("ann", "m1", 3), 3);
  assert.equal(await there.add("ann", "m2", 0.5), 3.5);
  assert.equal(await here.add("ann", "m2", 0.5), 3.5);
  assert.equal(await here.set("bob", "m1", 9), 9);
  assert.equal(await here.keepBest("bob", "m2", 8), 9);
  assert.equal(await there.keepBest("bob", "m3", 8), 8);
  assert.equal(await there.set("cat", "m1", -Infinity), -Infinity);
  await until(() => here.players() === 3);
  assert.deepEqual(names(here.top(Infinity)), ["1 bob", "2 ann", "3 cat"]);
  assert.deepEqual(names(there.around("cat", 1)), ["1 cat", "2 ann"]);
  assert.deepEqual(names(here.among(["cat", "nobody", "ann"])), ["1 ann", "2 cat"]);
  assert.deepEqual(here.place("ann"), { place: 2, player: "ann", score: 3.5 });
  await here.remove("ann");
  assert.equal(here.place("ann"), null);
  await a.presence.del("scores");
  assert.equal(await here.award("bob", "m1", 1), 1);
});

test("bad input is refused", async () => {
  const board = await a.leaderboard("refusals");
  for (const write of ["add", "set", "keepBest"]) await assert.rejects(board[write]("ann", "m1", NaN), /not a number/);
  await assert.rejects(board.award("ann", "m1", 0.5), { code: "BADOPTION" });
  await assert.rejects(board.add("ann", "m1", "1"));
  for (const count of [-1, NaN, 1.5, undefined]) assert.throws(() => board.top(count), { code: "BADOPTION" });
  assert.equal(board.players(), 0);
  await a.presence.set("text", "x");
  await assert.rejects(a.leaderboard("text"), { code: "WRONGTYPE" });
});

test("a leaderboard ends when it is closed or its node stops", async () => {
  const node = await Node.start({ cluster: "alone", listen: "127.0.0.1:0" });
  const [closed, open] = [await node.leaderboard("wins"), await node.leaderboard("wins")];
  closed.close();
  assert.throws(() => closed.top(1), { code: "CLOSED" });
  assert.deepEqual(open.top(1), []);
  node.kill();
  await assert.rejects(open.add("ann", "m1", 1), { code: "CLOSED" });
});
