// A matched player returns to the room with the reservation in the status.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Room, matchMaker } from "@colyseus/core";
import { matchmade, moveRoom } from "headcount/colyseus";

import { until } from "../processes.mjs";
import { connectionOf, define, drop, keepAway, node, schemaClass, sdk, server, settle, successorOf, track } from "./local.mjs";

// Colyseus prints each connection that it refuses.
console.error = console.warn = () => {};

const State = schemaClass({ round: "number" });
let matches = 0;

/** Matches Ann and Bob in a room with these further hooks. */
async function startMatch(isDurable, hooks = {}) {
  const log = [];
  class Duel extends Room {
    maxClients = 2;
    seatReservationTimeout = 300;
    state = new State().assign({ round: 1 });

    onCreate(options) {
      assert.deepEqual(Object.keys(options), ["match"]);
    }

    onJoin(client) {
      client.auth = { name: client.auth.player };
      log.push(`${client.auth.name} joins`);
    }

    onReconnect({ auth }) {
      log.push(`${auth.name} returns`);
    }

    onLeave({ auth }) {
      log.push(`${auth.name} leaves`);
    }
  }
  Object.assign(Duel.prototype, hooks);
  const name = `duel${matches++}`;
  const matchmaking = node.matchmaking(name);
  const roomClass = matchmade(Duel, { matchMaker, matchmaking });
  if (isDurable) define(roomClass, { saveInterval: 60_000 }, name);
  else server.define(name, roomClass);
  const { reservations } = await matchmaking.pool("ranked", 2).queue(["ann", "bob"], 0);
  const room = () => matchMaker.getLocalRoomById(reservations.ann.roomId);
  const enter = async (player) => {
    const client = await track(sdk.consumeSeatReservation(matchmaking.status(player).reservations[player]));
    await settle(room(), client);
    assert.deepEqual([client.sessionId, client.state.round], [reservations[player].sessionId, 1]);
    return client;
  };
  return { log, matchmaking, reservations, room, enter };
}

const closeWith = (code) => async (room, client) => {
  keepAway(client);
  client.connection.transport.ws.close(code);
  await until(() => !connectionOf(room, client));
};

function onDrop(client) {
  this.allowReconnection(client, 300).catch(() => {});
}

for (const [name, isDurable, hooks] of [["a durable room", true], ["a durable room with onDrop", true, { onDrop }], ["a plain room with onDrop", false, { onDrop }]]) {
  test(`a relaunched game returns to ${name}, however its connection has ended`, async () => {
    const { log, room, enter } = await startMatch(isDurable, hooks);
    const endings = [drop, closeWith(1000), closeWith(undefined), () => {}];
    if (isDurable) endings.push((current, client) => (keepAway(client), moveRoom(current)));
    let ann = await enter("ann");
    for (const end of endings) {
      await end(room(), ann);
      ann = await enter("ann");
    }
    await enter("bob");
    assert.deepEqual(log, ["ann joins", ...endings.map(() => "ann returns"), "bob joins"]);
  });

  test(`only its own reservation opens a seat in ${name}, and only until its player leaves`, async () => {
    const { reservations, room, enter } = await startMatch(isDurable, hooks);
    const refuseOthers = async () => {
      for (const reconnectionToken of [undefined, "wrong", reservations.bob.reconnectionToken]) await assert.rejects(sdk.consumeSeatReservation({ ...reservations.ann, reconnectionToken }), /expired/);
    };
    const [ann] = [await enter("ann"), await enter("bob")];
    await refuseOthers();
    await drop(room(), ann);
    await refuseOthers();
    await (await enter("ann")).leave();
    await assert.rejects(sdk.consumeSeatReservation(reservations.ann), /expired/);
  });
}

test("a second connection replaces the first, even in a room that allows no reconnection", async () => {
  const { log, room, enter } = await startMatch(false);
  const [old, bob] = [await enter("ann"), await enter("bob")];
  await enter("ann");
  await until(() => old.left?.code, 4002);
  assert.deepEqual([log, [...room().clients].map(({ sessionId }) => sessionId)], [["ann joins", "bob joins", "ann returns"], [old.sessionId, bob.sessionId]]);
});

test("the seats survive a crash just after the players were matched", async () => {
  const { log, room, enter } = await startMatch(true);
  room().clock.setTimeout(() => assert.fail("a crash"), 0);
  assert.equal((await successorOf(room())).locked, true);
  for (const player of ["ann", "bob"]) await enter(player);
  assert.deepEqual(log, ["ann joins", "bob joins"]);
});

test("a player whose first connection breaks before it is confirmed keeps the seat", async () => {
  const { log, room, enter } = await startMatch(true);
  room()._events.once("join", ({ ref }) => ref.terminate());
  await assert.rejects(enter("ann"));
  await enter("ann");
  assert.deepEqual(log, ["ann joins", "ann returns"]);
});

test("a player stays matched after a move, and while onDrop has not allowed the reconnection yet", async () => {
  let resume;
  const { matchmaking, room, enter } = await startMatch(true, { onDrop: () => new Promise((resolve) => (resume = resolve)) });
  const [ann, bob] = [await enter("ann"), await enter("bob")];
  await moveRoom(room());
  for (const client of [ann, bob]) await settle(room(), client);
  await drop(room(), ann);
  await bob.leave();
  await until(() => matchmaking.status("bob").state, "idle");
  resume();
  await enter("ann");
});
