// Queues that fill game servers and Colyseus rooms.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Room, matchMaker } from "@colyseus/core";
import { matchOf, matchmade, moveRoom } from "headcount/colyseus";

import { define, node, sdk, server, settle, track, warnings } from "../durable/in-process/local.mjs";
import { until } from "../harness/until.mjs";
import { useGlobalTimers } from "../harness/timers.mjs";

useGlobalTimers();

test("a party accepts a ready check, gets a server and reads the result", async () => {
  const matchmaking = node.matchmaking("arena");
  const pool = matchmaking.pool("ranked", 4).equal("mode").maxTolerance(100).minPlayers(2, 0).readyCheck(600_000);
  const queue = () => pool.queue(["ann", "bob"], 1500, { attributes: { mode: "flag" } });
  let status, match;
  const following = matchmaking.follow("bob", (latest) => (status = latest));
  const declined = assert.rejects(queue(), { code: "DECLINED", players: ["bob"] });
  await until(() => pool.stats().players, 2);
  const handlers = [() => assert.fail("no map"), () => {}];
  const gameServer = matchmaking.serve({ address: "s:1", attributes: { mode: ["flag"] } }, async ({ accept }) => {
    match = handlers.length > 0 ? handlers.shift()() : await accept({ bob: "token" });
  });
  await until(() => status?.state, "readyCheck");
  assert.equal(await matchmaking.cancel("bob"), true);
  await declined;

  const matched = queue();
  for (const player of ["ann", "bob"]) await until(() => matchmaking.accept(player));
  const found = await matched;
  assert.deepEqual([found.address, found.attributes, found.reservations], ["s:1", { mode: "flag" }, { bob: "token" }]);
  await until(() => match && status, { state: "matched", ...found });
  assert.match(warnings.splice(0).join(), /no map/);
  await assert.rejects(match.finish({ score: NaN }), { code: "BADOPTION" });
  await match.finish({ score: 3 });
  await assert.rejects(match.finish({ score: 4 }), /the result was not stored/);
  await until(() => status, { state: "finished", id: found.id, result: { score: 3 } });
  assert.deepEqual([matchmaking.result(found.id), matchmaking.result("other")], [{ score: 3 }, null]);
  following.end();
  gameServer.end();
});

test("a ticket can be cancelled in the turn in which it was queued", async () => {
  const matchmaking = node.matchmaking("unserved");
  const cancelled = assert.rejects(matchmaking.pool("duel", 2).queue("ann", 0), { code: "CANCELLED" });
  assert.equal(await matchmaking.cancel("ann"), true);
  await cancelled;
  await assert.rejects(matchmaking.pool("ruled", 2).rule("roles").queue("ann", 0), /cannot have a rule/);
  assert.throws(() => matchmaking.serve({ address: "s", capcity: 2 }, () => {}), /but it got capcity/);
});

class Duel extends Room {
  maxClients = 2;
  seatReservationTimeout = 300;

  onCreate() {
    matchOf(this).setBackfill(true);
  }
}

