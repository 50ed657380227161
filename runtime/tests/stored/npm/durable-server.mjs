// The Colyseus server of `durable-rooms.test.mjs`. Its parent sends it commands.
import { Room, Server, matchMaker } from "@colyseus/core";
import { ArraySchema, MapSchema, Schema, SetSchema, StateView, type, view } from "@colyseus/schema";
import { WebSocketTransport } from "@colyseus/ws-transport";
import {
  HeadcountDriver,
  HeadcountPresence,
  clearRoomTimer,
  durable,
  forwardWebSockets,
  saveRoom,
  setRoomTimer,
} from "headcount/colyseus";

import { NODE_OPTIONS } from "./support.mjs";

function define(schemaClass, fields) {
  for (const [name, fieldType] of Object.entries(fields)) type(fieldType)(schemaClass.prototype, name);
}

class Item extends Schema {}
define(Item, { weight: "number" });

class Sword extends Item {}
define(Sword, { edge: "string" });

class Player extends Schema {}
define(Player, { name: "string", score: "number", secret: "string" });
view()(Player.prototype, "secret");

class State extends Schema {}
define(State, { players: { map: Player }, leader: Player, items: [Item], badges: { set: "string" } });

/** This process's room, once it runs. */
let running;

class Game extends Room {
  seatReservationTimeout = 3600;
  deck = [];
  rung = [];
  messages = {
    /** Changes each kind of thing that a snapshot holds. */
    play: async (client) => {
      const { player } = client.userData;
      player.score += 1.5;
      this.state.leader = player;
      this.state.items.push(new Item().assign({ weight: 1 }), new Sword().assign({ weight: 2, edge: "sharp" }));
      this.state.badges.add("first blood");
      this.cache = {
        bids: new Map([["ann", 2n ** 64n]]),
        seen: new Set([1]),
        at: new Date(86_400_000),
        bytes: Uint8Array.of(0, 255),
        limit: Infinity,
        price: { $: 5 },
        player,
      };
      this.deck.push(new Sword().assign({ weight: 3, edge: "blunt" }));
      setRoomTimer(this, "ring", 1500, "cleared", 1);
      setRoomTimer(this, "ring", 2000, "kept", 2);
      clearRoomTimer(this, "ring", "cleared", 1);
      await this.setMatchmaking({ metadata: { round: 2 }, maxClients: 3 });
      // A loaded machine may not confirm in time.
      while (await saveRoom(this).catch((error) => error.outcome === "unconfirmed" || Promise.reject(error)));
      client.send("saved");
    },
    whoami: (client) =>
      client.send("you", [client.auth.name, client.userData.player === this.state.players.get(client.sessionId)]),
  };

  onCreate(options) {
    this.options = options;
    this.state = new State().assign({ players: new MapSchema(), items: new ArraySchema(), badges: new SetSchema() });
  }

  ring(...args) {
    this.rung.push({ args, isRestored: running === this });
  }

  onAuth(_, { name }) {
    return { name };
  }

  onJoin(client) {
    const player = new Player().assign({ name: client.auth.name, score: 0, secret: `secret of ${client.auth.name}` });
    this.state.players.set(client.sessionId, player);
    client.userData = { player };
    client.view = new StateView();
    client.view.add(player);
  }

  onCacheRoom() {
    return this.cache;
  }

  onRestoreRoom(cache) {
    this.cache = cache;
    running = this;
  }
}

let server;

const commands = {
  async start(options) {
    const presence = new HeadcountPresence({ ...NODE_OPTIONS, ...options });
    server = new Server({
      greet: false,
      transport: new WebSocketTransport({ pingMaxRetries: 100 }),
      presence,
      driver: new HeadcountDriver(presence),
    });
    server.define(
      "game",
      durable(Game, {
        matchMaker,
        fields: ["deck", "rung"],
        ignore: ["options"],
        backupNodes: 2,
        capacity: 10,
        rebalance: false,
        saveInterval: 500,
        reconnectionTimeout: 3_600_000,
        handoverTimeout: 60_000,
      }),
    );
    await forwardWebSockets(server, {
      listen: "127.0.0.1:0",
      timeout: 120_000,
      maxWaiting: 100,
      drainTimeout: 120_000,
    });
    await server.listen(0, "127.0.0.1");
    const node = await presence.node;
    return { address: node.me().address, url: `http://127.0.0.1:${server.transport.server.address().port}` };
  },
  /** Describes the room once this process has restored and listed it, and this many timers have fired. */
  async describe(timers) {
    const [listing] = await matchMaker.query({ name: "game" });
    if (running?.rung.length !== timers || listing?.processId !== matchMaker.processId) return undefined;
    const {
      roomId,
      options,
      state,
      maxClients,
      cache: { player, ...cache },
    } = running;
    const { metadata, clients, locked } = listing;
    const isShared = player === state.leader && [...state.players.values()].includes(player);
    const classes = state.items.map((item) => item.constructor.name);
    const deck = running.deck.map((card) => [card.constructor.name, card.toJSON()]);
    return {
      roomId,
      options,
      maxClients,
      metadata,
      clients,
      locked,
      state: state.toJSON(),
      classes,
      cache,
      isShared,
      deck,
      rung: running.rung,
    };
  },
  stop: () => server.gracefullyShutdown(false),
};

// A rejection ends the process, which fails the parent's call.
process.on("message", async ([command, ...args]) => process.send([await commands[command](...args)]));
process.on("disconnect", () => process.exit(1));
process.send([]);
