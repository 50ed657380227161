// A rolling upgrade from release 0.1.3, whose rooms have claims and snapshots in another format.
//
// HEADCOUNT_RELEASED_PACKAGE names the directory in which that release's `runtime/node/build` has built the package.
import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";
import { after, test } from "node:test";
import { clearInterval, setInterval } from "node:timers";
import { fileURLToPath, pathToFileURL } from "node:url";

import { pause, stopAll, until } from "../../harness/processes.mjs";
import { Cluster, current } from "./cluster.mjs";

const released = process.env.HEADCOUNT_RELEASED_PACKAGE;
const options = { skip: !released && "needs HEADCOUNT_RELEASED_PACKAGE" };

after(stopAll);

/** Starts a cluster of two old processes with two rooms each. `old` starts another. */
async function startOldCluster(t, clusterOptions) {
  const directory = fs.mkdtempSync(path.join(released, "upgrade-"));
  const cluster = new Cluster(current, clusterOptions);
  t.after(async () => {
    await cluster.close();
    fs.rmSync(directory, { recursive: true });
  });
  fs.cpSync(fileURLToPath(new URL("../..", import.meta.url)), directory, { recursive: true });
  const startOld = () =>
    cluster.start({ script: pathToFileURL(path.join(directory, "durable/processes/server.mjs")).href });
  const old = [await startOld(), await startOld()];
  const bots = [];
  const addRoom = async (server) => bots.push(await cluster.join(await server.ask("create", "game"), "ann"));
  for (const server of [...old, ...old]) await addRoom(server);
  return { cluster, old, bots, addRoom };
}

/** Plays during an event, and checks that each point is counted once. */
async function playThrough(cluster, bots, event) {
  const timer = setInterval(() => bots.forEach((bot) => bot.point()), 50);
  await event().finally(() => clearInterval(timer));
  await cluster.countAll(bots);
  await cluster.converge(bots);
}

test("a rolling upgrade loses no room and no message", options, async (t) => {
  const { cluster, old, bots, addRoom } = await startOldCluster(t);
  for (const server of old) {
    await addRoom(await cluster.start());
    await playThrough(cluster, bots, () => cluster.stop(server));
  }
  await until(async () => (await cluster.servers[0].ask("data", "scard", "headcount:colyseus:durable:1:rooms")) === 0);
  await playThrough(cluster, bots, () => cluster.stop(cluster.servers[0]));
});

test("a canary that is stopped hands its rooms back, and an id stays unique across releases", options, async (t) => {
  const { cluster, old, bots, addRoom } = await startOldCluster(t);
  const canary = await cluster.start();
  await addRoom(canary);
  for (const [id, owner, other] of [
    ["old", old[1], canary],
    ["new", canary, old[1]],
  ]) {
    bots.push(await cluster.join(await owner.ask("create", "game", { id }), "ann"));
    assert.equal(await other.ask("create", "game", { id }), id);
    assert.equal((await cluster.room(id)).server, owner);
  }
  await playThrough(cluster, bots, () => cluster.stop(old[0]));
  await playThrough(cluster, bots, () => cluster.stop(canary));
  assert.equal((await old[1].ask("rooms")).length, bots.length);
});

test("the rooms of old processes that crash or are paused resume in a new one", options, async (t) => {
  const {
    cluster,
    old: [crashing, pausing],
    bots,
  } = await startOldCluster(t, { detectionTime: "3s" });
  const next = await cluster.start();
  await cluster.start();
  for (const bot of bots) bot.point("savedPoint");
  await until(() => bots.every(({ counted }) => counted === 1));
  await cluster.kill(crashing);
  await cluster.countAll(bots);
  cluster.remove(pausing);
  await pause(pausing.child);
  await cluster.countAll(bots);
  pausing.child.kill("SIGCONT");
  await until(async () => (await pausing.ask("rooms")).length === 0);
  cluster.servers.push(pausing);
  await cluster.converge(bots);
  await playThrough(cluster, bots, () => cluster.stop(next));
});
