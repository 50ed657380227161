// A Colyseus server with a durable, matchmade room, as the release d810fc1e (0.1.5) ran it.
import { ClientState, Room, Server, matchMaker } from "@colyseus/core";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, durable, matchmade } from "headcount/colyseus";

import { NODE_OPTIONS } from "./support.mjs";

/** Starts this process's only server. `log` lists the calls of the room's hooks. */
export async function startServer(dataDir) {
  const log = [];
  class Battle extends Room {
    seatReservationTimeout = 3600;
    messages = {
      say: (_, text) => this.broadcast("said", text),
      who: (client) => client.send("players", Object.fromEntries(this.clients.map(({ auth, state }) => [auth.player, state === ClientState.RECONNECTING ? "absent" : "present"]))),
    };

    onRestoreRoom() {
      log.push(`restored with ${this.clients.map(({ auth }) => auth.player)}`);
    }

    onJoin({ auth }) {
      log.push(`${auth.player} joins`);
    }

    onReconnect({ auth }) {
      log.push(`${auth.player} returns`);
    }
  }
  const presence = new HeadcountPresence({ ...NODE_OPTIONS, name: "a", dataDir });
  const node = await presence.node;
  const matchmaking = node.matchmaking("battle");
  const transport = new WebSocketTransport({ pingMaxRetries: 100 });
  const server = new Server({ greet: false, gracefullyShutdown: false, transport, presence, driver: new HeadcountDriver(presence) });
  server.define("battle", durable(matchmade(Battle, { matchMaker, matchmaking }), { matchMaker, reconnectionTimeout: 3_600_000, handoverTimeout: 60_000, moveAfterStall: 600_000 }));
  await server.listen(0, "127.0.0.1");
  return { node, matchmaking, log, url: `http://127.0.0.1:${transport.server.address().port}`, stop: () => server.gracefullyShutdown(false) };
}
