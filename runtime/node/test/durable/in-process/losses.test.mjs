// What a move would lose: the warnings, and their remedies.
import assert from "node:assert/strict";
import { test } from "node:test";
import { clearInterval, clearTimeout, setInterval } from "node:timers";
import { setImmediate as nextTurn } from "node:timers/promises";

import { Room, matchMaker } from "@colyseus/core";
import { ArraySchema, MapSchema } from "@colyseus/schema";
import { clearRoomTimer, moveRoom, setRoomTimer } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import { create, define, join, lossesOf, schemaClass, settle, warnings } from "./local.mjs";

const HOUR_MS = 3_600_000;

const Card = schemaClass({ face: "string", marks: ["number"] }, undefined, "Card");
const Player = schemaClass({ score: "number" }, undefined, "Player");
const State = schemaClass({ players: { map: Player }, table: [Card] });

class Table extends Room {
  autoDispose = false;
  state = new State().assign({ players: new MapSchema(), table: new ArraySchema() });

  onJoin(client) {
    this.state.players.set(client.sessionId, new Player().assign({ score: 0 }));
  }
}

/** Advances a room's clock. */
function skip(room, milliseconds) {
  room.clock.currentTime -= milliseconds;
  room.clock.tick();
}

/** A room is checked for the last time when it ends. */
async function finalLossesOf(room) {
  await room.disconnect();
  await nextTurn();
  return lossesOf(room).join("\n");
}