for (const kind of ["plain", "durable"]) {
  test(`a ${kind} Colyseus room is created, filled and backfilled by the queue alone`, async (t) => {
    const matchmaking = node.matchmaking(kind);
    // Bob leaves before the moved room's seats are first polled.
    let isPolling = true;
    const { setInterval } = globalThis;
    t.mock.method(globalThis, "setInterval", (poll, period) => setInterval(() => isPolling && poll(), period), {
      times: 1,
    });
    const roomClass = matchmade(Duel, { matchMaker, matchmaking, capacity: 1 });
    if (kind === "plain") server.define(kind, roomClass);
    else define(roomClass, {}, kind);
    const play = async (player) => {
      const { reservations } = await matchmaking.pool("duel", 2).teams(2).queue(player, 0);
      return track(sdk.consumeSeatReservation(reservations[player]));
    };
    const [ann, bob] = await Promise.all(["ann", "bob"].map(play));
    let room = matchMaker.getLocalRoomById(ann.roomId);
    await assert.rejects(sdk.create(kind, { match: { matchId: "forged" } }), /filled by a matchmaking queue/);
    for (const client of [ann, bob]) await settle(room, client);
    isPolling = false;
    if (kind === "durable") room = await moveRoom(room);
    for (const client of [ann, bob]) await settle(room, client);

    await bob.leave();
    await until(() => room.clients.length, 1);
    isPolling = true;
    await until(() => matchmaking.status("bob").state, "idle");
    await assert.rejects(sdk.joinById(room.roomId), /locked/);
    assert.equal((await play("cat")).roomId, room.roomId);
    assert.deepEqual(
      [...room.clients].map(({ auth }) => auth.player),
      ["ann", "cat"],
    );
    assert.deepEqual([...room.clients].map(({ auth }) => auth.team).sort(), [0, 1]);
    assert.equal(matchmaking.status("ann").state, "matched");

    const waiting = Promise.all(["dan", "eve"].map(play));
    await room.disconnect();
    assert.notEqual((await waiting)[0].roomId, room.roomId);
    assert.equal(matchmaking.status("ann").state, "idle");
    assert.deepEqual(warnings, []);
  });
}

for (const isWanted of [true, false]) {
  test(`backfill stays ${isWanted ? "on" : "off"} when a room moves`, async () => {
    const kind = `backfill-${isWanted}`;
    const matchmaking = node.matchmaking(kind);
    class Arena extends Duel {
      onCreate() {
        if (!isWanted) super.onCreate();
      }
    }
    define(matchmade(Arena, { matchMaker, matchmaking }), {}, kind);
    const pool = matchmaking.pool("duel", 2).minPlayers(1, 0);
    const first = await pool.queue("ann", 0);
    const ann = await track(sdk.consumeSeatReservation(first.reservations.ann));
    let room = matchMaker.getLocalRoomById(ann.roomId);
    await settle(room, ann);
    matchOf(room).setBackfill(isWanted);
    for (let moves = 0; moves < 2; moves++) await settle((room = await moveRoom(room)), ann);

    const second = await pool.queue("bob", 0);
    assert.equal(second.id === first.id, isWanted);
    const bob = await track(sdk.consumeSeatReservation(second.reservations.bob));
    await settle(matchMaker.getLocalRoomById(bob.roomId), bob);
    for (const roomId of new Set([ann.roomId, bob.roomId])) await matchMaker.getLocalRoomById(roomId).disconnect();
    await until(() => node.presence.get(`headcount:wants_backfill:1:${kind}:${first.id}`), null);
  });
}

test("a player keeps the seat if the room replaces client.auth", async () => {
  class Profiles extends Duel {
    onJoin(client) {
      client.auth = { name: client.auth.player };
    }
  }
  const matchmaking = node.matchmaking("profiles");
  server.define("profiles", matchmade(Profiles, { matchMaker, matchmaking }));
  const { reservations } = await matchmaking.pool("duel", 2).queue(["ann", "bob"], 0);
  const [ann, bob] = await Promise.all(
    ["ann", "bob"].map((player) => track(sdk.consumeSeatReservation(reservations[player]))),
  );
  const room = matchMaker.getLocalRoomById(ann.roomId);
  for (const client of [ann, bob]) await settle(room, client);

  await bob.leave();
  await until(() => matchmaking.status("bob").state, "idle");
  assert.equal(matchmaking.status("ann").state, "matched");
  await room.disconnect();
});

test("a room's own onAuth, which no queued player passes, causes a warning", async () => {
  class Guarded extends Duel {
    onAuth() {
      return false;
    }
  }
  matchmade(class Derived extends Guarded {}, { matchMaker, matchmaking: node.matchmaking("guarded") });
  await until(() => warnings.length, 1);
  assert.match(warnings.splice(0).join(), /Derived\.onAuth is not called/);
});
