// Bots play on three processes behind one balancer, through a rolling restart, a crash and a pause.
import assert from "node:assert/strict";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";

import { until } from "../../harness/processes.mjs";

const POINT_INTERVAL_MS = 100;
const SEATS = 4;

const sum = (items, measure) => items.reduce((total, item) => total + measure(item), 0);

/** The pause lasts `pauseMs`, or until the rooms have been adopted if that takes longer. */
export async function prove(cluster, botCount, pauseMs) {
  cluster.prepare(7);
  await cluster.start();
  await Promise.all([cluster.start(), cluster.start()]);
  const bots = [];
  while (bots.length < botCount)
    bots.push(await cluster.adopt(await cluster.client().joinOrCreate("game", { name: `bot ${bots.length}` })));
  const roomIds = [...new Set(bots.map(({ room }) => room.roomId))].sort();

  /** Plays before, during and after a fault. Then checks the clients' states, the listings and the user counts. */
  async function playThrough(fault) {
    const play = async () => {
      const before = bots.map(({ counted, sent }) => ({ counted, sent }));
      await until(() =>
        bots.every(
          (bot, index) => bot.leftWith || (bot.sent > before[index].sent + 2 && bot.counted !== before[index].counted),
        ),
      );
    };
    const timer = setInterval(() => bots.forEach((bot) => bot.point()), POINT_INTERVAL_MS);
    try {
      await play();
      await fault();
      await play();
    } finally {
      clearInterval(timer);
    }
    await cluster.converge(bots);
    const rooms = await cluster.rooms();
    assert.deepEqual([...rooms.keys()].sort(), roomIds);
    const seated = (roomId) => bots.filter(({ room }) => room.roomId === roomId).length;
    const expected = String(
      roomIds
        .map((roomId) => [roomId, rooms.get(roomId).server.processId, seated(roomId), seated(roomId) === SEATS])
        .sort(),
    );
    for (const server of cluster.servers) {
      await until(
        async () =>
          String(
            (await server.ask("listings"))
              .map(({ roomId, processId, clients, locked }) => [roomId, processId, clients, locked])
              .sort(),
          ) === expected,
      );
    }
    assert.equal(sum(await Promise.all(cluster.servers.map((server) => server.ask("users"))), Number), botCount);
  }

  async function busiest() {
    const rooms = [...(await cluster.rooms()).values()];
    const load = (server) => rooms.filter((room) => room.server === server).length;
    return cluster.servers.toSorted((a, b) => load(b) - load(a))[0];
  }

  await playThrough(async () => {
    for (const old of [...cluster.servers]) {
      await cluster.start();
      await cluster.stop(old);
    }
  });
  await cluster.countAll(bots);
  assert.ok(bots.every(({ reconnections }) => reconnections > 0));

  await playThrough(async () => {
    await cluster.kill(await busiest());
    await cluster.start();
  });

  await playThrough(async () => {
    const paused = await busiest();
    cluster.remove(paused);
    paused.child.kill("SIGSTOP");
    await Promise.all([sleep(pauseMs), until(async () => (await cluster.rooms()).size === roomIds.length)]);
    const resumedAt = Date.now();
    paused.child.kill("SIGCONT");
    await until(async () => (await paused.ask("rooms")).length === 0);
    cluster.servers.push(paused);
    // Its sockets were full of points when it woke up. One handler may have been running when it was paused.
    assert.ok(
      (await paused.ask("pointsSince", resumedAt)) <= 1,
      "a process that has lost its rooms counts no more points",
    );
  });
}
