// A Colyseus server with durable rooms, controlled by commands from its parent.
import { AsyncResource } from "node:async_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

import { Room, Server, matchMaker } from "@colyseus/core";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, drainRooms, durable, forwardWebSockets } from "headcount/colyseus";

import { serveCommands } from "../../harness/child.mjs";
import { nodeOptions } from "../../harness/nodes.mjs";
import { until } from "../../harness/until.mjs";
import { defineGame } from "./game.mjs";

/** A room that throws where no hook of Colyseus can catch that. */
class Bomb extends Room {
  autoDispose = false;

  onCreate({ isAsync }) {
    const explode = () => {
      throw new Error("the bomb went off");
    };
    // The test chooses the moment, but the exception is thrown in the room's context.
    process.once(
      "SIGHUP",
      AsyncResource.bind(() => (isAsync ? void sleep(1).then(explode) : setTimeout(explode, 1))),
    );
  }
}

const commands = { start };
serveCommands(commands, {});

/** Starts the server. This is a command, so that a process can load its modules before it is needed. */
async function start({ roundType, newFields, settings, publicAddress, gracefullyShutdown = true, ...options }) {
  const notes = [];
  const note = (...words) => notes.push(words.join(" "));
  process.removeAllListeners("warning").on("warning", ({ message }) => note("warning", message));

  const pointTimes = [];
  const Game = defineGame({ roundType, newFields, note, onPoint: () => pointTimes.push(Date.now()) });

  /** A room with Colyseus' own way of allowing reconnection. */
  class Patient extends Game {
    onDrop(client) {
      note("onDrop", this.roomId, client.auth.name);
      this.allowReconnection(client, 600);
    }
  }

  /** A room that would lose a field in a move. */
  class Forgetful extends Game {
    onJoin(client) {
      super.onJoin(client);
      this.host = client.sessionId;
    }
  }

  const presence = new HeadcountPresence(nodeOptions({ detectionTime: "20s", ...options }));
  const server = new Server({
    greet: false,
    gracefullyShutdown,
    publicAddress,
    transport: new WebSocketTransport({ pingMaxRetries: 100 }),
    presence,
    driver: new HeadcountDriver(presence),
  });
  server.define(
    "game",
    durable(Game, {
      matchMaker,
      reconnectionTimeout: 300_000,
      handoverTimeout: 60_000,
      ...(drainRooms && { ignore: ["cutsReconnection"] }),
      ...settings,
    }),
  );
  server.define("patient", durable(Patient, { matchMaker, reconnectionTimeout: 100, handoverTimeout: 60_000 }));
  server.define("forgetful", durable(Forgetful, { matchMaker }));
  server.define("bomb", durable(Bomb, { matchMaker }));
  await forwardWebSockets(server, { timeout: 120_000, drainTimeout: 120_000 });
  await server.listen(0, "127.0.0.1");

  const node = await presence.node;
  /** The time at which each room has started, on a clock that all processes of a machine share. */
  const running = new Map();
  const now = () => Number(process.hrtime.bigint() / 1000n);
  for (const handler of ["game", "patient", "forgetful"].map(matchMaker.getHandler))
    handler.on("create", (room) => running.set(room, now())).on("dispose", (room) => running.delete(room));

  const describe = ({ state, options, dice, locked, clients }) => ({
    state,
    options,
    dice: inspect(dice, { breakLength: Infinity }),
    locked,
    clients: clients.length,
    swords: [...state.items.values()].filter((item) => item.constructor.name === "Sword").length,
  });

  Object.assign(commands, {
    /** Resolves once this process knows that all these adopt rooms. */
    hosting: async (hosts) => {
      for (const name of hosts) await until(() => node.presence.hexists("headcount:hosts:1", `colyseus/game:${name}`));
    },
    /** Creates a room in this process. */
    create: async (name, options = {}) => (await matchMaker.handleCreateRoom(name, options)).roomId,
    drain: () => void drainRooms(matchMaker).then(() => note("drained")),
    has: (roomId) => matchMaker.getLocalRoomById(roomId) !== undefined,
    reserve: (roomId, options) => matchMaker.joinById(roomId, options),
    rooms: () =>
      [...running]
        .filter(([room]) => matchMaker.getLocalRoomById(room.roomId) === room)
        .map(([room, since]) => [room.roomId, describe(room), { since, until: now() }]),
    listings: () => matchMaker.query({}),
    users: () => matchMaker.stats.local.ccu,
    pointsSince: (time) => pointTimes.filter((at) => at >= time).length,
    notes: () => notes,
    data: (command, ...args) => node.presence[command](...args),
    end: () => server.gracefullyShutdown(false).then(() => notes),
  });
  return { address: node.me().address, port: server.transport.server.address().port, processId: matchMaker.processId };
}
