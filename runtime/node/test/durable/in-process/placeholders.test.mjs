// Players who are in `room.clients` without a connection: their seats, their messages and their removal.
import assert from "node:assert/strict";
import { test } from "node:test";

import { ClientState, Room, matchMaker } from "@colyseus/core";
import { moveRoom, saveRoom } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import {
  connectionOf,
  create,
  drop,
  join,
  keepAway,
  schemaClass,
  sdk,
  settle,
  successorOf,
  track,
  warnings,
} from "./local.mjs";

// Colyseus prints each connection that it refuses.
console.error = console.warn = () => {};

/** Returns a room class, and the log of all its rooms. */
function logging() {
  const log = [];
  class Game extends Room {
    maxClients = 3;
    seatReservationTimeout = 3_600;

    onLeave(_, code) {
      log.push(code);
    }

    onDispose() {
      log.push("disposed");
    }
  }
  return { Game, log };
}

const idsOf = (clients) => [...clients].map(({ sessionId }) => sessionId);
const messagesOf = ({ received }) =>
  received.filter(([type]) => !type.startsWith("mark")).map(([, message]) => message);

/** Each makes placeholders of the clients, and resolves with the room. */
const ABSENCES = {
  "a lost connection": async (room, clients) => {
    for (const client of clients) await drop(room, client);
    return room;
  },
  "a move": (room, clients) => {
    clients.forEach(keepAway);
    return moveRoom(room);
  },
};

const REMOVALS = {
  leave: (room) => room.clients.forEach((client) => client.leave()),
  disconnect: (room) => room.disconnect(),
  ...(Room.prototype.kickClient && { kickClient: (room) => idsOf(room.clients).forEach((id) => room.kickClient(id)) }),
};

for (const [cause, makeAbsent] of Object.entries(ABSENCES)) {
  test(`after ${cause}, a placeholder takes one seat until leave frees it`, async () => {
    const { Game, log } = logging();
    let room = await create(Game);
    const [ann, bob] = [await join(room), await join(room)];
    room = await makeAbsent(room, [ann, bob]);
    assert.deepEqual(
      [...room.clients].map(({ state }) => state),
      [ClientState.RECONNECTING, ClientState.RECONNECTING],
    );
    const cat = await join(room);
    await assert.rejects(join(room), /locked/);

    room.clients[1].leave(4321);
    await until(() => !room.locked);
    await assert.rejects(sdk.reconnect(bob.reconnectionToken), /expired/);
    const dan = await join(room);
    // Other players know a session's id.
    await assert.rejects(
      sdk.consumeSeatReservation({
        name: room.roomName,
        roomId: room.roomId,
        processId: matchMaker.processId,
        sessionId: ann.sessionId,
      }),
      /expired/,
    );
    await settle(room, await track(sdk.reconnect(ann.reconnectionToken)));
    assert.deepEqual(
      [idsOf(room.clients), log, (await matchMaker.query({ roomId: room.roomId }))[0].clients],
      [idsOf([ann, cat, dan]), [4321], 3],
    );
  });

  for (const [name, remove] of Object.entries(REMOVALS)) {
    test(`after ${cause}, ${name} calls onLeave for each placeholder, and the room ends`, async () => {
      const { Game, log } = logging();
      const users = matchMaker.stats.local.ccu;
      const room = await create(Game);
      await remove(await makeAbsent(room, [await join(room), await join(room)]));
      await until(() => [log, matchMaker.stats.local.ccu], [[4000, 4000, "disposed"], users]);
    });
  }

  test(`after ${cause}, a placeholder expires`, async () => {
    const { Game, log } = logging();
    const room = await create(Game, { reconnectionTimeout: 100 });
    await makeAbsent(room, [await join(room)]);
    await until(() => log, [4003, "disposed"]);
  });
}

test("onRestoreRoom has the players for whom onDrop has not been called, and can remove them", async () => {
  const { Game, log } = logging();
  const room = await create(
    class extends Game {
      onDrop() {
        log.push("dropped");
      }

      onRestoreRoom() {
        log.push(idsOf(this.clients));
        this.clients[0].leave(4321);
      }
    },
  );
  const [ann, bob] = [await join(room), await join(room)];
  await drop(room, ann);
  await ABSENCES["a move"](room, [bob]);
  await until(() => log, ["dropped", [bob.sessionId], 4321]);
});

