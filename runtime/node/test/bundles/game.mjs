// A Colyseus server for the bundlers. It prints what its calls return, and every warning.
import { Room, Server, matchMaker, subscribeIPC } from "@colyseus/core";
import { MapSchema, Schema, type } from "@colyseus/schema";
import { Client } from "@colyseus/sdk";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, durable, moveRoom } from "headcount/colyseus";

class State extends Schema {}
type({ map: "number" })(State.prototype, "scores");

class Game extends Room {
  onCreate() {
    this.state = Object.assign(new State(), { scores: new MapSchema() });
  }

  onJoin(_client, { player }) {
    this.state.scores.set(player, 7);
  }
}

// The SDK reports each reconnection attempt.
console.info = () => {};

async function main() {
  process.on("warning", ({ name, message }) => name === "HeadcountWarning" && console.log(message));
  const presence = new HeadcountPresence(JSON.parse(process.argv[2]));
  const server = new Server({
    greet: false,
    transport: new WebSocketTransport({ pingInterval: 0 }),
    presence,
    driver: new HeadcountDriver(presence),
  });
  const isDurable = process.argv[3] === "durable";
  server.define("game", isDurable ? durable(Game, { matchMaker }) : Game);
  await server.listen(0, "127.0.0.1");

  // Only a call that is recognized as Colyseus' own fails before its timeout.
  await matchMaker.remoteRoomCall("missing", "ping", [], 1_000_000).catch(() => console.log("failed"));
  await subscribeIPC(presence, "$other", () => "answered");
  console.log(await matchMaker.remoteRoomCall("other", "ping", [], 1_000_000));

  const client = new Client(`http://127.0.0.1:${server.transport.server.address().port}`);
  const { roomId } = await client.joinOrCreate("game", { player: "ann" });
  const room = matchMaker.getLocalRoomById(roomId);
  const { scores } = (isDurable ? await moveRoom(room) : room).state;
  console.log(scores instanceof MapSchema, scores.get("ann"));
  process.exit();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
