// A property test: a random card game ends the same in a plain room, and in a durable one with moves and lost connections.
//
// HEADCOUNT_CASES=FIRST..END selects the cases.
import assert from "node:assert/strict";
import { describe, test } from "node:test";

import { Room, matchMaker } from "@colyseus/core";
import { ArraySchema, MapSchema, StateView, view } from "@colyseus/schema";
import { moveRoom } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import { define, drop, join, keepAway, schemaClass, server, settle, warnings } from "./local.mjs";
import { randomFor } from "../../harness/random.mjs";

const [FIRST_SEED, END_SEED] = (process.env.HEADCOUNT_CASES ?? (process.env.HEADCOUNT_LONG ? "0..200" : "0..6"))
  .split("..")
  .map(Number);
const TURNS = 30;
const SEATS = 4;
const SPY_TAG = 2;

/** The SDK's decoder reports an inconsistent state only on the console. */
const decoderReports = [];
console.warn = console.error = (message) => decoderReports.push(String(message));

const Card = schemaClass({ rank: "number" });
const Player = schemaClass({ hand: [Card] });
view()(Player.prototype, "hand");
const Chest = schemaClass({ gold: "number", trap: "number" });
view()(Chest.prototype, "gold");
const Plan = schemaClass({ goal: "number" });
view(SPY_TAG)(Plan.prototype, "goal");
const Table = schemaClass({ players: { map: Player }, chest: Chest, plan: Plan, log: ["string"] });

const handOf = (room, { userData }) => room.state.players.get(userData.name).hand;

/** What a turn can do to one of `room.clients`. */
const ACTIONS = {
  deal(room, client, rank) {
    const card = new Card().assign({ rank });
    handOf(room, client).push(card);
    client.view.add(card);
  },
  dealToAll: (room, _, rank) => room.clients.forEach((client, index) => ACTIONS.deal(room, client, rank + index)),
  discard(room, client, number) {
    const hand = handOf(room, client);
    if (hand.length > 0) hand.splice(number % hand.length, 1);
  },
  toggleChest: ({ state }, { view }) => (view.has(state.chest) ? view.remove(state.chest) : view.add(state.chest)),
  togglePlan: ({ state }, { view }) =>
    view.hasTag(state.plan, SPY_TAG) ? view.remove(state.plan, SPY_TAG) : view.add(state.plan, SPY_TAG),
  score: (_, client, points) => (client.userData = { ...client.userData, points: client.userData.points + points }),
  whisper: (room, { sessionId }, number) => room.clients.getById(sessionId).send("whisper", number),
  announce: (room, client, number) => room.broadcast("announcement", number, { except: client }),
  kick: (room, client) => room.clients.length > 2 && client.leave(4000),
};

class Game extends Room {
  maxClients = SEATS;
  seatReservationTimeout = 300;
  state = new Table().assign({
    players: new MapSchema(),
    chest: new Chest().assign({ gold: 5, trap: 1 }),
    plan: new Plan().assign({ goal: 7 }),
    log: new ArraySchema(),
  });
  messages = {
    play: (client, turn) => {
      this.play(turn);
      client.send("played", turn.id);
    },
  };

  onJoin(client, { name }) {
    const player = new Player().assign({ hand: new ArraySchema() });
    this.state.players.set(name, player);
    client.userData = { name, points: 0 };
    client.view = new StateView();
    client.view.add(player);
    this.note(`${name} joins`);
  }

  onLeave({ userData }, code) {
    this.note(`${userData.name} leaves with ${code}`);
  }

  play({ action, position, number }) {
    ACTIONS[action](this, this.clients[position], number);
    this.note(action);
  }

  note(event) {
    this.state.log.push(
      `${event}: ${this.clients.map(({ userData }) => `${userData.name} ${userData.points}`)}, full: ${this.hasReachedMaxClients()}, locked: ${this.locked}`,
    );
    this.broadcastPatch();
  }
}

server.define("plain", Game);
define(Game, {}, "durable");

/** Returns the state and the messages of each player who is at the table in the end. */
async function playGame(seed, roomName) {
  const random = randomFor(seed);
  const faults = randomFor(seed + 1_000_000);
  let room = matchMaker.getLocalRoomById((await matchMaker.createRoom(roomName, {})).roomId);
  const clients = [];
  /** The clients without a connection, each with the function that lets it reconnect. */
  const away = new Map();
  const connect = async (client) => {
    away.get(client)?.();
    away.delete(client);
    await settle(room, client);
  };
  const disturbances = [
    async () => {
      for (const client of clients) if (!away.has(client)) away.set(client, keepAway(client));
      room = await moveRoom(room);
    },
    async (client) => {
      // What is in transit on a connection that breaks is lost in any room.
      await connect(client);
      away.set(client, await drop(room, client));
    },
    connect,
    () => {},
  ];

  for (let id = 0; id < TURNS; id++) {
    if (clients.length < 2 || (clients.length < SEATS && random.below(4) === 0))
      clients.push(await join(room, { name: `player${id}` }));
    if (roomName === "durable") await faults.pick(disturbances)(faults.pick(clients));
    const turn = {
      id,
      action: random.pick(Object.keys(ACTIONS)),
      position: random.below(clients.length),
      number: random.below(100),
    };
    const player = random.pick(clients);
    if (turn.action === "kick" || random.below(2) === 0) {
      // As a turn timer would.
      room.play(turn);
    } else {
      await connect(player);
      player.send("play", turn);
      await until(() => player.received.some(([type, played]) => type === "played" && played === id));
    }
    if (turn.action === "kick" && clients.length > 2) {
      clients.splice(turn.position, 1);
      await until(() => room.clients.length, clients.length);
    }
  }
  for (const client of clients) await connect(client);
  const result = clients.map(({ state, received, left }) => ({
    left,
    state: state.toJSON(),
    messages: received.filter(([type]) => !type.startsWith("mark")),
  }));
  await room.disconnect();
  return result;
}

describe("each client ends with the same state and messages as without durable", { concurrency: 6 }, () => {
  for (let seed = FIRST_SEED; seed < END_SEED; seed++) {
    test(`seed ${seed}`, async () =>
      assert.deepEqual(...(await Promise.all([playGame(seed, "durable"), playGame(seed, "plain")]))));
  }
});

test("neither the server nor a client's decoder has reported anything", () =>
  assert.deepEqual([...warnings, ...decoderReports], []));
