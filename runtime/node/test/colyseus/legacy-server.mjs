// A process of a game on Colyseus 0.15 or 0.16, controlled by commands from its parent.
import { setImmediate } from "node:timers/promises";

import { LobbyRoom, Room, Server, matchMaker } from "@colyseus/core";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { serveCommands } from "../harness/child.mjs";

const { port, ...options } = JSON.parse(process.argv[2]);
const warnings = [];
process
  .removeAllListeners("warning")
  .on("warning", ({ name, message }) => name === "HeadcountWarning" && warnings.push(message));

class Game extends Room {
  async onCreate() {
    await this.lock();
    await this.setMetadata({ port });
    await this.unlock();
  }

  async onLeave(client, isConsented) {
    if (isConsented) return;
    const reconnection = this.allowReconnection(client, "manual");
    await this.setMetadata({ away: client.sessionId });
    await reconnection.catch(() => {});
  }
}

const presence = new HeadcountPresence(options);
const driver = new HeadcountDriver(presence);
const server = new Server({
  presence,
  driver,
  transport: new WebSocketTransport({ pingInterval: 0 }),
  publicAddress: `127.0.0.1:${port}`,
  greet: false,
  logger: { ...console, debug() {} },
  selectProcessIdToCreateRoom: async (_name, { processId }) => processId ?? matchMaker.processId,
});
server.define("lobby", LobbyRoom);
server.define("game", Game).filterBy(["map", "password"]).sortBy({ clients: -1 }).enableRealtimeListing();
await server.listen(port, "127.0.0.1");
const node = await presence.node;

const commands = {
  presence: (method, ...args) => presence[method](...args),
  rooms: (conditions) => matchMaker.query(conditions),
  warnings: () => warnings,

  /** Publishes without awaiting the subscription, and returns what it receives. */
  echo: (topic) =>
    new Promise((resolve) => {
      const received = [];
      presence.subscribe(topic, (message) => received.push(message) === 3 && resolve(received));
      for (const message of [1, 2, 3]) presence.publish(topic, message);
    }),

  /** Two requests look for an open room in one turn of the event loop, and lock it. Returns whether each found it. */
  async burst(roomId) {
    const room = driver.createInstance({ name: "burst", roomId });
    await room.save();
    const found = await Promise.all(
      [1, 2].map(async () => {
        await setImmediate();
        const open = await driver.findOne({ name: "burst", locked: false });
        await room.updateOne({ $set: { locked: true } });
        return open !== undefined;
      }),
    );
    await room.remove();
    return found;
  },

  async saveCopy(roomId) {
    const copy = await driver.findOne({ roomId });
    return copy.updateOne({ $set: { locked: true } });
  },

  /** Removes and updates a listing after another has taken its id. Returns the name of the one that is listed. */
  async reuseId(roomId) {
    const [first, second] = ["first", "second"].map((name) => driver.createInstance({ name, roomId }));
    await first.save();
    await first.remove();
    await second.save();
    await first.remove();
    await first.updateOne({ $inc: { clients: 1 } });
    const listed = await driver.findOne({ roomId });
    await second.remove();
    return listed?.name;
  },
};

serveCommands(commands, { address: node.me().address, processId: matchMaker.processId, port });
