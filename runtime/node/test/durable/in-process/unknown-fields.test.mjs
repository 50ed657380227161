// A room that returns to an old version of its game keeps what only the new version knows.
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";

import { Room } from "@colyseus/core";
import { ArraySchema, MapSchema, Schema, SetSchema, StateView, view } from "@colyseus/schema";
import { moveRoom, saveRoom } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import { crash, create, define, join, lossesOf, schemaClass, warnings } from "./local.mjs";

const named = (name, fields, base = Schema) => schemaClass(fields, base, name);
const make = (schemaClass, values) => new schemaClass().assign(values);

const gameWith = (State) =>
  class extends Room {
    autoDispose = false;
    state = new State();
  };

/** Moves a room to another version of its game. */
function deploy(room, Game, options) {
  define(Game, options, room.roomName);
  return moveRoom(room);
}

/** Runs a room in an old version, also restores that version's own snapshot there, and returns it to the new one. */
async function throughOld(room, Old, New, { play, oldOptions, newOptions } = {}) {
  const old = await deploy(room, Old, oldOptions);
  await play?.(old);
  return deploy(await moveRoom(old), New, newOptions);
}

/** Two versions of a game. The new one has a field of each kind in its players and its state, and two more classes. */
function versions() {
  const OldPlayer = named("Player", { score: "number" });
  const Pet = named("Pet", { name: "string", tricks: ["string"] });
  const Dragon = named("Dragon", { fire: "number" }, Pet);
  class Player extends Schema {
    constructor() {
      super();
      this.skin = "default";
    }
  }
  const NewPlayer = named("Player", { skin: "string", pet: Pet, score: "number" }, Player);
  const common = (Player) => ({ players: { map: Player }, queue: [Player], host: Player });
  return {
    OldPlayer,
    Player: NewPlayer,
    Pet,
    Dragon,
    Old: gameWith(named("State", common(OldPlayer))),
    New: gameWith(
      named("State", {
        season: "number",
        best: NewPlayer,
        zoo: { map: Pet },
        ...common(NewPlayer),
        tags: { set: "string" },
        mascot: Pet,
        last: NewPlayer,
      }),
    ),
  };
}

test("unknown fields survive in the state, in nested objects and in elements, with their unknown classes", async () => {
  const { Old, New, Player, Pet, Dragon } = versions();
  const room = await create(New);
  const dragon = make(Dragon, { name: "Smaug", fire: Infinity, tricks: new ArraySchema("fly") });
  room.state.assign({
    season: 3,
    zoo: new MapSchema({ cat: make(Pet, { name: "Tom" }), dragon }),
    players: new MapSchema({ ann: make(Player, { score: 1, skin: "gold", pet: dragon }) }),
    queue: new ArraySchema(make(Player, { score: 2, skin: "red" }), make(Player, { score: 3, skin: undefined })),
    host: make(Player, { score: 4, skin: "blue" }),
    tags: new SetSchema(["ranked"]),
    mascot: dragon,
  });
  dragon.hunger = 5;
  const before = room.state.toJSON();
  const { state } = await throughOld(room, Old, New);
  assert.deepEqual(state.toJSON(), before);
  assert.deepEqual([state.mascot.constructor, state.mascot.hunger], [Dragon, 5]);
  assert.ok(state.mascot === state.zoo.get("dragon") && state.mascot === state.players.get("ann").pet);
  assert.deepEqual(
    warnings.filter((warning) => warning.includes(room.roomId) || warning.includes(`"${room.roomName}"`)),
    [],
  );
});

test("unknown fields follow their object when the old version moves, removes and adds objects, and crashes", async () => {
  const { Old, New, OldPlayer, Player, Pet } = versions();
  let room = await create(New);
  const pet = make(Pet, { name: "Tom" });
  room.state.assign({
    players: new MapSchema({ ann: make(Player, { skin: "gold", pet }), bob: make(Player, { skin: "grey", pet }) }),
    queue: new ArraySchema(make(Player, { skin: "red" }), make(Player, { skin: "blue" })),
  });
  room = await deploy(room, Old);
  room.state.players.set("ann", make(OldPlayer, { score: 1 }));
  room.state.host = room.state.queue.shift();
  room.state.queue[0].score = 2;
  await until(() =>
    saveRoom(room).then(
      () => true,
      () => false,
    ),
  );
  room = await deploy(await crash(room), New);
  assert.deepEqual(room.state.toJSON(), {
    players: { ann: { skin: "default", score: 1 }, bob: { skin: "grey", pet: { name: "Tom" } } },
    queue: [{ skin: "blue", score: 2 }],
    host: { skin: "red" },
  });
});

