// The seats of a roster.
//
// It runs alone, because the end of a seat waits only half a second for a stalled node's confirmation.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { LazyPromise } from "../../dist/native/lazy-promise.js";
import { startNode } from "../harness/nodes.mjs";
import { pause, start } from "../harness/processes.mjs";
import { until } from "../harness/until.mjs";

test("concurrent callers on two nodes fill the seats exactly", async (context) => {
  const a = await startNode();
  const b = await startNode({}, [a]);
  context.after(() => [a, b].forEach((node) => node.kill()));
  const tables = [a.roster("table"), b.roster("table")];
  const seats = await Promise.all(
    Array.from({ length: 20 }, (_, index) => tables[index % 2].tryTrack(`p${index}`, 0, 6)),
  );
  assert.equal(seats.filter(Boolean).length, 6);
  const index = seats.findIndex(Boolean);
  const [table, key] = [tables[index % 2], `p${index}`];

  const tab = await table.tryTrack(key, 1, 6);
  await tab.update(2);
  assert.deepEqual(
    (await table.list())[key].map(({ meta }) => meta),
    [2, 0],
  );
  await tab.end();
  assert.equal(await table.tryTrack("late", 0, 6), null);
  assert.equal(await seats[index].end(), true);
  assert.ok(await tables[1 - (index % 2)].tryTrack("late", 0, 6));
});

test("a seat whose end is not awaited is freed, and can be confirmed later", async (context) => {
  const a = await startNode();
  const b = await startNode({}, [a]);
  context.after(() => [a, b].forEach((node) => node.kill()));
  const seat = await a.roster("duel").tryTrack("ann", 0, 1);
  await until(async () => (await b.roster("duel").count()) === 1);
  const ending = seat.end();
  await until(async () => (await b.roster("duel").count()) === 0);
  assert.ok(ending instanceof Promise);
  assert.equal(await ending, true);
});

test("an end that precedes leave is confirmed, even if it is awaited afterwards", async (context) => {
  const a = await startNode();
  const b = await startNode({}, [a]);
  context.after(() => [a, b].forEach((node) => node.kill()));
  const ending = (await a.roster("pair").tryTrack("ann", 0, 2)).end();
  await a.leave();
  assert.equal(await ending, true);
});

test("a seat that is given away during a pause ends with seatLost", async (context) => {
  const a = await startNode();
  const b = await startNode({}, [a]);
  context.after(() => [a, b].forEach((node) => node.kill()));
  const { child, ask, isSeated } = await start("harness/seat-holder.mjs", { seeds: [a.me().address] });
  context.after(() => child.kill("SIGKILL"));
  assert.ok(isSeated);
  await pause(child);
  await until(() => b.roster("duel").tryTrack("bob", null, 1));
  child.kill("SIGCONT");
  assert.equal(await ask("ended"), "seatLost");
  assert.deepEqual(Object.keys(await a.roster("duel").list()), ["bob"]);
});

test("the confirmation of an end starts once, at any use of its promise", async () => {
  const uses = [(it) => it, (it) => it.catch(), (it) => it.finally(), (it) => Promise.race([it])];
  for (const use of uses) {
    let starts = 0;
    const confirmation = new LazyPromise(async () => ++starts);
    await setImmediate();
    assert.equal(starts, 0);
    assert.deepEqual([await use(confirmation), await confirmation], [1, 1]);
  }
});
