// A matched player returns to the room with the reservation in the status.
import "./proxy-close-codes.mjs";

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { Room, matchMaker } from "@colyseus/core";
import { matchmade, moveRoom, saveRoom } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import {
  connectionOf,
  crash,
  define,
  drop,
  gate,
  keepAway,
  node,
  schemaClass,
  sdk,
  server,
  settle,
  successorOf,
  track,
} from "./local.mjs";

// Colyseus prints each connection that it refuses.
console.error = console.warn = () => {};

const State = schemaClass({ round: "number" });
let matches = 0;

/** Matches players in a room with these further hooks, and these settings if it is durable. */
async function startMatch(isDurable, hooks = {}, players = ["ann", "bob"], settings = {}) {
  const log = [];
  class Duel extends Room {
    maxClients = players.length;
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
  if (isDurable) define(roomClass, { saveInterval: 60_000, ...settings }, name);
  else server.define(name, roomClass);
  const { reservations } = await matchmaking.pool("ranked", players.length).queue(players, 0);
  const room = () => matchMaker.getLocalRoomById(reservations[players[0]].roomId);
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

const ROOMS = [
  ["a durable room", true],
  ["a durable room with onDrop", true, { onDrop }],
  ["a plain room with onDrop", false, { onDrop }],
];

for (const [name, isDurable, hooks] of ROOMS) {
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
      for (const reconnectionToken of [undefined, "wrong", reservations.bob.reconnectionToken])
        await assert.rejects(sdk.consumeSeatReservation({ ...reservations.ann, reconnectionToken }), /expired/);
    };
    const [ann] = [await enter("ann"), await enter("bob")];
    await refuseOthers();
    await drop(room(), ann);
    await refuseOthers();
    await (await enter("ann")).leave();
    await assert.rejects(sdk.consumeSeatReservation(reservations.ann), /expired/);
  });
}

/** Each holds the server at one moment of a first join, and resolves with the server's side of the client once that is reached. */
const MOMENTS = {
  "before onJoin": (room) => reach(room, "_onJoin", () => {}),
  "during onJoin": (room, resumed) => reach(room, "onJoin", () => resumed),
  "before the token is sent": (room) => once(room._events, "join").then(([client]) => client),
  "before the client confirms": (room) =>
    reach(room, "_onJoin", (client) => client.ref.pause()).then(
      async (client) => (await until(() => client.ref._socket.readableLength > 0), client),
    ),
  "before the state is sent": (room) =>
    new Promise(
      (resolve) =>
        (room.sendFullState = ((send) => (client) => ((room.sendFullState = send), resolve(client)))(
          room.sendFullState,
        )),
    ),
};

/** Resolves with the client at the next call of a method, which also awaits `hold(client)`. */
function reach(room, name, hold) {
  const original = room[name];
  return new Promise((resolve) => {
    room[name] = (client, ...args) => {
      room[name] = original;
      resolve(client);
      return Promise.all([original.call(room, client, ...args), hold(client)]);
    };
  });
}

/** Each ends a connection, given its two sockets. The last leaves it open, as a change of network does. */
const BREAKS = {
  reset: (_, { ref }) => ref.terminate(),
  ...Object.fromEntries(
    (process.env.HEADCOUNT_LONG ? [undefined, 1000, 1001, 1011, 1012, 4002] : [1012]).map((code) => [
      `close ${code}`,
      (socket) => socket.close(code),
    ]),
  ),
  silence: () => {},
};