test("an object that an unknown field shares with a known one stays shared, also after its removal", async () => {
  const { Old, New, Player } = versions();
  const room = await create(New);
  const [ann, bob] = [make(Player, { score: 1, skin: "gold" }), make(Player, { score: 2, skin: "grey" })];
  // One is saved first in the unknown field, and the other in the known one.
  room.state.assign({ best: ann, players: new MapSchema({ ann, bob }), last: bob });
  const raise = ({ state }) => state.players.forEach((player) => (player.score += 10));
  const back = await throughOld(room, Old, New, { play: raise });
  assert.ok(back.state.best === back.state.players.get("ann") && back.state.last === back.state.players.get("bob"));
  const { state } = await throughOld(back, Old, New, { play: (old) => (raise(old), old.state.players.clear()) });
  assert.deepEqual(state.toJSON(), {
    best: { score: 21, skin: "gold" },
    players: {},
    last: { score: 22, skin: "grey" },
  });
});

test("a shared object keeps its class, whichever class each field declares", async () => {
  const version = (isNew, hasBoss = true) => {
    const Unit = named("Unit", { health: "number" });
    const Boss = hasBoss && named("Boss", { rage: "number" }, Unit);
    const added = isNew && { boss: Boss, target: Unit };
    return { Boss, Game: gameWith(named("State", { ...added, units: [Unit], ...(hasBoss && { next: Boss }) })) };
  };
  const [old, { Boss, Game }] = [version(false), version(true)];
  const room = await create(Game);
  const [first, second] = [make(Boss, { rage: 1 }), make(Boss, { rage: 2 })];
  room.state.assign({ boss: first, target: second, units: new ArraySchema(first), next: second });
  const play = ({ state }) => assert.ok(state.units[0] instanceof old.Boss);
  const back = await throughOld(room, old.Game, Game, { play });
  const { boss, target, units, next } = back.state;
  assert.deepEqual(
    [boss.constructor, target.constructor, boss === units[0], target === next],
    [Boss, Boss, true, true],
  );
  await assert.rejects(deploy(back, version(false, false).Game), /Boss, which is not a known subclass of Unit/);
});

test("an anonymous subclass is not taken for another", async () => {
  const version = (...kinds) => {
    const Unit = named("Unit", { health: "number" });
    const classes = kinds.map((kind) => schemaClass({ [kind]: "number" }, Unit));
    return { classes, Game: gameWith(named("State", { unit: Unit })) };
  };
  const { classes, Game } = version("arrows", "horses");
  const room = await create(Game);
  room.state.unit = make(classes[1], { horses: 1 });
  await assert.rejects(deploy(room, version("arrows").Game), /anonymous subclass of Unit/);
});

test("a pooled object does not pass its unknown fields to its next use", { skip: !Schema.reset }, async () => {
  const { Old, New, Player } = versions();
  const room = await create(New);
  const ann = make(Player, { score: 1, skin: "gold" });
  room.state.assign({ players: new MapSchema({ ann }), last: ann });
  const play = (old) => {
    const pooled = old.state.players.get("ann");
    old.state.players.delete("ann");
    old.broadcastPatch();
    Schema.reset(pooled);
    old.state.players.set("bob", pooled.assign({ score: 2 }));
  };
  assert.deepEqual((await throughOld(room, Old, New, { play })).state.toJSON(), {
    players: { bob: { score: 2, skin: "default" } },
    last: { score: 1, skin: "gold" },
  });
});

test("a field keeps its value if the old version has it as an unsynchronized property", async () => {
  class Unsynchronized extends Schema {
    lives = 3;
  }
  const New = gameWith(named("State", { round: "number", lives: "number" }));
  const room = await create(New);
  room.state.lives = 2;
  const Old = gameWith(named("State", { round: "number" }, Unsynchronized));
  assert.equal((await throughOld(room, Old, New, { play: (old) => old.state.lives-- })).state.lives, 1);
});

