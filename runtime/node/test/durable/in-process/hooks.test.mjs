// Hooks that are running when their room moves, crashes or shuts down, and `allowReconnection` outside the room's class.
import "./proxy-close-codes.mjs";

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";

import { Room, matchMaker } from "@colyseus/core";
import { moveRoom, saveRoom } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import {
  connectionOf,
  crash,
  create,
  drop,
  gate,
  join,
  keepAway,
  lossesOf,
  schemaClass,
  sdk,
  server,
  settle,
  track,
  warnings,
} from "./local.mjs";

// Colyseus prints each connection that it refuses.
console.error = console.warn = () => {};

const State = schemaClass({ finished: "number" });
const seatsOf = async ({ roomId }) => (await matchMaker.query({ roomId }))[0].clients;
const isWarned = (text) => warnings.some((warning) => warning.includes(text));

/** Makes a room whose `slowHook` waits for `slow` and then changes the state. Each of its hooks is logged. */
async function createSlow(slowHook, options) {
  const [log, slow] = [[], gate()];
  class Game extends Room {
    autoDispose = false;
    state = new State().assign({ finished: 0 });
  }
  for (const hook of new Set([slowHook, "onLeave"])) {
    Game.prototype[hook] = async function (_, code) {
      log.push(hook === "onLeave" ? `onLeave ${code}` : hook);
      if (hook !== slowHook) return;
      await slow.passed;
      this.state.finished++;
    };
  }
  return { room: await create(Game, { saveInterval: 60_000, ...options }), log, slow };
}

/** Each starts a hook, and resolves with a function that makes the player return, if it can. */
const STARTS = {
  onLeave: async (room) => void (await join(room)).leave(),
  onDrop: async (room) => {
    const client = await join(room);
    await drop(room, client);
    return () => track(sdk.reconnect(client.reconnectionToken));
  },
  onReconnect: async (room) => {
    const client = await join(room);
    (await drop(room, client))();
    return () => client;
  },
  onJoin: (room) => {
    const joining = track(sdk.joinById(room.roomId));
    joining.catch(() => {});
    return () => joining;
  },
};

async function startHook(hook, options) {
  const { room, log, slow } = await createSlow(hook, options);
  const comeBack = await STARTS[hook](room);
  await until(() => log.length, 1);
  return { room, log, slow, comeBack };
}

for (const [hook, calls] of Object.entries({
  onLeave: ["onLeave 4000"],
  onDrop: ["onDrop"],
  onJoin: ["onJoin"],
  onReconnect: ["onReconnect", "onReconnect"],
})) {
  test(`a move waits for ${hook}, and takes its effects along`, async () => {
    const { room: old, log, slow, comeBack } = await startHook(hook);
    const moving = moveRoom(old);
    await sleep(100);
    slow.open();
    const room = await moving;
    assert.equal(room.state.finished, 1);
    if (comeBack) await settle(room, await comeBack());
    assert.deepEqual([log, room.clients.length, await seatsOf(room)], [calls, comeBack ? 1 : 0, comeBack ? 1 : 0]);
  });
}

for (const [hook, calls, seats] of [
  ["onLeave", ["onLeave 4000"], 0],
  ["onDrop", ["onDrop"], 1],
  ["onJoin", ["onJoin", "onLeave 4002"], 0],
  ["onReconnect", ["onReconnect", "onReconnect"], 1],
]) {
  test(`a move warns of an ${hook} that does not return, and continues`, async () => {
    const { room: old, log, slow, comeBack } = await startHook(hook, { hookTimeout: 20 });
    const room = await moveRoom(old);
    slow.open();
    if (seats > 0) await settle(room, await comeBack());
    await until(() => seatsOf(room), seats);
    await moveRoom(room);
    assert.deepEqual(log.slice(0, hook === "onReconnect" ? 2 : undefined), calls);
    assert.ok(isWarned(`${hook} of the room ${room.roomId} did not finish within 20 ms`));
  });
}