test("each thing that a room would lose is named once for its type, before any move", async () => {
  class Careless extends Table {
    #secret = 0;
    deck = [1, 2, 3];
    rules = { limit: 5 };
    world = new (class World {
      steps = 0;
    })();
    hostile = new Proxy({}, { has: () => assert.fail("a trap") });
    messages = { start: (client) => this.startRound(client) };

    onCreate() {
      this.players = this.state.players;
      this.clock.setTimeout(() => {}, HOUR_MS);
      this.clock.setInterval(() => {}, HOUR_MS);
      setInterval(() => {}, HOUR_MS).unref();
      this.onMessage("early", () => {});
    }

    async startRound(client) {
      this.#secret = this.#secret + this.deck.pop();
      this.current = this.players.get(client.sessionId);
      this.current.hand = [7];
      this.world.steps++;
      client.nickname = "ann";
      this.onMessage("move", () => {});
      this.setSimulationInterval(() => {}, 50);
      this.presence.subscribe("news", () => {});
      await nextTurn();
      this.armTimers();
      client.send("started");
    }

    armTimers() {
      this.timer = this.clock.setTimeout(() => {}, HOUR_MS);
      this.later();
    }

    later() {
      setTimeout(() => {}, HOUR_MS).unref();
    }
  }
  const name = define(Careless);
  const play = async () => {
    const room = matchMaker.getLocalRoomById((await matchMaker.createRoom(name, {})).roomId);
    const client = await join(room);
    client.send("start");
    await until(() => client.received.length > 0);
    return room;
  };
  const first = await play();
  await until(() => /later/.test(lossesOf(first)));
  await first.disconnect();
  const text = await finalLossesOf(await play());
  const named = [
    /\bdeck, current, Player\.hand/,
    /fields: \["deck","current","hand"]/,
    /world, which are not plain data/,
    /#secret/,
    /client\.nickname/,
    /"move"/,
    /"news"/,
    /loop that startRound/,
    /armTimers \(losses.test.mjs:\d+\)/,
    /later \(/,
    /timers set in onCreate/,
    /intervals set in onCreate/,
  ];
  for (const pattern of named) assert.equal(text.split(pattern).length, 2, `${pattern} in ${text}`);
  assert.doesNotMatch(text, /rules|hostile|players|early|\btimer\b|messages/);
});

test("a room that saves, rebuilds or ignores everything causes no warning", async () => {
  class Careful extends Table {
    #round = 0;
    deck = [1, 2];
    bids = new Map();
    cache = {};
    world = { steps: 0 };

    onCreate() {
      this.setSimulationInterval(() => this.world.steps++, 5);
      this.poll = setInterval(() => {}, HOUR_MS).unref();
      clearTimeout(setTimeout(() => {}, HOUR_MS));
    }

    play() {
      this.#round++;
      this.bids.set("ann", this.deck.pop());
      this.cache.hit = true;
      this.openBidding();
      this.flash();
      setRoomTimer(this, "play", HOUR_MS);
    }

    openBidding() {
      this.onMessage("bid", () => {});
      this.clock.setTimeout(() => {}, HOUR_MS);
    }

    flash() {
      this.clock.setTimeout(() => {}, HOUR_MS);
    }

    saved() {
      const { bids } = this;
      return bids;
    }

    onCacheRoom() {
      return [this.#round, this.saved()];
    }

    onRestoreRoom(cache) {
      Object.assign(this, { bids: cache[1] });
      this.world = { steps: 0 };
      this.openBidding();
    }

    onUnloadRoom() {
      clearInterval(this.poll);
    }
  }
  let room = await create(Careful, { fields: ["deck"], ignore: ["cache", "flash"] });
  const client = await join(room);
  room.play();
  room = await moveRoom(room);
  await settle(room, client);
  room.play();
  assert.equal(await finalLossesOf(room), "");
});

test("an interval of onCreate that the game has stopped is named, unless the room ends with it", async () => {
  for (const [stop, moves, expected] of [
    ["clear", true, /the end of the intervals set in onCreate/],
    ["pause", true, /the end of the intervals/],
    ["clear", false, /^$/],
  ]) {
    const room = await create(
      class extends Table {
        onCreate() {
          this.countdown = this.clock.setInterval(() => {}, HOUR_MS);
        }
      },
    );
    room.countdown[stop]();
    assert.match(await finalLossesOf(moves ? await moveRoom(room) : room), expected);
  }
});

test("a private field is named if onCacheRoom saves it and nothing restores it, unlike the fields of @colyseus/testing", async () => {
  const room = await create(
    class extends Table {
      #pot = 0;

      onCacheRoom() {
        return this.#pot;
      }
    },
  );
  room._waitingForPatch = [0];
  const text = await finalLossesOf(room);
  assert.match(text, /#pot/);
  assert.doesNotMatch(text, /_waitingForPatch/);
});

test("a field that each onCreate sets differently is named at the first move", async () => {
  let runs = 0;
  const room = await moveRoom(
    await create(
      class extends Table {
        answer = runs++;
        limit = 10;
      },
    ),
  );
  assert.match(await finalLossesOf(room), /the fields answer:/);
});

test("the named fields move with the room, including schema objects outside the state", async () => {
  class Dealer extends Table {
    deck = new ArraySchema(new Card().assign({ face: "initial" }));
    pending = "from the constructor";
  }
  const old = await create(Dealer, { fields: ["deck", "pending", "current", "hand"] });
  const client = await join(old);
  old.deck = new ArraySchema(new Card().assign({ face: "K", marks: [1, 2] }));
  old.pending = undefined;
  old.current = old.state.players.get(client.sessionId);
  old.current.hand = [new Card().assign({ face: "A" })];

  const room = await moveRoom(old);
  assert.notEqual(room, old);
  assert.equal(room.pending, undefined);
  assert.equal(room.current, room.state.players.get(client.sessionId));
  room.state.table.push(room.deck.pop(), room.current.hand.pop());
  await settle(room, client);
  assert.deepEqual(
    client.state.table.map(({ face, marks }) => [face, ...(marks ?? [])]),
    [["K", 1, 2], ["A"]],
  );
  assert.equal(await finalLossesOf(room), "");
});

test("a named field that cannot come back as it is causes a warning", async () => {
  const room = await create(Table, { fields: ["host"] });
  await join(room);
  room.host = room.clients[0];
  await moveRoom(room);
  assert.ok(warnings.some((warning) => warning.includes("the field host is an instance of WebSocketClient")));
});

test("room timers keep their remaining time, fire once, and can be cleared after a move", async () => {
  const rung = [];
  class Timed extends Table {
    onCreate() {
      setRoomTimer(this, "ring", HOUR_MS, "opening");
    }

    ring(what) {
      rung.push(what);
    }
  }
  let room = await create(Timed);
  setRoomTimer(room, "ring", 2 * HOUR_MS, "turn");
  setRoomTimer(room, "ring", 4 * HOUR_MS, "turn");
  setRoomTimer(room, "ring", 4 * HOUR_MS, "cancelled");
  skip(room, 1.5 * HOUR_MS);
  room = await moveRoom(room);
  clearRoomTimer(room, "ring", "cancelled");
  skip(room, 2 * HOUR_MS);
  assert.deepEqual(rung, ["opening"]);
  room = await moveRoom(room);
  skip(room, HOUR_MS);
  room = await moveRoom(room);
  skip(room, 5 * HOUR_MS);
  assert.deepEqual(rung, ["opening", "turn"]);
  for (const args of [
    [room, "missing", 1],
    [room, "ring", NaN],
    [room, "ring", 1, {}],
    [{}, "toString", 1],
  ])
    assert.throws(() => setRoomTimer(...args), { code: "BADOPTION" });
  assert.equal(await finalLossesOf(room), "");
});

test("settings that the game has changed move with the room, and a new version may change the others", async () => {
  const version = (maxMessagesPerSecond) =>
    class extends Table {
      maxMessagesPerSecond = maxMessagesPerSecond;
    };
  const old = await create(version(10));
  Object.assign(old, { patchRate: 20, seatReservationTimeout: 99, autoBatchMessages: true });
  define(version(20), {}, old.roomName);
  const { patchRate, seatReservationTimeout, maxMessagesPerSecond, autoBatchMessages } = await moveRoom(
    await moveRoom(old),
  );
  assert.deepEqual([patchRate, seatReservationTimeout, maxMessagesPerSecond, autoBatchMessages], [20, 99, 20, true]);
});

test("moveRoom rejects for a room that cannot be saved or restored, or is not running", async () => {
  const room = await create(Table, { fields: ["heights"] });
  room.heights = new Float32Array(1);
  await assert.rejects(moveRoom(room), /the field heights is a Float32Array/);
  room.heights = [];
  define(
    class extends Table {
      onRestoreRoom() {
        throw new Error("a bug in the hook");
      }
    },
    {},
    room.roomName,
  );
  await assert.rejects(moveRoom(room), /could not restore the room .*a bug in the hook/);
  await assert.rejects(moveRoom(room), { code: "CLOSED" });
  await assert.rejects(moveRoom(new Table()), { code: "BADOPTION" });
});
