// Reconnection: over a connection that is still open, into hooks that await it, to a lobby, and with a shared clock.
import assert from "node:assert/strict";
import { test } from "node:test";

import { LobbyRoom, Room, matchMaker } from "@colyseus/core";
import { moveRoom } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import { connectionOf, create, join, keepAway, lossesOf, schemaClass, sdk, server, settle, track } from "./local.mjs";

const HOUR_MS = 3_600_000;

/** Returns a room class whose hook awaits the reconnection, and the log of all its rooms. */
function awaiting(hook) {
  const log = [];
  class Game extends Room {
    autoDispose = false;

    async [hook](client) {
      log.push("away");
      try {
        await this.allowReconnection(client, 600);
        client.send("welcome");
        log.push("back");
      } catch {
        log.push("gone");
      }
    }
  }
  return { Game, log };
}

class Plain extends Room {
  leaves = 0;

  onLeave() {
    this.leaves++;
  }
}

class WithOnDrop extends Plain {
  onDrop() {}
}

for (const [name, roomClass] of Object.entries({
  "no hook for it": Plain,
  onDrop: WithOnDrop,
  "an awaiting onLeave": awaiting("onLeave").Game,
})) {
  test(`a reloaded page keeps its seat while the old connection is open, in a room with ${name}`, async () => {
    const room = await create(roomClass);
    const old = await join(room);
    const stale = connectionOf(room, old);
    const client = await track(sdk.reconnect(old.reconnectionToken));
    await until(() => (connectionOf(room, client) ?? stale) !== stale);
    await settle(room, client);
    assert.deepEqual(
      [client.sessionId, client.left, room.clients.length, room.leaves ?? 0],
      [old.sessionId, undefined, 1, 0],
    );
    assert.equal((await matchMaker.query({ roomId: room.roomId }))[0].clients, 1);
    await until(() => old.left?.code === 4002);
  });
}

test("the SDK's own reconnection replaces a connection that the server still takes for open", async () => {
  const room = await create(
    class extends Plain {
      seatReservationTimeout = 3_600;
    },
  );
  const client = await join(room);
  const stale = connectionOf(room, client);
  // As after a change of network: the client gives its socket up, and nothing of that reaches the server.
  const { ws } = client.connection.transport;
  const { onclose } = ws;
  ws.onclose = ws.onmessage = null;
  onclose({ code: 1006 });
  await until(() => (connectionOf(room, client) ?? stale) !== stale);
  await settle(room, client);
  assert.deepEqual([client.left, room.clients.length, room.leaves], [undefined, 1, 0]);
});

for (const hook of ["onDrop", "onLeave"]) {
  test(`the code after an awaited allowReconnection in ${hook} runs after moves, once`, async () => {
    const { Game, log } = awaiting(hook);
    let room = await create(Game);
    const [returning, leaving] = [await join(room), await join(room)];
    for (const client of [returning, leaving]) {
      client.reconnection.maxRetries = 0;
      connectionOf(room, client).ref.terminate();
    }
    await until(() => log.length === 2);
    room = await moveRoom(await moveRoom(room));
    assert.deepEqual(log.splice(0), Array(6).fill("away"));

    const back = await track(sdk.reconnect(returning.reconnectionToken));
    await until(() => back.received.some(([type]) => type === "welcome"));
    room._reconnections[leaving.reconnectionToken.split(":")[1]][1].reject(false);
    await until(async () => (await matchMaker.query({ roomId: room.roomId }))[0].clients === 1);
    await settle((room = await moveRoom(room)), back);
    assert.deepEqual([log, back.left], [["back", "gone"], undefined]);
  });
}

test("a lobby keeps its clients' filters, and sends them what has changed during a move", async () => {
  server
    .define(
      "listed",
      class extends Room {
        autoDispose = false;
      },
    )
    .enableRealtimeListing();
  server
    .define(
      "other",
      class extends Room {
        autoDispose = false;
      },
    )
    .enableRealtimeListing();
  const old = await create(LobbyRoom);
  const client = await join(old, { filter: { name: "listed" } });
  const last = (type) => client.received.findLast(([received]) => received === type)?.[1];
  await until(() => last("rooms"));
  const comeBack = keepAway(client);
  const [lobby, missed] = await Promise.all([moveRoom(old), matchMaker.createRoom("listed", {})]);
  comeBack();
  await until(() => last("rooms").length > 0 || last("+"));
  await settle(lobby, client);
  assert.equal(last("+")?.[0] ?? last("rooms")[0].roomId, missed.roomId);

  const known = old.rooms.length;
  await matchMaker.createRoom("other", {});
  const { roomId } = await matchMaker.createRoom("listed", {});
  await until(() => last("+")?.[0] === roomId);
  assert.ok(client.received.every(([type, message]) => type !== "+" || message[1].name === "listed"));
  assert.equal(client.received.filter(([type]) => type === "rooms").length, 2);
  assert.equal(old.rooms.length, known, "the old lobby has unsubscribed");
  assert.deepEqual(lossesOf(lobby), []);
});

test(
  "a clock that clients estimate advances during a move, and any other does not",
  { skip: !Room.prototype.defineInput && "needs Colyseus 0.18" },
  async () => {
    const Input = schemaClass({ x: "int8" });
    class Paused extends Room {
      autoDispose = false;

      onUnloadRoom() {
        // The final snapshot is then an hour old.
        this.clock.tick = () => {};
        this.clock.currentTime -= HOUR_MS;
      }
    }
    class Shared extends Paused {
      inputs = this.defineInput(Input);
    }
    const hoursAfterMove = async (roomClass) =>
      Math.round((await moveRoom(await create(roomClass))).clock.elapsedTime / HOUR_MS);
    assert.deepEqual([await hoursAfterMove(Shared), await hoursAfterMove(Paused)], [1, 0]);
  },
);

test("a room that chooses a number as its id has it as text, also after a move", async () => {
  const room = await create(
    class extends Room {
      autoDispose = false;
      onCreate() {
        this.roomId = 1234;
      }
    },
  );
  assert.deepEqual([room.roomId, (await moveRoom(room)).roomId], ["1234", "1234"]);
  assert.equal((await matchMaker.joinById(1234)).roomId, "1234");
});