for (const [hook, calls, seats] of [
  ["onLeave", ["onLeave 4000", "onLeave 4000"], 0],
  ["onDrop", ["onDrop"], 1],
  ["onJoin", ["onJoin", "onLeave 4002"], 0],
  ["onReconnect", ["onReconnect", "onReconnect"], 1],
]) {
  test(`a crash during ${hook} leaves no player half in the room`, async () => {
    const { room: old, log, slow, comeBack } = await startHook(hook);
    await saveRoom(old);
    const room = await crash(old);
    slow.open();
    if (seats > 0) await settle(room, await comeBack());
    await until(() => seatsOf(room), seats);
    assert.deepEqual(log, calls);
    if (hook === "onLeave")
      assert.deepEqual(
        [
          room.state.finished,
          isWarned(`the room ${room.roomId} has returned to a snapshot that was taken while its onLeave`),
        ],
        [1, true],
      );
  });
}

test("a finished onLeave is saved without waiting for the save interval", async () => {
  const { room: old, log, slow } = await startHook("onLeave");
  const saved = gate();
  old.onCacheRoom = () => void (old.state.finished === 1 && saved.open());
  slow.open();
  await saved.passed;
  await nextTurn();
  const room = await crash(old);
  assert.deepEqual([log, room.state.finished, await seatsOf(room)], [["onLeave 4000"], 1, 0]);
});

test("a move waits for the onLeave of an expired seat, and for the code after a failed reconnection", async () => {
  for (const [hook, limit] of [
    ["onLeave", undefined],
    ["onLeave", 0.01],
    ["onDrop", 0.01],
  ]) {
    const [log, slow] = [[], gate()];
    class Game extends Room {
      autoDispose = false;

      async [hook](client) {
        if (limit) await this.allowReconnection(client, limit).catch(() => {});
        log.push("paying");
        await slow.passed;
        log.push("paid");
      }
    }
    const old = await create(Game, { reconnectionTimeout: 100, leaveOnDrop: limit !== undefined });
    await drop(old, await join(old));
    await until(() => log, ["paying"]);
    const moving = moveRoom(old);
    await sleep(100);
    slow.open();
    const room = await moving;
    assert.deepEqual([log, await seatsOf(room)], [["paying", "paid"], 0]);
  }
});

test("an onLeave that has allowed a reconnection without awaiting it is not repeated when the seat expires after a move", async () => {
  let calls = 0;
  const old = await create(
    class extends Room {
      autoDispose = false;

      onLeave(client) {
        calls++;
        this.allowReconnection(client, "manual");
      }
    },
    { reconnectionTimeout: 100, leaveOnDrop: true },
  );
  await drop(old, await join(old));
  const room = await moveRoom(await moveRoom(old));
  await until(() => seatsOf(room), 0);
  assert.equal(calls, 1);
});

/** Stands for a command of `@colyseus/command`, which its hook need not await. */
async function reconnectCommand(room, client, seconds, log) {
  await nextTurn();
  log.push("away");
  await room.allowReconnection(client, seconds).then(
    () => log.push("back"),
    () => log.push("gone"),
  );
}

for (const [hook, isAwaited] of [
  ["onLeave", true],
  ["onDrop", true],
  ["onDrop", false],
]) {
  test(`allowReconnection works in a command that ${hook} ${isAwaited ? "awaits" : "only starts"}`, async () => {
    const log = [];
    let seconds = 0.01;
    let room = await create(
      class extends Room {
        autoDispose = false;

        [hook](client) {
          const command = reconnectCommand(this, client, seconds, log);
          return isAwaited ? command : undefined;
        }
      },
      { leaveOnDrop: hook === "onLeave" },
    );
    await drop(room, await join(room));
    await until(async () => [log, await seatsOf(room)], [["away", "gone"], 0]);

    seconds = 600;
    const client = await join(room);
    const comeBack = await drop(room, client);
    await until(() => log.length, 3);
    room = await moveRoom(room);
    await until(() => log.length, 4);
    comeBack();
    await until(() => log.slice(2), ["away", "away", "back"]);
    assert.deepEqual(lossesOf(room), []);
  });
}

