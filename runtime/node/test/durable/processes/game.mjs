// A game that uses every part of a room that must survive a move. It runs on Colyseus 0.17 and 0.18.
import { Room } from "@colyseus/core";
import { ArraySchema, MapSchema, Schema, SetSchema, StateView, type, view } from "@colyseus/schema";
import { saveRoom } from "headcount/colyseus";

const TEAM_TAG = 2;

class Deck {}

/** Values that a snapshot cannot hold. */
const UNSAVABLE = {
  instance: () => [new Deck()],
  function: () => ({ shuffle() {} }),
  floats: () => ({ heights: new Float32Array(1) }),
};

function define(schemaClass, fields) {
  for (const [name, fieldType] of Object.entries(fields)) type(fieldType)(schemaClass.prototype, name);
}

class Item extends Schema {}
define(Item, { weight: "number" });

class Sword extends Item {}
define(Sword, { edge: "string" });

class Player extends Schema {
  constructor(name) {
    super();
    this.assign({ name: name.trim(), score: 0, secret: `secret of ${name}`, plan: `plan of ${name}` });
  }
}
define(Player, { name: "string", score: "number", secret: "string", plan: "string" });
view()(Player.prototype, "secret");
view(TEAM_TAG)(Player.prototype, "plan");

/** `roundType` lets a test start a version that cannot read the others' snapshots, and `newFields` one that has more. */
export function defineGame({ roundType = "number", newFields, note, onPoint }) {
  class State extends Schema {}
  define(State, {
    players: { map: Player },
    log: ["string"],
    items: { map: Item },
    badges: { set: "string" },
    leader: Player,
    winner: "string",
    round: roundType,
    ...newFields,
  });

  return class Game extends Room {
    maxClients = 4;
    seatReservationTimeout = 300;
    dice = new Map();
    messages = {
      point: (client) => client.send("counted", this.addPoint(client)),
      savedPoint: async (client) => {
        const score = this.addPoint(client);
        // A loaded machine may not confirm in time.
        while (await saveRoom(this).catch((error) => error.outcome === "unconfirmed" || Promise.reject(error)));
        client.send("counted", score);
      },
      win: (client) => void (this.state.winner = client.sessionId),
      assign: (_, fields) => void this.state.assign(fields),
      roll: (client, eyes) => void this.dice.set(client.sessionId, { eyes: BigInt(eyes), at: new Date(0) }),
      scout: (client, sessionId) => void client.view.add(this.state.players.get(sessionId), TEAM_TAG),
      tell: (client, secret) => void (client.userData.player.secret = secret),
      pad: (_, bytes) => void (this.padding = "x".repeat(bytes)),
      configure: (_, updates) => this.setMatchmaking(updates),
      cut: (client) => {
        this.cutsReconnection = true;
        client.ref.terminate();
      },
      cutAndDelay: (client, messageCount) => {
        this.awaitedMessages = messageCount;
        client.ref.terminate();
      },
      cutAndRotateLog: (client) => {
        this.rotatesLog = true;
        client.ref.terminate();
      },
      keep: (_, kind) => void (this.kept = UNSAVABLE[kind]?.()),
      end: () => this.disconnect(),
    };

    onCreate(options) {
      if (options.id) this.roomId = options.id;
      this.options = options;
      this.kept = UNSAVABLE[options.keep]?.();
      this.state = new State().assign({
        players: new MapSchema(),
        log: new ArraySchema(),
        items: new MapSchema(),
        badges: new SetSchema(),
      });
      this.state.items.set("first", new Item().assign({ weight: 1 }));
      this.state.log.push("created");
      this.players = this.state.players;
    }

    onAuth(_, { name = "anonymous" }) {
      return { name };
    }

    onJoin(client) {
      const player = new Player(client.auth.name);
      this.players.set(client.sessionId, player);
      client.userData = { player };
      client.view = new StateView();
      client.view.add(player);
    }

    async onReconnect(client) {
      if (this.cutsReconnection) client.ref.terminate();
      this.cutsReconnection = false;
      // The first message confirms the reconnection, and is answered with the full state.
      if (this.rotatesLog) client.ref.once("message", () => this.state.log.push(`was ${this.state.log.shift()}`));
      if (this.awaitedMessages > 0)
        await new Promise((resolve) => client.ref.on("message", () => --this.awaitedMessages === 0 && resolve()));
    }

    onLeave(client) {
      note("onLeave", this.roomId, client.auth.name);
      if (this.state.leader === client.userData.player) this.state.leader = undefined;
      this.players.delete(client.sessionId);
    }

    addPoint({ sessionId, userData: { player } }) {
      const { log, items, badges } = this.state;
      const score = ++player.score;
      onPoint();
      if (log.push(`${sessionId} ${score}`) > 5) log.shift();
      const key = `${sessionId} ${score % 3}`;
      if (items.has(key)) items.delete(key);
      else
        items.set(
          key,
          score % 2 ? new Sword().assign({ weight: score, edge: "sharp" }) : new Item().assign({ weight: score }),
        );
      badges.delete(`${sessionId} ${score - 2}`);
      if (badges.size < 40) badges.add(`${sessionId} ${score}`);
      this.state.leader ??= player;
      return score;
    }

    greet(name) {
      if (name === "stall") process.emit("SIGHUP");
      else note("greet", name);
      return name;
    }

    onCacheRoom() {
      return { dice: this.dice, padding: this.padding, kept: this.kept };
    }

    onRestoreRoom({ dice }) {
      this.dice = dice;
    }

    onUnloadRoom() {
      note("onUnloadRoom", this.roomId);
    }

    onDispose() {
      note("onDispose", this.roomId);
    }
  };
}