test("views keep unknown objects and tags, unless the old version hides their owner", async () => {
  const version = (isNew) => {
    const Card = named("Card", { face: "string" });
    const Player = named("Player", { secret: "string", ...(isNew && { card: Card, plan: "string" }) });
    view()(Player.prototype, "secret");
    if (isNew) view()(Player.prototype, "card");
    if (isNew) view(2)(Player.prototype, "plan");
    return { Card, Player, Game: gameWith(named("State", { players: [Player] })) };
  };
  const { Card, Player, Game } = version(true);
  const room = await create(Game);
  const players = ["A", "K", "Q"].map((face) => make(Player, { card: make(Card, { face }), plan: "win" }));
  room.state.players = new ArraySchema(...players);
  await join(room);
  room.clients[0].view = new StateView();
  for (const player of players.slice(0, 2)) for (const tag of [undefined, 2]) room.clients[0].view.add(player, tag);
  const play = ({ clients, state }) => clients[0].view.remove(state.players[1]);
  const { clients, state } = await throughOld(room, version(false).Game, Game, { play });
  const [{ view: restored }] = clients;
  assert.deepEqual(
    [...state.players].map((player) => [restored.has(player.card), restored.hasTag(player, 2)]),
    [
      [true, true],
      [false, false],
      [false, false],
    ],
  );
});

test("unknown `fields` survive, with the unknown objects that they and userData refer to", async () => {
  const { Old, New, Player, Pet, Dragon } = versions();
  const newOptions = { fields: ["bids", "stable", "favorite", "path"] };
  const room = await create(New, newOptions);
  const [ann, pet] = [make(Player, { score: 1 }), make(Pet, { name: "Tom" })];
  room.state.assign({ host: ann, mascot: pet });
  Object.assign(room, { bids: new Map([[ann, 5n]]), stable: [make(Dragon, { fire: 9 })], favorite: pet });
  ann.path = [1, 2];
  pet.path = [3];
  await join(room);
  room.clients[0].userData = { pet };
  const { state, bids, stable, favorite, clients } = await throughOld(room, Old, New, { newOptions });
  assert.deepEqual([bids?.get(state.host), state.host.path, state.mascot?.path], [5n, [1, 2], [3]]);
  assert.deepEqual([stable[0].constructor, stable[0].fire], [Dragon, 9]);
  assert.ok(favorite === state.mascot && clients[0].userData.pet === state.mascot);
  assert.deepEqual(lossesOf(room), []);
});

test("unknown fields follow an object between the state and one of the room's `fields`", async () => {
  const version = (isNew) => {
    const Seal = named("Seal", { color: "string" });
    const Card = named("Card", { face: "string", ...(isNew && { foil: "boolean", marks: ["string"], seal: Seal }) });
    return { Card, Seal, Game: gameWith(named("State", { hand: [Card], ...(isNew && { seal: Seal }) })) };
  };
  const { Card, Seal, Game } = version(true);
  const options = { fields: ["deck"] };
  const room = await create(Game, options);
  const card = (face) =>
    make(Card, { face, foil: true, marks: new ArraySchema(face), seal: make(Seal, { color: face }) });
  room.state.hand = new ArraySchema(card("A"), card("Q"));
  room.deck = [card("K"), card("J")];
  const swap = ({ state, deck }) => deck.push(state.hand.shift()) && state.hand.push(deck.shift());
  let old = await deploy(room, version(false).Game, options);
  swap(old);
  swap(old);
  swap((old = await moveRoom(old)));
  const { state, deck } = await deploy(await moveRoom(old), Game, options);
  assert.deepEqual(
    [...state.hand, ...deck].map((each) => each.toJSON()),
    ["J", "A", "Q", "K"].map((face) => card(face).toJSON()),
  );
  assert.deepEqual(lossesOf(room), []);
});

/** A version that saves and restores its whole `data`, whatever that holds. */
class Keeper extends Room {
  autoDispose = false;

  onCacheRoom() {
    return this.data;
  }

  onRestoreRoom(cache) {
    this.data = cache;
  }
}

async function cacheAfter(data, Old, options) {
  const room = Object.assign(await create(Keeper), { data });
  return (await throughOld(room, Old, Keeper, options)).data;
}

test("unknown properties of the cache survive, below the same names and map keys", async () => {
  class Old extends Keeper {
    onRestoreRoom({ round, rules, teams }) {
      const known = [...teams].map(([name, { score }]) => [name, { score }]);
      this.data = { round, rules: { speed: rules.speed }, teams: new Map(known) };
    }
  }
  const team = (score) => ({ score, color: `color ${score}` });
  const data = {
    round: 1,
    jackpot: 5n,
    rules: { speed: 2, wind: [3] },
    teams: new Map([1, 2].map((n) => [n, team(n)])),
  };
  const play = async (old) => {
    old.data.round++;
    old.data.teams.delete(2);
    await saveRoom(old).catch(() => {});
    old.data.teams.set(2, { score: 0 });
  };
  const teams = new Map([[1, team(1)]]).set(2, { score: 0 });
  assert.deepEqual(await cacheAfter(data, Old, { play }), { ...data, round: 2, teams });
});