test("an onLeave that turns out to allow reconnections gets its own time limit, and each later drop at once", async () => {
  const log = [];
  let seconds = 0.1;
  class Game extends Room {
    autoDispose = false;

    onLeave(client, code) {
      log.push(code);
      return reconnectCommand(this, client, seconds, log);
    }
  }
  const room = await create(Game, { reconnectionTimeout: 100 });
  await drop(room, await join(room));
  await until(() => log, [4003, "away", "gone"]);
  assert.ok(isWarned(`onLeave of the room "${room.roomName}" calls allowReconnection`));

  seconds = 600;
  const comeBack = await drop(room, await join(room));
  await until(() => log.slice(3), [1006, "away"]);
  comeBack();
  await until(() => log.at(-1), "back");
});

test("allowReconnection for a placeholder sets its time limit, and reports the outcome", async () => {
  const log = [];
  const room = await create(
    class extends Room {
      onLeave() {
        log.push("left");
      }
    },
  );
  const [returning, expiring, rejected] = [await join(room), await join(room), await join(room)];
  const comeBack = await drop(room, returning);
  for (const client of [expiring, rejected]) await drop(room, client);
  const [first, second, third] = room.clients;
  await reconnectCommand(room, second, 0.01, log);
  room.allowReconnection(third, "manual").reject();
  await until(() => room.clients.length, 1);
  const returned = room.allowReconnection(first, 600);
  comeBack();
  assert.equal((await returned).sessionId, returning.sessionId);
  assert.deepEqual(log.toSorted(), ["away", "gone", "left", "left"]);
});

test("a time limit from onRestoreRoom applies, and a longer one than reconnectionTimeout survives the next move", async () => {
  let limits = [600, 0.01];
  const old = await create(
    class extends Room {
      onRestoreRoom() {
        limits.forEach((seconds, index) => this.allowReconnection(this.clients[index], seconds));
      }
    },
    { reconnectionTimeout: 100, leaveOnDrop: false },
  );
  const [ann, bob] = [await join(old), await join(old)];
  const [comeBack] = [ann, bob].map(keepAway);
  let room = await moveRoom(old);
  await until(() => seatsOf(room), 1);
  limits = [];
  room = await moveRoom(room);
  await sleep(200);
  comeBack();
  await settle(room, ann);
  assert.equal(ann.left, undefined);
});

test("allowReconnection for a client that is still connected applies to its drop", async () => {
  const room = await create(Room, { reconnectionTimeout: 100 });
  const client = await join(room);
  const returned = room.allowReconnection(connectionOf(room, client), 600);
  const comeBack = await drop(room, client);
  await sleep(200);
  comeBack();
  assert.equal((await returned).sessionId, client.sessionId);
});

test("a proxy that restarts costs no seat", async () => {
  const { room, log } = await createSlow("onLeave");
  const client = await join(room);
  client.connection.transport.ws.close(1012);
  await until(() => !connectionOf(room, client));
  await settle(room, await track(sdk.reconnect(client.reconnectionToken)));
  assert.deepEqual(log, []);
});

// This ends the server, so it is the last.
test("a shutdown waits for the hooks of rooms that have ended, but not for ever", async () => {
  const [disposing, hungDisposing, hungLeaving] = [
    await createSlow("onDispose"),
    await createSlow("onDispose", { hookTimeout: 20 }),
    await createSlow("onLeave", { hookTimeout: 20 }),
  ];
  await join(hungLeaving.room);
  for (const { room, log } of [disposing, hungDisposing, hungLeaving]) {
    void room.disconnect();
    await until(() => log.length, 1);
  }
  const shutdown = server.gracefullyShutdown(false).then(() => disposing.room.state.finished);
  await until(
    () =>
      isWarned(`onDispose of the room ${hungDisposing.room.roomId} did not finish`) &&
      isWarned(`onLeave of the room ${hungLeaving.room.roomId} did not finish`),
  );
  await Promise.race([shutdown, sleep(500)]);
  disposing.slow.open();
  assert.deepEqual([await shutdown, disposing.log], [1, ["onDispose"]]);
  hungLeaving.slow.open();
});
