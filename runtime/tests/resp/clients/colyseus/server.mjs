// A Colyseus server with its standard Redis packages, unaware that it is connected to a headcount node.
import { Room, Server, matchMaker } from "@colyseus/core";
import { RedisDriver } from "@colyseus/redis-driver";
import { RedisPresence } from "@colyseus/redis-presence";
import { WebSocketTransport } from "@colyseus/ws-transport";

import { serveCommands } from "../child.mjs";

const { redis, port, seats } = JSON.parse(process.argv[2]);

class Game extends Room {
  maxClients = seats;
  seatReservationTimeout = 300;
  onCreate() {
    this.onMessage("say", (_, text) => this.broadcast("said", text));
  }
  describe() {
    return { processId: matchMaker.processId, players: this.clients.length };
  }
}

const server = new Server({
  presence: new RedisPresence(redis),
  driver: new RedisDriver(redis),
  transport: new WebSocketTransport({ pingInterval: 0 }),
  publicAddress: `127.0.0.1:${port}`,
  greet: false,
});
server.define("game", Game).filterBy(["map"]);
await server.listen(port, "127.0.0.1");

const commands = {
  rooms: (conditions) => matchMaker.query(conditions),
  processes: async () => (await matchMaker.stats.fetchAll()).map(({ processId }) => processId).sort(),
  describe: (roomId) => matchMaker.remoteRoomCall(roomId, "describe", []),
};

serveCommands(commands, { url: `http://127.0.0.1:${port}`, processId: matchMaker.processId });