for (const [name, isDurable, hooks] of ROOMS) {
  for (const [moment, reachMoment] of Object.entries(MOMENTS)) {
    test(`a player keeps the seat in ${name} when the connection breaks ${moment}`, async () => {
      const players = Object.keys(BREAKS);
      const { log, matchmaking, reservations, room, enter } = await startMatch(isDurable, hooks, players);
      for (const player of players) {
        const resumed = gate();
        const reached = reachMoment(room(), resumed.passed);
        const socket = connect(reservations[player]);
        const first = await reached;
        await until(() => socket.readyState !== socket.CONNECTING);
        const closed = once(first.ref, "close");
        BREAKS[player](socket, first);
        if (player !== "silence") await Promise.all([closed, first.ref.resume()]);
        // The next attempt may arrive while `onJoin` is still running.
        const [client] = await Promise.all([enter(player), reach(room(), "_onJoin", resumed.open)]);
        assert.deepEqual(
          [log.splice(0), client.left, matchmaking.status(player).state],
          [[`${player} joins`, `${player} returns`], undefined, "matched"],
        );
        first.ref.resume();
      }
      assert.deepEqual(
        [room().clients.length, (await matchMaker.query({ roomId: room().roomId }))[0].clients],
        [players.length, players.length],
      );
    });
  }

  test(`a player keeps the seat in ${name} when the connection breaks during onReconnect`, async () => {
    const { log, reservations, room, enter } = await startMatch(isDurable, hooks, ["ann"]);
    await drop(room(), await enter("ann"));
    const reached = reach(room(), "onReconnect", ({ ref }) => (ref.terminate(), once(ref, "close")));
    connect(reservations.ann);
    await reached;
    await enter("ann");
    assert.deepEqual(log, ["ann joins", "ann returns", "ann returns"]);
  });

  test(`${name} notices a lost connection although it has no onJoin`, async () => {
    const { room, enter } = await startMatch(isDurable, { ...hooks, onJoin: undefined }, ["ann"]);
    await drop(room(), await enter("ann"));
    assert.equal((await enter("ann")).left, undefined);
  });

  test(`a player whom onJoin of ${name} refuses loses the seat, also if the connection has broken`, async () => {
    const { log, matchmaking, reservations, room } = await startMatch(isDurable, hooks, ["ann"]);
    const refuse = async ({ ref }) => {
      ref.terminate();
      await once(ref, "close");
      throw new Error("banned");
    };
    await Promise.all([reach(room(), "onJoin", refuse), connect(reservations.ann)]);
    await until(() => [log, matchmaking.status("ann").state], [["ann joins", "ann leaves"], "idle"]);
  });
}

/** Begins a join with the SDK, which will not reconnect. Returns its socket. */
function connect(reservation) {
  let joining;
  sdk.createRoom = (...args) => (joining = Object.getPrototypeOf(sdk).createRoom.apply(sdk, args));
  sdk.consumeSeatReservation(reservation).catch(() => {});
  delete sdk.createRoom;
  joining.reconnection.maxRetries = 0;
  joining.onError(() => {});
  return joining.connection.transport.ws;
}

for (const [cause, stop] of Object.entries({
  "a crash": (room) => saveRoom(room).then(() => crash(room)),
  "a move": moveRoom,
})) {
  test(`a player whose onJoin ${cause} has interrupted joins again`, async () => {
    const { log, reservations, room, enter } = await startMatch(true, {}, ["ann", "bob"], { hookTimeout: 20 });
    await Promise.all([reach(room(), "onJoin", () => gate().passed), connect(reservations.ann)]);
    await moveRoom(await stop(room()));
    await drop(room(), await enter("ann"));
    await enter("ann");
    assert.deepEqual(log, ["ann joins", "ann joins", "ann returns"]);
  });
}

test("a second connection replaces the first, even in a room that allows no reconnection", async () => {
  const { log, room, enter } = await startMatch(false);
  const [old, bob] = [await enter("ann"), await enter("bob")];
  await enter("ann");
  await until(() => old.left?.code, 4002);
  assert.deepEqual(
    [log, [...room().clients].map(({ sessionId }) => sessionId)],
    [
      ["ann joins", "bob joins", "ann returns"],
      [old.sessionId, bob.sessionId],
    ],
  );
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
  const { matchmaking, room, enter } = await startMatch(true, {
    onDrop: () => new Promise((resolve) => (resume = resolve)),
  });
  const [ann, bob] = [await enter("ann"), await enter("bob")];
  await moveRoom(room());
  for (const client of [ann, bob]) await settle(room(), client);
  await drop(room(), ann);
  await bob.leave();
  await until(() => matchmaking.status("bob").state, "idle");
  resume();
  await enter("ann");
});
