// Rooms that throw or cannot be saved, in a process that survives that.
import assert from "node:assert/strict";
import { describe, test } from "node:test";

import { Room, matchMaker } from "@colyseus/core";
import { moveRoom, saveRoom } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import { connectionOf, create, define, join, node, schemaClass, settle, successorOf, warnings } from "./local.mjs";

const State = schemaClass({ count: "number" });

class Counter extends Room {
  autoDispose = false;
  state = new State().assign({ count: 0 });
}

const bug = () => {
  throw new TypeError("a bug");
};
const asyncBug = async () => bug();

/** Resolves with the reason once a room has failed. */
async function failureOf({ roomName, roomId }) {
  const record = async () =>
    JSON.parse(await node.presence.hget("headcount:failed:1", `colyseus/${roomName}:${roomId}`));
  await until(async () => (await record())?.is_final);
  return (await record()).reason;
}

describe("a room that throws", { concurrency: true }, () => {
  const timers = {
    "a timeout": (room) => room.clock.setTimeout(bug, 1),
    "an asynchronous interval": (room) => room.clock.setInterval(asyncBug, 1),
    "its game loop": (room) => room.setSimulationInterval(bug, 1),
    "an asynchronous game loop": (room) => room.setSimulationInterval(asyncBug, 1),
    onBeforePatch: (room) => (room.onBeforePatch = bug),
  };
  for (const [name, plant] of Object.entries(timers)) {
    test(`in ${name} restarts from its last snapshot, with its clients`, async () => {
      const old = await create(Counter, { saveInterval: 60_000 });
      const client = await join(old);
      old.state.count = 1;
      await saveRoom(old);
      old.state.count = 2;
      plant(old);
      await settle(await successorOf(old), client);
      assert.equal(client.state.count, 1);
      assert.ok(
        warnings.some(
          (warning) =>
            warning.startsWith(`a timer of the room ${old.roomId} threw`) && warning.includes("supervision.test.mjs"),
        ),
      );
    });
  }

  test("in a handler continues, and is logged", async () => {
    const room = await create(
      class extends Counter {
        messages = { bug, asyncBug, count: () => this.state.count++ };
        onDrop() {}
        onLeave = asyncBug;
        async onCreate() {
          await this.presence.subscribe("topic", bug);
        }
      },
      { reconnectionTimeout: 100 },
    );
    const [client, leaving] = [await join(room), await join(room)];
    leaving.reconnection.maxRetries = 0;
    connectionOf(room, leaving).ref.terminate();
    await room.presence.publish("topic", 1);
    for (const type of ["bug", "asyncBug", "count"]) client.send(type);
    await until(
      async () => client.state.count === 1 && (await matchMaker.query({ roomId: room.roomId }))[0].clients === 1,
    );
    assert.equal(matchMaker.getLocalRoomById(room.roomId), room);
    assert.ok(warnings.some((warning) => warning.startsWith(`a handler of the room ${room.roomId} threw`)));
  });

  test("each time that it starts is set aside with its snapshot, and no longer listed", async () => {
    const neighbour = await create(Counter);
    let starts = 0;
    class Buggy extends Counter {
      onCreate({ id }) {
        this.roomId = id;
      }

      onRestoreRoom() {
        starts++;
        this.setSimulationInterval(bug, 1);
      }
    }
    const name = define(Buggy);
    await matchMaker.createRoom(name, { id: "buggy" });
    const room = matchMaker.getLocalRoomById("buggy");
    room.clock.setTimeout(bug, 1);
    assert.equal(await failureOf(room), "it threw TypeError: a bug");
    await until(async () => (await matchMaker.query({ roomId: "buggy" })).length === 0);
    assert.equal(starts, 2);
    await assert.rejects(matchMaker.createRoom(name, { id: "buggy" }), /has failed and its snapshot is kept/);
    assert.equal(matchMaker.getLocalRoomById(neighbour.roomId), neighbour);
  });

  for (const [name, value, reason] of [
    ["is too large", "x".repeat(2 ** 20), /max_value_bytes/],
    ["cannot be encoded", new Float32Array(1), /Float32Array/],
  ]) {
    test(`while its state ${name} fails instead of returning to an older one`, async () => {
      const room = await create(Counter, { fields: ["extra"] });
      room.extra = value;
      await assert.rejects(saveRoom(room), reason);
      room.clock.setTimeout(bug, 1);
      assert.match(await failureOf(room), reason);
      await assert.rejects(
        create(
          class extends Counter {
            extra = value;
          },
          { fields: ["extra"] },
        ),
        reason,
      );
    });
  }
});

test("a move does not reject what the old room's clock has promised", async () => {
  const room = await create(Counter);
  let isSettled = false;
  room.clock.duration(3_600_000).finally(() => (isSettled = true));
  await moveRoom(room);
  assert.equal(isSettled, false);
});

test("an id is unique across room names, and free again when its room ends", async () => {
  class Fixed extends Counter {
    onCreate() {
      this.roomId = "fixed";
    }
  }
  const names = [define(Fixed), define(Fixed), define(Fixed)];
  await Promise.allSettled(names.map((name) => matchMaker.createRoom(name, {})));
  const claims = () =>
    Promise.all(names.map((name) => node.presence.exists(`headcount:actor:1:colyseus/${name}:fixed`)));
  assert.deepEqual((await claims()).sort(), [0, 0, 1]);
  const first = matchMaker.getLocalRoomById("fixed");
  await first.disconnect();
  await matchMaker.createRoom(first.roomName, {});
  assert.notEqual(matchMaker.getLocalRoomById("fixed") ?? first, first);
});

test("an id is free again in the turn of the event loop in which its room was created", async () => {
  const name = define(
    class extends Counter {
      onCreate() {
        this.roomId = "brief";
      }
    },
  );
  // Only some rounds take a single turn.
  for (let round = 0; round < 200; round++) {
    await matchMaker.createRoom(name, {});
    await matchMaker.getLocalRoomById("brief").disconnect();
  }
});

test("a room can take the id of one that is still ending", async (context) => {
  const name = define(
    class extends Counter {
      onCreate() {
        this.roomId = "reused";
      }
    },
  );
  const host = node.roomHost(name);
  context.mock.method(Object.getPrototypeOf(host), "status", () => "claimed", { times: 1 });
  host.close();
  await matchMaker.createRoom(name, {});
  assert.ok(matchMaker.getLocalRoomById("reused"));
});