test("the cache survives a version that has no hooks, returns nothing, copies all its properties, or reads a shorter tuple", async () => {
  class Hookless extends Room {
    autoDispose = false;
  }
  class Copier extends Hookless {
    onCacheRoom() {
      return { round: this.round };
    }

    onRestoreRoom(cache) {
      Object.assign(this, cache);
    }
  }
  class Idle extends Keeper {
    onRestoreRoom() {}
  }
  class Pair extends Keeper {
    onRestoreRoom([first, second]) {
      this.data = [first, second];
    }
  }
  for (const [data, Old] of [
    [7, Hookless],
    [{ jackpot: 5 }, Idle],
    [{ round: 1, jackpot: 5 }, Copier],
    [[1, 2, 3], Pair],
  ])
    assert.deepEqual(await cacheAfter(data, Old), data);
});

test("a version that logs its cache keeps a property whose name it uses elsewhere", async () => {
  const lines = [];
  class Logger extends Keeper {
    onJoin(client) {
      client.userData = { score: 0 };
    }

    onRestoreRoom(cache) {
      lines.push(inspect(cache), JSON.stringify(cache));
      this.data = { round: cache.round };
    }
  }
  const data = { round: 1, score: 5 };
  assert.deepEqual(await cacheAfter(data, Logger), data);
  assert.deepEqual(lines.slice(0, 2), [inspect(data), JSON.stringify(data)]);
});

test("a property is consumed if a method that onRestoreRoom calls reads it", async () => {
  const paid = [];
  class Public extends Keeper {
    onRestoreRoom(cache) {
      this.load(cache);
    }

    load({ round, payout }) {
      if (payout) paid.push(payout);
      this.data = { round };
    }
  }
  class Private extends Keeper {
    onRestoreRoom(cache) {
      this.#load(cache);
    }

    #load({ round, payout }) {
      if (payout) paid.push(payout);
      this.data = { round };
    }
  }
  for (const Old of [Public, Private]) assert.deepEqual(await cacheAfter({ round: 1, payout: 5 }, Old), { round: 1 });
  assert.deepEqual(paid, [5, 5]);
});

test("what onRestoreRoom consumes does not return to the cache", async () => {
  const paid = [];
  class Payer extends Keeper {
    onRestoreRoom({ payout, debts, jobs }) {
      paid.push(...(payout ? [payout] : []), ...Object.values(debts), ...jobs.filter((job) => job.isDue));
      this.data = { debts: {}, jobs: jobs.filter((job) => !job.isDue) };
    }
  }
  const data = { payout: 1, debts: { ann: 2 }, jobs: [{ isDue: true, prize: 3 }, { at: 4 }] };
  assert.deepEqual(await cacheAfter(data, Payer), { debts: {}, jobs: [{ at: 4 }] });
  assert.equal(paid.length, 3);
});

class Mover extends Keeper {
  onRestoreRoom({ bodies }) {
    this.data = { bodies: bodies.map(({ x }) => ({ x })) };
  }
}

test("an unknown property inside a list of the cache keeps the room from being restored", async () => {
  const room = Object.assign(await create(Keeper), { data: { bodies: [{ x: 1, spin: 2 }] } });
  await assert.rejects(deploy(room, Mover), /the property "spin" inside a list.*raise the option `snapshotVersion`/);
});

test("only a higher snapshotVersion drops fields", async () => {
  const version = (Base, fields) =>
    class extends Base {
      state = new (named("State", fields))();
    };
  const [Old, New] = [version(Mover, { round: "number" }), version(Keeper, { round: "number", skin: "string" })];
  for (const [from, to, bodies, expected] of [
    [2, 2, [], ["gold", 1, 5]],
    [2, 3, [{ x: 1, spin: 2 }], [undefined, undefined, undefined]],
  ]) {
    const room = await create(New, { snapshotVersion: from, fields: ["bid"] });
    room.state.skin = "gold";
    Object.assign(room, { bid: 1, data: { bodies, jackpot: 5 } });
    const oldOptions = { snapshotVersion: to };
    const back = await throughOld(room, Old, New, { oldOptions, newOptions: { ...oldOptions, fields: ["bid"] } });
    assert.deepEqual([back.state.skin, back.bid, back.data.jackpot], expected);
  }
});