test("a player who is removed while its connection closes for a move does not return", async () => {
  const { Game, log } = logging();
  let room = await create(Game);
  const [ann, bob] = [await join(room), await join(room)];
  const connection = connectionOf(room, ann);
  connection.ref.prependListener("close", () => connection.leave(4321));
  room = await moveRoom(room);
  await until(() => ann.left);
  assert.deepEqual([log, idsOf(room.clients)], [[4321], [bob.sessionId]]);
});

test("messages that are sent during a move arrive in order, and a crash does not repeat them", async () => {
  let room = await create(
    class extends Room {
      state = new (schemaClass({ round: "number" }))();
      patchRate = 3_600_000;
    },
  );
  const client = await join(room);
  const comeBack = keepAway(client);
  const old = connectionOf(room, client);
  old.ref.prependListener("close", () => {
    old.send("line", 1);
    room.broadcast("line", 2, { afterNextPatch: true });
  });
  room = await moveRoom(room);
  room.clients[0].sendBytes("line", Uint8Array.of(3));
  room = await moveRoom(room);
  await saveRoom(room);
  comeBack();
  await settle(room, client);
  room.clock.setTimeout(() => assert.fail("a crash"), 0);
  room.broadcastPatch();
  await settle(await successorOf(room), client);
  assert.deepEqual(messagesOf(client), [1, 2, Uint8Array.of(3)]);
});

test("a client object that the game has kept reaches the player's later connections", async () => {
  const room = await create(Room);
  const client = await join(room);
  const kept = connectionOf(room, client);
  for (const round of [1, 2]) {
    const comeBack = await drop(room, client);
    kept.send("away", -round);
    comeBack();
    await settle(room, client);
    kept.send("back", round);
    await settle(room, client);
  }
  kept.leave(4321);
  await until(() => client.left?.code, 4321);
  assert.deepEqual(messagesOf(client), [-1, 1, -2, 2]);
});

test("a full queue drops its oldest messages with a warning, and does not keep the room from moving", async () => {
  let room = await create(Room);
  const clients = await Promise.all(Array.from({ length: 5 }, () => join(room)));
  const [comeBack] = await Promise.all(clients.map((client) => drop(room, client)));
  for (let number = 0; number < 20; number++) room.broadcast("line", [number, "x".repeat(20_000)]);
  room = await moveRoom(room);
  comeBack();
  await settle(room, clients[0]);
  assert.deepEqual(
    messagesOf(clients[0]).map(([number]) => number),
    [18, 19],
  );
  assert.match(warnings.join(), /dropped the oldest 18 messages to an absent player/);
});

test("a reconnection replaces one whose onReconnect is still running", async () => {
  const { Game, log } = logging();
  let finish;
  const room = await create(
    class extends Game {
      onReconnect() {
        return finish ? undefined : new Promise((resolve) => (finish = resolve));
      }
    },
  );
  const old = await join(room);
  (await drop(room, old))();
  await until(() => finish);
  const client = await track(sdk.reconnect(old.reconnectionToken));
  finish();
  await settle(room, client);
  assert.deepEqual([client.left, idsOf(room.clients), log], [undefined, [old.sessionId], []]);
});

test(
  "a restored placeholder has an input",
  { skip: !Room.prototype.defineInput && "needs Colyseus 0.18" },
  async () => {
    const Input = schemaClass({ x: "int8" });
    const room = await create(
      class extends Room {
        inputs = this.defineInput(Input);
      },
    );
    const client = await join(room);
    assert.equal((await ABSENCES["a move"](room, [client])).inputs.get(client.sessionId).latest.x, 0);
  },
);

test("allowReconnection for a player's former client applies to the placeholder of the current one", async () => {
  const { Game, log } = logging();
  const room = await create(Game);
  const ann = await join(room);
  const former = connectionOf(room, ann);
  (await drop(room, ann))();
  await settle(room, ann);
  const comeBack = await drop(room, ann);

  room.allowReconnection(former, 60);
  room.broadcast("news", 1);
  comeBack();
  await settle(room, ann);
  assert.deepEqual([idsOf(room.clients), messagesOf(ann), log], [idsOf([ann]), [1], []]);

  await drop(room, ann);
  room.allowReconnection(former, 0);
  await until(() => log, [4003, "disposed"]);
});
