// A Colyseus game: four players colour a floor. Its rooms are durable, so a game continues on another process when its
// own is stopped or killed.
import { readFileSync } from "node:fs";
import { createServer } from "node:http";

import { Room, defineRoom, defineServer, matchMaker } from "@colyseus/core";
import { schema, t } from "@colyseus/schema";
import { HeadcountDriver, HeadcountPresence, durable, forwardWebSockets } from "headcount/colyseus";

const SIDE = 8;
const COLOURS = ["#d1495b", "#30638e", "#edae49", "#3a7d44"];

const [port, options, gamePort, publicPort] = process.argv.slice(2);
const presence = new HeadcountPresence(JSON.parse(options));
const { name } = (await presence.node).me();

const State = schema({ server: t.string(), floor: t.array("string"), colours: t.map("string") }, "State");

class Floor extends Room {
  maxClients = COLOURS.length;
  state = new State({ server: name, floor: Array(SIDE * SIDE).fill("") });

  messages = {
    paint: (client, tile) => {
      if (Number.isInteger(tile) && this.state.floor[tile] !== undefined) this.state.floor[tile] = this.state.colours.get(client.sessionId);
    },
  };

  onJoin(client) {
    const taken = [...this.state.colours.values()];
    this.state.colours.set(client.sessionId, COLOURS.find((colour) => !taken.includes(colour)));
  }

  onLeave(client) {
    this.state.colours.delete(client.sessionId);
  }

  onRestoreRoom() {
    this.state.server = name;
  }
}

const server = defineServer({
  rooms: { floor: defineRoom(durable(Floor, { matchMaker })) },
  presence,
  driver: new HeadcountDriver(presence), // this line and the previous one connect the processes
  greet: false,
});
await forwardWebSockets(server); // the load balancer may send a player to any process
await server.listen(Number(gamePort), "127.0.0.1");

const read = (file) => readFileSync(new URL(file, import.meta.url), "utf8");
const files = {
  "/": ["text/html; charset=utf-8", read("page.html").replace("GAME", `http://127.0.0.1:${publicPort}`)],
  "/colyseus.js": ["text/javascript", read("../node_modules/@colyseus/sdk/dist/colyseus.js")],
};
const pages = createServer((request, response) => {
  const [type, text] = files[request.url] ?? ["text/plain", ""];
  response.setHeader("content-type", type).end(text);
});
pages.listen(Number(port), "127.0.0.1", () => process.send("ready"));
