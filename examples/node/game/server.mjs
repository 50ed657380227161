// A Colyseus game: four players colour a floor. A player who connects to one process may get a seat in a room on
// another.
import { readFileSync } from "node:fs";
import { createServer } from "node:http";

import { Room, Server } from "@colyseus/core";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

const SIDE = 8;
const COLOURS = ["#d1495b", "#30638e", "#edae49", "#3a7d44"];

const [port, options, gamePort] = process.argv.slice(2);
const presence = new HeadcountPresence(JSON.parse(options));
const { name } = (await presence.node).me();

class Floor extends Room {
  maxClients = COLOURS.length;
  floor = Array(SIDE * SIDE).fill("");

  onCreate() {
    this.onMessage("paint", (client, tile) => {
      if (!Number.isInteger(tile) || this.floor[tile] === undefined) return;
      this.floor[tile] = client.userData.colour;
      this.broadcast("floor", this.floor);
    });
  }

  onJoin(client) {
    const taken = this.clients.map((other) => other.userData?.colour);
    client.userData = { colour: COLOURS.find((colour) => !taken.includes(colour)) };
    client.send("seat", { colour: client.userData.colour, server: name });
    this.broadcast("players", this.clients.length);
    client.send("floor", this.floor);
  }

  onLeave() {
    this.broadcast("players", this.clients.length);
  }
}

const server = new Server({
  transport: new WebSocketTransport(),
  presence,
  driver: new HeadcountDriver(presence), // this line and the previous one connect the processes
  publicAddress: `127.0.0.1:${gamePort}`,
  greet: false,
});
server.define("floor", Floor);
await server.listen(Number(gamePort), "127.0.0.1");

const read = (file) => readFileSync(new URL(file, import.meta.url), "utf8");
const files = {
  "/": ["text/html; charset=utf-8", read("page.html").replace("GAME", `http://127.0.0.1:${gamePort}`)],
  "/colyseus.js": ["text/javascript", read("../node_modules/@colyseus/sdk/dist/colyseus.js")],
};
const pages = createServer((request, response) => {
  const [type, text] = files[request.url] ?? ["text/plain", ""];
  response.setHeader("content-type", type).end(text);
});
pages.listen(Number(port), "127.0.0.1", () => process.send("ready"));
