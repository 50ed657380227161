// Durable rooms in a process whose event loop is blocked, while its node stays healthy.
//
// It runs alone, because a healthy process also counts as stalled after two seconds.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";

import { Room, matchMaker } from "@colyseus/core";
import { durable } from "headcount/colyseus";

import { Cluster } from "./cluster.mjs";
import { STALLING, stall } from "./stalling.mjs";
import { TIMEOUT, stopAll, until } from "../../harness/processes.mjs";

after(stopAll);

/** Starts two servers, and a room on the one that is not behind the balancer. */
async function setUp(t, settings) {
  const cluster = new Cluster(STALLING);
  t.after(() => cluster.close());
  cluster.prepare(2);
  const healthy = await cluster.start();
  const stalling = await cluster.start({ settings });
  cluster.remove(stalling);
  const roomId = await stalling.ask("create", "game");
  await until(() => cluster.listing(roomId));
  return { cluster, healthy, stalling, roomId };
}

describe("a stalled process", { concurrency: true }, () => {
  test("keeps its rooms, which matchmaking skips until it responds", TIMEOUT, async (t) => {
    const { cluster, healthy, stalling, roomId } = await setUp(t);
    const resume = await stall(stalling);
    await until(async () =>
      (await healthy.ask("notes")).some((note) => note.includes(`matchmaking skips the room ${roomId}`)),
    );
    await assert.rejects(cluster.client().join("game"), /no rooms found/);
    await until(async () => (await cluster.listing(roomId)).locked);

    resume();
    await until(async () => !(await cluster.listing(roomId)).locked);
    let room;
    await until(
      async () =>
        (room = await cluster
          .client()
          .join("game", { name: "ann" })
          .catch(() => undefined)),
    );
    await cluster.adopt(room);
    assert.equal(room.roomId, roomId);
    assert.ok(await stalling.ask("has", roomId));
  });

  test("gives up its rooms with moveAfterStall, and their forwarded clients follow", TIMEOUT, async (t) => {
    const { cluster, healthy, stalling, roomId } = await setUp(t, { moveAfterStall: 4_000 });
    const bot = await cluster.join(roomId, "ann");
    const resume = await stall(stalling);
    await until(() => bot.reconnections > 0);
    bot.point();
    await cluster.countAll([bot]);

    resume();
    await until(async () => !(await stalling.ask("has", roomId)));
    await cluster.converge([bot, await cluster.join(roomId, "bob")]);
    assert.equal((await cluster.listing(roomId)).processId, healthy.processId);
  });
});

test("an invalid moveAfterStall is refused", () => {
  for (const moveAfterStall of [true, 10, "10s", NaN, null]) {
    assert.throws(() => durable(class extends Room {}, { matchMaker, moveAfterStall }), {
      code: "BADOPTION",
      message: /moveAfterStall/,
    });
  }
});
