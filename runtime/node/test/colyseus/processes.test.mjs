// Three Colyseus processes that share their rooms, with both versions of Colyseus.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, test } from "node:test";

import { NODE_OPTIONS } from "../harness/nodes.mjs";
import { COLYSEUS_CORES, TIMEOUT, exited, stopAll, start, until } from "../harness/processes.mjs";
import { ONE_VOTER, startVoter, waitForLeader } from "../harness/voter.mjs";

after(stopAll);

// In seconds. Colyseus creates a second room if the first takes over half a second, as it may on a busy machine.
// A request that just misses the announcement of the new room waits this long, so the test's timeout allows for six.
process.env.COLYSEUS_MAX_CONCURRENT_CREATE_ROOM_WAIT_TIME = "12";
// No client consumes its seat reservation here, and shutdown waits for reservations to expire.
process.env.COLYSEUS_SEAT_RESERVATION_TIME = "2";
/** In milliseconds. Colyseus takes a process for dead if it does not reply in time (default 2,000). */
const SLOW_REPLIES = { COLYSEUS_PRESENCE_SHORT_TIMEOUT: "6000" };

for (const version of COLYSEUS_CORES) {
  const server = (name, seeds, env) => start("colyseus/server.mjs", { ...NODE_OPTIONS, version, name, seeds, env });
  const startCluster = async () => {
    const a = await server("a", [], SLOW_REPLIES);
    const all = [a, ...(await Promise.all(["b", "c"].map((name) => server(name, [a.address], SLOW_REPLIES))))];
    for (const one of all) await until(async () => (await one.ask("processes")).length === all.length);
    return all;
  };
  const join = (servers, map) => Promise.all(servers.map((server) => server.ask("joinOrCreate", map)));

  test(
    `${version}: rooms are created once, callable from all processes and removed with their process`,
    TIMEOUT,
    async () => {
      const all = await startCluster();
      for (const map of ["desert", "forest", "sea"]) {
        assert.equal(new Set(await join(all, map)).size, 1, `${map}: racing processes make one room`);
      }
      for (const one of all) await until(async () => (await one.ask("rooms", {})).length >= 3);
      const rooms = await all[0].ask("rooms", {});
      assert.equal(rooms.length, 3);
      for (const { roomId, processId } of rooms) {
        const [owner] = all.filter((server) => server.processId === processId);
        for (const asked of all) {
          assert.equal(await asked.ask("call", roomId, "players"), `${roomId} is at ${"abc"[all.indexOf(owner)]}`);
        }
      }

      const [{ processId }] = await all[1].ask("rooms", { map: "sea" });
      const dead = all.find((server) => server.processId === processId);
      const survivors = all.filter((server) => server !== dead);
      dead.child.kill("SIGKILL");
      for (const server of survivors) await waitForLeader(() => server.ask("count"));
      for (const map of ["river", "city", "moon"]) {
        const created = await join(survivors, map);
        const listed = async () => (await survivors[0].ask("rooms", { map })).map(({ roomId }) => roomId);
        await until(listed, [...new Set(created)]);
      }
      for (const server of survivors) {
        await until(async () => (await server.ask("rooms", {})).every((room) => room.processId !== processId));
        await until(async () => !(await server.ask("processes")).includes(processId));
      }

      const [leaving, last] = survivors;
      await leaving.ask("end");
      await until(() => last.ask("processes"), [last.processId]);
      await until(async () => (await last.ask("rooms", {})).every((room) => room.processId === last.processId));
      assert.deepEqual(await exited(leaving.child), [0, null], "the process exits after shutdown");
      last.child.kill("SIGKILL");
    },
  );

  test(`${version}: without a leader, players join existing rooms and create none`, TIMEOUT, async (t) => {
    const voter = await startVoter(t);
    const options = { ...NODE_OPTIONS, ...ONE_VOTER, version, seeds: [voter.me().address], env: SLOW_REPLIES };
    const all = await Promise.all(["a", "b"].map((name) => start("colyseus/server.mjs", { ...options, name })));
    t.after(() => all.forEach(({ child }) => child.kill("SIGKILL")));
    const askAll = (...command) => Promise.all(all.map((one) => one.ask(...command)));
    for (const one of all) await until(async () => (await one.ask("processes")).length, 2);
    for (const one of all) await waitForLeader(() => one.ask("count"));
    const desert = await all[0].ask("joinOrCreate", "desert");
    await voter.leave();
    for (const one of all) await waitForLeader(() => one.ask("count"), false);

    assert.deepEqual(await join(all, "desert"), [desert, desert]);
    // Only Colyseus 0.18 claims the ids of rooms.
    const requests = version === "@colyseus/core" ? ["joinOrCreate", "create"] : ["joinOrCreate"];
    for (const one of [...all, ...all])
      for (const request of requests) await assert.rejects(one.ask(request, "sea"), /no room can be created now/);
    await until(async () => (await askAll("runningRooms")).sort(), [0, 1]);
    await askAll("countUnawaited");
    for (const warnings of await askAll("warnings")) {
      assert.match(warnings.join(), /joinOrCreate creates no room: TRYAGAIN/);
      assert.ok(warnings.length < 50, `${warnings.length} warnings`);
    }

    await startVoter(t, [all[0].address]);
    for (const one of all) await waitForLeader(() => one.ask("count"));
    assert.equal(new Set(await join(all, "sea")).size, 1);
  });

  test(`${version}: a stalled process lists its rooms again`, TIMEOUT, async (t) => {
    const a = await server("a", []);
    const room = await a.ask("joinOrCreate", "desert");
    const b = await server("b", [a.address]);
    const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
    t.after(() => fs.rmSync(directory, { recursive: true }));
    const marker = path.join(directory, "stalled");
    await until(async () => (await b.ask("rooms", {})).length === 1);
    const stalled = a.ask("stall", marker);
    await until(() => fs.existsSync(marker));
    // b's request to a times out, so b removes the room's listing.
    const another = await b.ask("joinOrCreate", "desert");
    assert.notEqual(another, room);
    fs.rmSync(marker);
    await stalled;
    for (const server of [a, b]) {
      await until(async () => (await server.ask("rooms", {})).some(({ roomId }) => roomId === room));
    }
    a.child.kill("SIGKILL");
    b.child.kill("SIGKILL");
  });
}
